package peer

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

// linkedQuestions returns two linked checks, a cancellation, and a pause. They use each column of version 7.
func linkedQuestions(tb testing.TB) (all []checkRequest) {
	for seq, t := range []bucket.Take{
		{Name: "requests", Cost: 1, Colocated: true, Partition: 0, Linked: true, Shadow: true},
		{Name: "tokens", Cost: 7},
		{Name: "other", Cancel: true},
		{Name: "requests", Pause: time.Minute, Colocated: true, Partition: ring.Partitions - 1},
	} {
		t.Key, t.Limit = "k", limit(tb, 1, time.Second, 10)
		all = append(all, checkRequest{seq: uint64(seq), timeout: time.Second, take: t})
	}
	return all
}

func TestLinksAndPausesOnTheWire(t *testing.T) {
	want := linkedQuestions(t)
	if got, _, err := checksFromWire(checksToWire(want), nil, nil); err != nil || !slices.Equal(got, want) {
		t.Errorf("%+v arrived as %+v (%v)", want, got, err)
	}

	sent := newOutcomes()
	sent.add(9, &bucket.Outcome{Err: errExpired}) // takes no position among the decided ones
	outs := []bucket.Outcome{{}, {Withheld: true}, {Decision: bucket.Decision{Paused: true, LockedFor: 9}, LockBegan: true}, {}}
	for i := range outs {
		sent.add(uint64(i), &outs[i])
	}
	got, err := outcomesFromWire(sent.wire, nil)
	for i := range outs {
		if err != nil || got[i].outcome != outs[i] {
			t.Fatalf("%+v arrived as %+v (%v)", outs, got, err)
		}
	}

	states := []bucket.State{{Name: "tokens", Key: "k", Limit: want[0].take.Limit, Lock: bucket.Lock{At: 1, Until: 2, Paused: true}}}
	w := chunksToWire([]replication.Chunk{{States: states}})
	if got, err := statesFromWire(w); err != nil || !slices.Equal(got, states) {
		t.Errorf("%+v arrived as %+v (%v)", states, got, err)
	}
	w.Details[0].LockLifted = true
	if _, err := statesFromWire(w); err == nil {
		t.Error("a lock that is both lifted and paused was accepted")
	}
}

func TestBadColumnsOfLinksAndPauses(t *testing.T) {
	for name, spoil := range map[string]func(*peerv1.Checks){
		"a link beyond the end":         func(w *peerv1.Checks) { w.Linked[0] = 4 },
		"a shadow beyond the end":       func(w *peerv1.Checks) { w.Shadowed[0] = 4 },
		"a cancellation beyond the end": func(w *peerv1.Checks) { w.Cancelled[0] = 4 },
		"too few partitions":            func(w *peerv1.Checks) { w.Partitions = w.Partitions[:3] },
		"too many pauses":               func(w *peerv1.Checks) { w.PausesNs = append(w.PausesNs, 1) },
		"a negative partition":          func(w *peerv1.Checks) { w.Partitions[0] = -1 },
		"too high a partition":          func(w *peerv1.Checks) { w.Partitions[0] = ring.Partitions + 1 },
	} {
		w := checksToWire(linkedQuestions(t))
		spoil(w)
		if _, _, err := checksFromWire(w, nil, nil); err == nil {
			t.Errorf("a message with %s was accepted", name)
		}
	}
	w := checksToWire(linkedQuestions(t))
	w.PausesNs[1], w.PausesNs[3] = 5, int64(1000*time.Hour)
	if got, _, err := checksFromWire(w, nil, nil); err != nil || got[1].take.Pause != 0 || got[3].take.Pause != bucket.LongestWait {
		t.Errorf("%+v (%v), want no pause with a cost, and none above the bound", got, err)
	}
}

// The pool has to tell its mux which checks are linked. Series of three fit neither a turn nor a message evenly.
func TestPoolSplitsNoLinkedChecks(t *testing.T) {
	d := &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) {
		if len(takes)%3 != 0 {
			t.Errorf("a message has %d checks", len(takes))
		}
	}}
	_, to := serve(t, 2, "127.0.0.1:0", d)
	takes := make([]bucket.Take, 3*maxChecks)
	for i := range takes {
		takes[i] = bucket.Take{Name: "api", Key: "k", Limit: limit(t, 1, 1, 1), Cost: 1, Linked: i%3 < 2}
	}
	for _, o := range ask(t, pool(t, 4, to), to, takes...) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
}

func (r *replies) undecided() (seqs []uint64) {
	for _, m := range r.sent {
		for _, u := range m.GetUndecided() {
			seqs = append(seqs, u.GetSeq())
		}
	}
	return seqs
}

func TestLinkedChecksAreRefusedTogether(t *testing.T) {
	for name, spoil := range map[string]func(*checkRequest){
		"invalid": func(q *checkRequest) { q.take.Cost = bucket.MaxCost + 1 },
		"expired": func(q *checkRequest) { q.timeout = 0 },
		"late":    func(q *checkRequest) { q.take.DropIfLate = true },
	} {
		for part := range 2 {
			synctest.Test(t, func(t *testing.T) {
				decided, asker := 0, &replies{}
				a := checkHandler{client: asker, decider: &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) { decided += len(takes) }}}
				questions := linkedQuestions(t)
				spoil(&questions[part])
				for _, w := range []*peerv1.Checks{checksToWire(nil), checksToWire(questions)} { // the second is delayed
					w.SentUs = 1
					if err := a.handle(t.Context(), w); err != nil {
						t.Fatal(err)
					}
					time.Sleep(2 * time.Second)
				}
				if refused := asker.undecided(); decided != 2 || !slices.Equal(refused, []uint64{0, 1}) {
					t.Errorf("part %d is %s: %d decided and %v refused, want 2, and 0 and 1", part, name, decided, refused)
				}
			})
		}
	}
}

// A thawless decider finds the partitions of all limits frozen, except one. Later records its takes, and finds one limit
// exhausted.
type thawless struct {
	decided, exhausted string
	waited             [][]bucket.Take
}

func (d *thawless) Take(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		if takes[i].Name != d.decided {
			outs[i] = bucket.Outcome{Err: bucket.ErrFrozen}
		}
	}
}

func (d *thawless) Later(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	d.waited = append(d.waited, slices.Clone(takes))
	for i := range takes {
		outs[i] = bucket.Outcome{Err: bucket.ErrFrozen, Exhausted: takes[i].Name == d.exhausted}
	}
}

func (d *thawless) answer(t *testing.T) {
	a := checkHandler{decider: d, client: &replies{}}
	if err := a.handle(t.Context(), checksToWire(linkedQuestions(t)[:3])); err != nil {
		t.Fatal(err)
	}
	a.waiting.Wait()
}

func TestFrozenLinkedChecksStopWaitingTogether(t *testing.T) {
	d := &thawless{exhausted: "tokens"}
	d.answer(t)
	if first, second := d.waited[0], d.waited[1]; !first[0].Linked || len(second) != 1 || second[0].Name != "other" {
		t.Errorf("%+v have waited, want the linked ones only until one is known to be exhausted", d.waited)
	}
}

// A former owner confirms a repeated take at once, while a linked slot, which has no id, waits.
func TestFrozenCheckIsNotLinkedWithAnotherCaller(t *testing.T) {
	d := &thawless{decided: "tokens"}
	d.answer(t)
	if got := d.waited[0]; len(got) != 2 || got[0].Linked {
		t.Errorf("%+v have waited, want two checks without a link", got)
	}
}

// An older node would allow a cancellation as a peek, and the sender would then refund a take that may never have counted.
func TestCancellationsAreKeptFromOlderNodes(t *testing.T) {
	for version, want := range map[int]error{protocol.Cancellations - 1: node.ErrNoIDs, protocol.Cancellations: nil} {
		_, to := serve(t, 2, "127.0.0.1:0", &decider{do: func([]bucket.Take, []bucket.Outcome) {}})
		repeat := bucket.Take{Name: "api", Key: "k", Limit: limit(t, 1, time.Second, 10), ID: bucket.OpID{Stream: 1, Seq: 1}, Repeat: true}
		cancellation := repeat
		cancellation.Cancel = true
		if outs := ask(t, pool(t, version, to), to, cancellation, repeat); outs[0].Err != want || outs[1].Err != nil {
			t.Errorf("version %d: %+v, want the error %v for the cancellation, and none for the repeat", version, outs, want)
		}
	}
}
