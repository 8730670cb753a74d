package peer

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// stalledDialer never connects.
type stalledDialer struct{}

func (stalledDialer) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A take that waits for a connection when its node is dropped was not sent, so the next owner may decide it.
func TestUnsentTakeOfADroppedPeerIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, to := NewPool(PoolConfig{ID: "a", Boot: 1, Dialer: stalledDialer{}}), node.Peer{ID: "b", Boot: 2, Addr: "b:1"}
		p.SetPeers([]node.Peer{to})
		outs := make([]bucket.Outcome, 1)
		go p.Take(t.Context(), time.Minute, to, []bucket.Take{{Limit: limit(t, 1, 1, 1), Cost: 1}}, outs)
		synctest.Wait()
		p.SetPeers(nil)
		if synctest.Wait(); !errors.Is(outs[0].Err, node.ErrDown) {
			t.Errorf("%v, want ErrDown", outs[0].Err)
		}
	})
}
