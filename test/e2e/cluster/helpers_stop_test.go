package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// stopLimits has limits for buckets that outlive a stop of all nodes. Those of few are soon empty, and those
// of many never are. Those of slow get ten tokens back in a second, and would be full after a day: an hour
// that did not pass shows as 36 000 tokens.
const stopLimits = `
limits:
  - {name: few, rate: 0, burst: 20}
  - {name: many, rate: 0, burst: 1000000}
  - {name: slow, rate: 10/s, burst: 1000000}
`

const (
	stopKeys  = 450 // a third of them for each limit
	slowRate  = 10
	slowSpent = 500_000 // that a test takes from each bucket of slow at first, so that it is never full again
)

// stopCheck returns the check of one token from a bucket. The key begins with the name of its limit.
func stopCheck(i int) harness.Check {
	limit := [...]string{"few", "many", "slow"}[i%3]
	return harness.Check{Limit: limit, Key: fmt.Sprintf("%s-%d", limit, i%stopKeys)}
}

// A level is how many tokens a bucket had left, at some moment between two times.
type level struct {
	left     int64
	from, to time.Time
}

// levels looks at all buckets of stopCheck, by asking the nodes in turn.
func levels(t *testing.T, nodes []*harness.Node) map[string]level {
	t.Helper()
	return askEach(t, nodes, func(int) int64 { return 0 })
}

// askEach makes one check of each bucket, with the cost that is returned for its number.
func askEach(t *testing.T, nodes []*harness.Node, cost func(i int) int64) map[string]level {
	t.Helper()
	var mu sync.Mutex
	found := map[string]level{}
	var callers sync.WaitGroup
	const many = 16
	for first := range many {
		callers.Go(func() {
			for i := first; i < stopKeys; i += many {
				c := stopCheck(i)
				c.Cost = new(cost(i))
				begin := time.Now()
				a, err := nodes[i/many%len(nodes)].Check(fixture.InTime(t), c)
				if err != nil || a.Degraded {
					t.Errorf("looking at %s: %+v, %v", c.Key, a, err)
				}
				mu.Lock()
				found[c.Key] = level{a.Remaining, begin, time.Now()}
				mu.Unlock()
			}
		})
	}
	callers.Wait()
	return found
}

// assessLevels compares buckets before and after all nodes have stopped, with the checks in between. Tokens
// that were taken before the time saved may not come back. Those that were taken later may be forgotten. A
// check without an answer may have taken a token or not.
func assessLevels(t *testing.T, before, after map[string]level, samples []fixture.Sample, saved time.Time) {
	t.Helper()
	type spending struct{ kept, late, unsure int64 }
	spent := map[string]*spending{}
	for key := range before {
		spent[key] = &spending{}
	}
	var sum spending
	for _, s := range samples {
		to := spent[s.Key]
		switch {
		case errors.Is(s.Err, syscall.ECONNREFUSED): // it has reached no node
		case s.Err != nil || s.Answer.Degraded:
			to.unsure++
			sum.unsure++
		case s.Answer.Allowed && s.At.Before(saved):
			to.kept++
			sum.kept++
		case s.Answer.Allowed:
			to.late++
			sum.late++
		}
	}
	exact, back, wrong := 0, int64(0), 0
	for key, was := range before {
		is, s := after[key], spent[key]
		most, least := was.left-s.kept, was.left-s.kept-s.late-s.unsure
		if strings.HasPrefix(key, "slow") {
			most += int64(slowRate*is.to.Sub(was.from).Seconds()) + 1 // and one for the fractions of two levels
		}
		if is.left > most || is.left < max(0, least) {
			if wrong++; wrong <= 5 {
				t.Errorf("%s had %d tokens and gave %d, then %d which may be forgotten, and %d checks had no answer. "+
					"It has %d after the stop, want from %d to %d", key, was.left, s.kept, s.late, s.unsure, is.left, max(0, least), most)
			}
		}
		if most == least && is.left == most {
			exact++
		}
		back += max(0, is.left-(was.left-s.kept-s.late))
	}
	t.Logf("%d buckets gave %d tokens, then %d which may be forgotten, and %d checks had no answer; "+
		"%d can have one level alone and have it; %d tokens have come back; %d buckets are wrong",
		len(before), sum.kept, sum.late, sum.unsure, exact, back, wrong)
}

// awaitSnapshots waits until each node has begun to write its buckets and has written them.
func awaitSnapshots(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	written := func(n *harness.Node) time.Time {
		info, err := os.Stat(n.Data + "/buckets")
		if err != nil {
			return time.Time{}
		}
		return info.ModTime()
	}
	for range 2 { // the first one may have been begun before
		before := map[string]time.Time{}
		for _, n := range nodes {
			before[n.ID] = written(n)
		}
		wait.For(t, harness.Slow, "snapshots of all nodes", func() bool {
			for _, n := range nodes {
				if written(n).Equal(before[n.ID]) {
					return false
				}
			}
			return true
		})
	}
}

// An edited is what edits have made of a limit: its burst, 0 if it was deleted, and that of its override for
// the key vip, 0 if there is none.
type edited struct{ burst, vip int64 }

func (e edited) String() string { return fmt.Sprintf("burst %d, vip %d", e.burst, e.vip) }

// editors edit limits without a pause until end is called. They know what each limit may be: one thing if all
// its edits were answered, and two after an edit without an answer.
type editors struct {
	nodes   func() []*harness.Node // that are asked
	may     []map[string][]edited  // by editor and name of the limit
	stop    chan struct{}
	editing sync.WaitGroup

	mu              sync.Mutex
	answered, other int
}

const (
	editorCount  = 3
	editedLimits = 12 // of each editor
)

func editedName(editor, i int) string { return fmt.Sprintf("edited-%d-%d", editor, i) }

// editedFile returns the lines of a limits file for all limits that editors edit.
func editedFile() string {
	var b strings.Builder
	for editor := range editorCount {
		for i := range editedLimits {
			fmt.Fprintf(&b, "  - {name: %s, rate: 0, burst: 7}\n", editedName(editor, i))
		}
	}
	return b.String()
}

// newEditors returns editors of the limits in editedFile.
func newEditors() *editors {
	e := &editors{}
	for editor := range editorCount {
		e.may = append(e.may, map[string][]edited{})
		for i := range editedLimits {
			e.may[editor][editedName(editor, i)] = []edited{{burst: 7}}
		}
	}
	return e
}

// start lets them edit, each asking the nodes of a load in turn.
func (e *editors) start(t *testing.T, l *fixture.Load) {
	e.nodes = func() []*harness.Node { return *l.Nodes.Load() }
	e.stop = make(chan struct{})
	for editor := range editorCount {
		e.editing.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-e.stop:
					return
				case <-time.After(fixture.Pace):
					e.edit(t, editor, i)
				}
			}
		})
	}
	t.Cleanup(e.end)
}

func (e *editors) end() {
	if e.stop != nil {
		close(e.stop)
		e.editing.Wait()
		e.stop = nil
	}
}

// edit sets, overrides or deletes a limit.
func (e *editors) edit(t *testing.T, editor, i int) {
	name := editedName(editor, testseed.Rand(t).IntN(editedLimits))
	may := e.may[editor][name]
	if len(may) > 1 {
		return // an edit without an answer may still be on its way
	}
	now, value := may[0], 10+testseed.Rand(t).Int64N(1_000_000)
	method, path, body := "PUT", "/v1/limits/"+name, fmt.Sprintf(`{"rate":0,"burst":%d}`, value)
	switch next := now; {
	case now.burst == 0 || i%4 == 0:
		next.burst = value
		may = []edited{next}
	case i%4 == 3:
		method, body = "DELETE", ""
		may = []edited{{}}
	default:
		path += "/overrides?key=vip"
		next.vip = value
		may = []edited{next}
	}
	nodes := e.nodes()
	reply, err := harness.Do(fixture.InTime(t), method, "http://"+nodes[(editor+i)%len(nodes)].Admin+path, []byte(body), nil)
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case errors.Is(err, syscall.ECONNREFUSED): // it has reached no node
		return
	case err != nil || reply.Status != 200:
		may = append(may, now)
		e.other++
	default:
		e.answered++
	}
	e.may[editor][name] = may
}

// assess wants all nodes to have what the edits have made. From then on the editors know what that is.
func (e *editors) assess(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		have := editsAt(t, n)
		for _, limits := range e.may {
			for name, may := range limits {
				is := have[name]
				if is != may[0] && is != may[len(may)-1] {
					t.Errorf("%s has %s with %v, want %v", n.ID, name, is, may)
				}
				limits[name] = []edited{is}
			}
		}
	}
	t.Logf("%d edits were answered, %d more may have been made", e.answered, e.other)
	e.answered, e.other = 0, 0
}

// editsAt returns the limits of a node.
func editsAt(t *testing.T, n *harness.Node) map[string]edited {
	t.Helper()
	have := map[string]edited{}
	for _, l := range limitsAt(t, n) {
		is := edited{burst: l.Burst}
		for _, o := range l.Overrides {
			is.vip = cmp.Or(is.vip, o.Burst)
		}
		have[l.Name] = is
	}
	return have
}

// A listed is a limit as a node lists it.
type listed struct {
	Name      string
	Burst     int64
	Overrides []struct{ Burst int64 }
}

func limitsAt(t *testing.T, n *harness.Node) []listed {
	t.Helper()
	var list struct{ Limits []listed }
	if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/limits", "")), &list); err != nil {
		t.Fatal(err)
	}
	return list.Limits
}
