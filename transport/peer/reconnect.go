package peer

import (
	"context"
	"time"
)

// reconnect reopens both connections to a peer. If the old route is broken, it also fails the checks in flight on it, which
// would otherwise wait for their timeout.
func (p *Pool) reconnect(ctx context.Context, boot uint64, broken bool) {
	p.mu.RLock()
	if l := p.links[boot]; l != nil && l.replication != nil {
		l.replication.restart()
	}
	p.mu.RUnlock()
	if old := p.reopenChecks(ctx, boot); old != nil && broken {
		_ = old.Mux.Close(ctx) // cannot fail
	}
}

// reopenChecks replaces the connection for checks to a peer, and returns the old link. Checks use that until the new one is
// open, so none is lost. It returns nil if the link was dropped or replaced meanwhile.
func (p *Pool) reopenChecks(ctx context.Context, boot uint64) *link {
	p.mu.RLock()
	old := p.links[boot]
	if old == nil {
		p.mu.RUnlock()
		return nil
	}
	next := p.newLink(old.to)
	p.mu.RUnlock()

	next.Start()
	select {
	case <-next.opened:
	case <-time.After(openTimeout):
	case <-ctx.Done():
	}
	p.mu.Lock()
	current := p.links[boot] == old
	if current {
		p.replace(old, next)
	}
	p.mu.Unlock()
	if !current {
		next.close()
		return nil
	}
	return old
}
