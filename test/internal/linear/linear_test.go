package linear

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// heard is a check that was asked and answered at these seconds.
func heard(asked, answered float64, cost int64, allowed bool, remaining int64) Check {
	at := func(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
	return Check{Asked: at(asked), Answered: at(answered), Cost: cost, Allowed: allowed, Remaining: remaining}
}

func TestHistories(t *testing.T) {
	three := Limit{Burst: 3}
	refills := Limit{Burst: 3, Every: 10 * time.Second}
	moves := Limit{Burst: 3, Every: 10 * time.Second, Lost: 5 * time.Second}
	for _, c := range []struct {
		name   string
		limit  Limit
		checks []Check
		want   bool
	}{
		{"one after another", three, []Check{heard(0, 1, 2, true, 1), heard(2, 3, 2, false, 1), heard(4, 5, -1, true, 2), heard(6, 7, 2, true, 0)}, true},
		{"at once, in another order than asked", three, []Check{heard(0, 9, 2, true, 0), heard(1, 8, 1, true, 2), heard(2, 7, 0, true, 2)}, true},
		{"the same, but answered before the other was asked", three, []Check{heard(0, 1, 2, true, 0), heard(2, 3, 1, true, 2)}, false},
		{"a token given twice", three, []Check{heard(0, 9, 3, true, 0), heard(1, 8, 1, true, 0)}, false},
		{"a token lost", three, []Check{heard(0, 1, 1, true, 2), heard(2, 3, 2, false, 1)}, false},
		{"a bucket that starts again", three, []Check{heard(0, 1, 3, true, 0), heard(2, 3, 0, true, 3)}, false},
		{"a look at what was before", three, []Check{heard(0, 1, 1, true, 2), heard(2, 3, 1, true, 1), heard(4, 5, 0, true, 2)}, false},
		{"given back beyond the burst", three, []Check{heard(0, 1, 1, true, 2), heard(2, 3, -3, true, 5)}, false},
		{"given back twice", three, []Check{heard(0, 1, 3, true, 0), heard(2, 3, -1, true, 2)}, false},
		{"more than the burst, denied", three, []Check{heard(0, 1, 4, false, 3)}, true},

		{"a token comes back", refills, []Check{heard(0, 1, 3, true, 0), heard(10, 12, 1, true, 0)}, true},
		{"a token comes back too soon", refills, []Check{heard(0, 1, 3, true, 0), heard(8, 9, 1, true, 0)}, false},
		{"a token does not come back", refills, []Check{heard(0, 1, 3, true, 0), heard(12, 13, 1, false, 0)}, false},
		{"a full bucket earns nothing", refills, []Check{heard(0, 1, 1, true, 2), heard(60, 61, 3, true, 0), heard(62, 63, 1, true, 0)}, false},
		{"a fraction of a token was there", refills, []Check{heard(0, 1, 3, true, 0), heard(5, 6, 1, false, 0), heard(12, 13, 1, true, 0)}, true},
		{"time lost on the way", moves, []Check{heard(0, 1, 3, true, 0), heard(12, 13, 1, false, 0)}, true},
		{"more time lost than on the way", moves, []Check{heard(0, 1, 3, true, 0), heard(17, 18, 1, false, 0)}, false},
		{"time won on the way", moves, []Check{heard(0, 1, 3, true, 0), heard(8, 9, 1, true, 0)}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			for i := range c.checks {
				c.checks[i].Caller = i
			}
			v := Explain(c.limit, c.checks)
			if (v == nil) != c.want {
				t.Errorf("explained: %v, want %v (%v)", v == nil, c.want, v)
			}
		})
	}
}

// A violation names the check that nothing explains, and draws the history.
func TestViolation(t *testing.T) {
	again := heard(2, 3, 0, true, 3)
	again.Asker, again.Decider = "node-1", "node-2"
	v := Explain(Limit{Burst: 3}, []Check{heard(0, 1, 3, true, 0), again})
	if v == nil {
		t.Fatal("a bucket that starts again was explained")
	}
	const want = "1 of 2 checks are explained and leave 0 tokens, but not the next: " +
		"look: allowed, 3 left (asked at node-1 after 2s, decided by node-2, answered after 3s)"
	if v.String() != want || v.At != 3*time.Second {
		t.Errorf("got  %s\nwant %s", v, want)
	}
	path := filepath.Join(t.TempDir(), "history.html")
	if err := v.Draw(path, []Event{{What: "node-2 joins", From: time.Second, To: 2 * time.Second}}); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"take 3: allowed, 0 left", "node-2 joins"} {
		if !strings.Contains(string(page), part) {
			t.Errorf("the page does not show %q", part)
		}
	}
}

// Several callers ask the store of one node at once, and all its answers are explained.
func TestOneStoreIsExplained(t *testing.T) {
	for _, l := range []Limit{{Burst: 7}, {Burst: 7, Every: 20 * time.Millisecond}} {
		for range 50 {
			if v := Explain(l, ask(t, l, testseed.Rand(t))); v != nil {
				t.Fatalf("%+v: %v", l, v)
			}
		}
	}
}

// ask lets several callers check one bucket of a store, and returns the checks with their answers.
func ask(t *testing.T, l Limit, rng *rand.Rand) []Check {
	var checks []Check
	synctest.Test(t, func(t *testing.T) {
		rule, err := bucket.NewLimit(min(1, int64(l.Every)), max(1, l.Every), l.Burst)
		if err != nil {
			t.Fatal(err)
		}
		store, begin := bucket.New(bucket.Config{}), time.Now()
		var mu sync.Mutex // guards rng and checks
		pause := func() {
			mu.Lock()
			d := time.Duration(rng.IntN(int(10 * time.Millisecond)))
			mu.Unlock()
			time.Sleep(d)
		}
		var callers sync.WaitGroup
		for caller := range 4 {
			callers.Go(func() {
				for range 15 {
					mu.Lock()
					c := Check{Caller: caller, Cost: rng.Int64N(6) - 2}
					mu.Unlock()
					pause()
					c.Asked = time.Since(begin)
					pause()
					d := store.Take(&bucket.Take{Name: "api", Key: "key", Limit: rule, Cost: c.Cost})
					c.Allowed, c.Remaining = d.Allowed, d.Remaining
					pause()
					c.Answered = time.Since(begin)
					mu.Lock()
					checks = append(checks, c)
					mu.Unlock()
				}
			})
		}
		callers.Wait()
	})
	return checks
}
