package peer

import (
	"context"
	"time"
)

// reconnect opens both connections to a boot anew. With broken, checks on the old one would wait in vain.
func (p *Pool) reconnect(ctx context.Context, boot uint64, broken bool) {
	p.mu.RLock()
	if l := p.links[boot]; l != nil && l.telling != nil {
		l.telling.restart()
	}
	p.mu.RUnlock()
	if old := p.reopenChecks(ctx, boot); old != nil && broken {
		_ = old.Mux.Close(ctx) // cannot fail
	}
}

// reopenChecks replaces the connection for checks to a boot, and returns the old link. Checks use that until the new one is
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
