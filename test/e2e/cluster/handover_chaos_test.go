//go:build chaos

package cluster

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// handovers is a test of a cluster under load: three nodes behind relays, and buckets that hold ten tokens
// and do not refill. At each change of the cluster every bucket has some tokens spent and some left.
type handovers struct {
	t       *testing.T
	c       *harness.Cluster
	l       *fixture.Load
	rounds  int
	spent   map[string]int // tokens taken before the load, by key
	granted atomic.Int64   // tokens that the load may take
}

const (
	handoverClients = 32
	spentBefore     = 3 // tokens of each bucket
)

func startHandovers(t *testing.T, rounds int) *handovers {
	t.Helper()
	h := &handovers{t: t, rounds: rounds}
	h.c = harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.ChurnLimits, Relayed: true})
	h.c.WaitSettled(true)
	h.spent = map[string]int{}
	fixture.EachKey(t, h.c.Nodes(), func(key string, a harness.Answer) bool {
		if !a.Allowed {
			t.Errorf("key %s was denied with tokens left: %+v", key, a)
		}
		h.spent[key]++
		return h.spent[key] < spentBefore
	})
	var taken atomic.Int64
	look := int64(0)
	h.l = fixture.StartLoad(t, handoverClients, h.c.Nodes(), func(client, i int) harness.Check {
		if n := taken.Load(); n < h.granted.Load() && taken.CompareAndSwap(n, n+1) {
			return harness.Check{Limit: "ten", Key: fixture.ChurnKey(int(n))}
		}
		return harness.Check{Limit: "ten", Key: fixture.ChurnKey(client*41 + i), Cost: &look}
	})
	return h
}

// join begins a round and returns a new node that does not run yet. It will take partitions from all others.
func (h *handovers) join() *harness.Node {
	h.granted.Add(int64(fixture.ChurnKeys * (fixture.ChurnBurst - spentBefore - 2) / h.rounds))
	return h.c.Add()
}

// settle waits until each partition has one holder, and a complete copy.
func (h *handovers) settle(since time.Time, what string) {
	h.t.Helper()
	h.c.WaitSettled(true)
	h.t.Logf("%s: settled after %v", what, time.Since(since).Round(time.Millisecond))
}

// exact ends the load. Each bucket must have given exactly ten tokens, and no check may have failed.
func (h *handovers) exact() {
	h.t.Helper()
	spent := fixture.Spending(h.t, h.l.End())
	for key, n := range h.spent {
		spent[key] += n
	}
	fixture.Drain(h.t, h.c, spent)
}

// hook makes all relays ask this function about each note, a message from one node to another.
func (h *handovers) hook(hook func(to *harness.Node, from string, n *peerv1.Note) harness.Fate) {
	for _, n := range h.c.Nodes() {
		n.Relay.SetHook(func(from string, note *peerv1.Note) harness.Fate { return hook(n, from, note) })
	}
}

// node returns the node with an id.
func (h *handovers) node(id string) *harness.Node {
	all := h.c.Nodes()
	return all[slices.IndexFunc(all, func(n *harness.Node) bool { return n.ID == id })]
}

// An offer is one partition in a handover, with the epoch in which the receiver would hold it.
type offer struct {
	partition     uint32
	counter, boot uint64
}

func offersIn(of *peerv1.Holdings) []offer {
	all := make([]offer, len(of.GetPartitions()))
	for i, p := range of.GetPartitions() {
		all[i] = offer{p, of.Counters[i], of.Table[of.Boots[i]]}
	}
	return all
}

// Each handover is delivered twice in a row. It comes once more when its receiver has held the partitions for
// a while, and again when the receiver has handed some of them on. Each time it gets the same answer, and
// changes nothing (I4 in docs/internals/architecture.md).
// In CI, TestSchedules of package ownership repeats handovers.
func TestHandoverTwice(t *testing.T) {
	h := startHandovers(t, 10)
	for range h.rounds {
		first, second := h.join(), h.c.Add()
		r := h.repeat()
		begin := time.Now()
		first.Start()
		h.settle(begin, first.ID+" joined")
		r.again(t, "held")
		begin = time.Now()
		second.Start()
		h.settle(begin, second.ID+" joined")
		r.again(t, "partly moved on")
		h.settle(time.Now(), "repeated")

		begin = time.Now()
		second.Leave()
		h.settle(begin, second.ID+" left")
		r.again(t, "moved on and partly back")
		h.settle(time.Now(), "repeated")
		begin = time.Now()
		first.Leave()
		h.settle(begin, first.ID+" left")
	}
	h.exact()
}

// A repeated handover was delivered, and is to be delivered again.
type repeated struct {
	from string
	to   *harness.Node
	note *peerv1.Note
}

// repeats are handovers that are delivered again, and the answers to them.
type repeats struct {
	h *handovers

	mu       sync.Mutex // guards what follows
	notes    []repeated
	accepted map[offer]int // how often each was answered so
	refused  map[offer]int
}

// repeat delivers each handover twice, and remembers it.
func (h *handovers) repeat() *repeats {
	r := &repeats{h: h, accepted: map[offer]int{}, refused: map[offer]int{}}
	h.hook(func(to *harness.Node, from string, n *peerv1.Note) harness.Fate {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, o := range offersIn(n.GetAccepted()) {
			r.accepted[o]++
		}
		for _, o := range offersIn(n.GetRefused()) {
			r.refused[o]++
		}
		if n.GetHandover() == nil {
			return harness.Pass
		}
		r.notes = append(r.notes, repeated{from, to, n})
		return harness.Twice
	})
	return r
}

// again delivers every handover once more if its sender and its receiver still run. All must be answered as
// they were before.
func (r *repeats) again(t *testing.T, what string) {
	t.Helper()
	r.mu.Lock()
	notes := slices.Clone(r.notes)
	before := [2]map[offer]int{maps.Clone(r.accepted), maps.Clone(r.refused)}
	r.mu.Unlock()
	var offers []offer
	sent := 0
	for _, n := range notes {
		if !n.to.Running() || !r.h.node(n.from).Running() {
			continue
		}
		if !n.to.Relay.Repeat(n.from, n.note) {
			t.Errorf("%s has no stream to %s", n.from, n.to.ID)
			continue
		}
		sent++
		offers = append(offers, offersIn(n.note.GetHandover().GetParts())...)
	}
	wait.For(t, harness.Slow, "answers to repeated handovers", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return !slices.ContainsFunc(offers, func(o offer) bool {
			return r.accepted[o]+r.refused[o] == before[0][o]+before[1][o]
		})
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	changed, refused := 0, 0
	for _, o := range offers {
		if before[1][o] > 0 {
			refused++
		}
		if r.accepted[o] > before[0][o] && before[1][o] > 0 || r.refused[o] > before[1][o] && before[0][o] > 0 {
			changed++
		}
	}
	t.Logf("%s: %d handovers of %d partitions came again, %d had been refused; %d answers changed",
		what, sent, len(offers), refused, changed)
	if sent == 0 || changed > 0 {
		t.Error("want repeated handovers, each answered as it was before")
	}
}
