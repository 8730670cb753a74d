package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/test/support/wait"
)

// teller is a fake Teller. tell uses each stream, and gone gets the incarnations that have gone.
type teller struct {
	tell func(replication.Outgoing)
	gone chan uint64
}

func (f *teller) Tell(_ uint64, out replication.Outgoing) { f.tell(out) }
func (f *teller) Gone(boot uint64) {
	select {
	case f.gone <- boot:
	default:
	}
}

// hearer is a fake Hearer that remembers the notes.
type hearer struct {
	mu    sync.Mutex
	heard []replication.Note
	ended int
}

func (h *hearer) Hear(boot uint64, in replication.Incoming) error {
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.ended++
	}()
	for n := uint64(1); ; n++ {
		note, err := in.Recv()
		if err != nil {
			return err
		}
		if boot != 1 {
			return fmt.Errorf("told by %d", boot)
		}
		h.mu.Lock()
		h.heard = append(h.heard, note)
		h.mu.Unlock()
		if err := in.Ack(replication.Heard{Notes: n}); err != nil {
			return err
		}
	}
}

func listenTo(t *testing.T, boot uint64, addr string, h Hearer) (*Server, node.Peer) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(ServerConfig{ID: "b", Boot: boot, Decider: &decider{}, Hearer: h})
	s.Start(l)
	t.Cleanup(func() { s.Close(context.Background()) })
	return s, node.Peer{ID: "b", Boot: boot, Addr: l.Addr().String()}
}

func tellTo(t *testing.T, f Teller, to node.Peer) *Pool {
	t.Helper()
	p := NewPool(PoolConfig{ID: "a", Boot: 1, Teller: f})
	p.SetPeers([]node.Peer{to})
	t.Cleanup(func() { p.Close(context.Background()) })
	return p
}

// Notes arrive in order and are acknowledged, on several streams one after the other.
func TestTelling(t *testing.T) {
	const streams = 3
	all := notes(t)
	done := make(chan struct{})
	opened := 0
	f := &teller{gone: make(chan uint64, 1), tell: func(out replication.Outgoing) {
		if opened++; opened > streams {
			if n, err := out.Heard(); err == nil {
				t.Errorf("%d notes were heard, none told", n.Notes)
			}
			return
		}
		for _, n := range all {
			if err := out.Send(n); err != nil {
				t.Error(err)
			}
		}
		for {
			if n, err := out.Heard(); err != nil || n.Notes == uint64(len(all)) {
				if err != nil {
					t.Error(err)
				}
				break
			}
		}
		if opened == streams {
			close(done)
		}
	}}
	h := &hearer{}
	_, to := listenTo(t, 7, "127.0.0.1:0", h)
	tellTo(t, f, to)
	select {
	case <-done:
	case <-time.After(slow):
		t.Fatal("not everything was heard")
	}
	wait.For(t, slow, "the streams to end", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.ended >= streams
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.heard) != streams*len(all) {
		t.Fatalf("%d notes were heard, %d told", len(h.heard), streams*len(all))
	}
	for i, n := range h.heard {
		if !reflect.DeepEqual(n, all[i%len(all)]) {
			t.Errorf("note %d arrived as %+v", i, n)
		}
	}
}

// An incarnation is gone if its server has closed, or if another incarnation responds at its address.
func TestGone(t *testing.T) {
	f := &teller{gone: make(chan uint64, 1), tell: func(out replication.Outgoing) {
		if n, err := out.Heard(); err == nil {
			t.Errorf("%d notes were heard, none told", n.Notes)
		}
	}}
	h := &hearer{}
	server, to := listenTo(t, 7, "127.0.0.1:0", h)
	p := tellTo(t, f, to)
	if _, v := p.Probe(t.Context(), members.Member{Peer: to.Addr, Boot: 7}); v != members.Alive {
		t.Errorf("a boot that runs is %v", v)
	}
	if _, v := p.Probe(t.Context(), members.Member{Peer: to.Addr, Boot: 6}); v != members.Gone {
		t.Errorf("a boot whose address another one has is %v", v)
	}
	if err := server.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	select {
	case boot := <-f.gone:
		if boot != 7 {
			t.Errorf("boot %d is gone, want 7", boot)
		}
	case <-time.After(slow):
		t.Error("the end of the server was not noticed")
	}
	if _, v := p.Probe(t.Context(), members.Member{Peer: to.Addr, Boot: 7}); v != members.Gone {
		t.Errorf("a boot that has ended is %v", v)
	}
}

// If a port accepts connections and stays silent, it is unknown whether the node has gone. The same is true
// if the port closes connections after a while, as a node with too many silent ones does. If it closes them
// at once, the node has gone.
func TestProbeOfOtherPorts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	p := NewPool(PoolConfig{ID: "a", Boot: 1})
	if _, v := p.Probe(t.Context(), members.Member{Peer: l.Addr().String(), Boot: 7}); v != members.Unknown {
		t.Errorf("a silent port is %v", v)
	}
	var open atomic.Int64 // nanoseconds until a connection is closed
	open.Store(int64(shortHelloTimeout))
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			time.AfterFunc(time.Duration(open.Load()), func() { c.Close() })
		}
	}()
	if _, v := p.Probe(t.Context(), members.Member{Peer: l.Addr().String(), Boot: 7}); v != members.Unknown {
		t.Errorf("a port that closes connections after a while is %v", v)
	}
	open.Store(0)
	wait.For(t, slow, "the port to be gone", func() bool {
		_, v := p.Probe(t.Context(), members.Member{Peer: l.Addr().String(), Boot: 7})
		return v == members.Gone
	})
}

// frozenDecider is a fake Decider. Its checks for the key "frozen" wait until thaw is closed.
type frozenDecider struct {
	thaw chan struct{}
}

func (d *frozenDecider) Take(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		outs[i] = bucket.Outcome{}
		if takes[i].Key == "frozen" {
			outs[i].Err = bucket.ErrFrozen
		}
	}
}

func (d *frozenDecider) Later(ctx context.Context, _ []bucket.Take, outs []bucket.Outcome) {
	select {
	case <-d.thaw:
		clear(outs)
	case <-ctx.Done():
		for i := range outs {
			outs[i].Err = bucket.ErrFrozen // as a node does
		}
	}
}

// Checks for a frozen partition do not delay others, and are answered when the partition decides again.
func TestFrozenHoldsUpNobody(t *testing.T) {
	d := &frozenDecider{thaw: make(chan struct{})}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	p, l := pool(t, 4, to), limit(t, 1, 1, 1)
	frozen := make(chan bucket.Outcome, 1)
	go func() {
		frozen <- ask(t, p, to, bucket.Take{Name: "a", Key: "frozen", Limit: l, Cost: 1})[0]
	}()
	for range 20 {
		if out := ask(t, p, to, bucket.Take{Name: "a", Key: "other", Limit: l, Cost: 1})[0]; out.Err != nil {
			t.Fatal(out.Err)
		}
	}
	select {
	case out := <-frozen:
		t.Fatalf("a frozen partition has decided: %+v", out)
	default:
	}
	close(d.thaw)
	select {
	case out := <-frozen:
		if out.Err != nil {
			t.Error(out.Err)
		}
	case <-time.After(slow):
		t.Error("no answer after the thaw")
	}
}

func TestMovedArrives(t *testing.T) {
	want := ownership.Epoch{Counter: 4, Boot: 1<<64 - 2}
	d := &decider{do: func(_ []bucket.Take, outs []bucket.Outcome) { outs[0].Err = &node.MovedError{To: want} }}
	_, to := serve(t, 7, "127.0.0.1:0", d)
	out := ask(t, pool(t, 4, to), to, bucket.Take{Limit: limit(t, 1, 1, 1), Cost: 1})[0]
	if moved, ok := errors.AsType[*node.MovedError](out.Err); !ok || moved.To != want {
		t.Errorf("arrived as %v, want moved to %v", out.Err, want)
	}
}
