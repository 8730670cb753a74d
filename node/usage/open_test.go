package usage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/ring"
)

// A register stands in for that of a node.
type register struct {
	gaps     map[string][]Interval // by limit
	awaited  int
	accepted []Acceptance
}

// listerWith returns a lister at noon of 2000-01-10, when only the limit billed has a previous period.
func listerWith(t *testing.T, r *register) *Lister {
	time.Sleep(time.Until(january(10, 12)))
	l := newTestCluster(t, `limits:
- {name: billed, quota: 5/day, keep_usage: 1d}
- {name: plain, quota: 5/day}
- {name: rate, rate: 5/s}`, 0).lister(1)
	l.config.Gaps = func(_ context.Context, s Scope) []Interval {
		if s.Await {
			r.awaited++
		}
		return r.gaps[s.Limit]
	}
	l.config.Accept = func(_ context.Context, id string, a Acceptance) (Interval, error) {
		r.accepted = append(r.accepted, a)
		return Interval{ID: id, Accepted: a}, nil
	}
	return l
}

func january(day, hour int) time.Time { return time.Date(2000, 1, day, hour, 0, 0, 0, time.UTC) }

func gapOn(day int, reason Reason, id string) Interval {
	return Interval{Reason: reason, ID: id, From: january(day, 1).UnixNano(), To: january(day, 2).UnixNano()}
}

func TestOpenGapsAreThoseThatSpoilAnInvoice(t *testing.T) {
	accepted := gapOn(10, Lost, "a")
	accepted.Accepted.At = 1
	for name, c := range map[string]struct {
		gap    Interval
		limits []string
	}{
		"today":               {gapOn(10, Lost, "a"), []string{"billed", "plain"}},
		"yesterday":           {gapOn(9, Full, "a"), []string{"billed"}},
		"before all reports":  {gapOn(8, Lost, "a"), nil},
		"without either date": {Interval{Reason: Silent, ID: "a"}, []string{"billed", "plain"}},
		"a crash":             {gapOn(10, Crash, ""), nil},
		"accepted":            {accepted, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			all := []Interval{c.gap}
			l := listerWith(t, &register{gaps: map[string][]Interval{"billed": all, "plain": all, "rate": all}})
			var listed, incomplete []string
			for _, g := range l.OpenGaps(t.Context(), false) {
				listed = append(listed, g.Limits...)
				if g.From < january(9, 0).UnixNano() || g.Partitions != ring.Partitions || g.Remedy != explanations[g.Reason].remedy {
					t.Errorf("%s: the gap is %+v", name, g)
				}
			}
			for _, q := range []Query{{Limit: "billed"}, {Limit: "billed", Previous: true}, {Limit: "plain"}} {
				if p, err := l.Page(t.Context(), q); err != nil {
					t.Fatal(err)
				} else if len(p.Gaps) > 0 {
					incomplete = slices.Compact(append(incomplete, q.Limit))
				}
			}
			billed := slices.DeleteFunc(slices.Clone(c.limits), func(name string) bool { return name == "plain" })
			if !slices.Equal(listed, billed) || !slices.Equal(incomplete, c.limits) {
				t.Errorf("%s: the gap is open for %v, and the reports of %v are incomplete, expected %v", name, listed, incomplete, c.limits)
			}
		})
	}
}

func TestOpenGapsAreSortedAndWaitOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &register{gaps: map[string][]Interval{"billed": {gapOn(10, Lost, "b"), gapOn(9, Lost, "c"), gapOn(10, Full, "a")}}}
		l := listerWith(t, r)
		for awaited, await := range []bool{false, true} {
			var ids string
			for _, g := range l.OpenGaps(t.Context(), await) {
				ids += g.ID
			}
			if ids != "cab" || r.awaited != awaited {
				t.Errorf("with await %t: the ids %q after %d waits", await, ids, r.awaited)
			}
		}
	})
}

func TestAccept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &register{gaps: map[string][]Interval{
			"plain": {{Reason: Lost, ID: "lost"}, {Reason: Pending, ID: "pending"}, {Reason: Isolated, ID: "isolated"}},
		}}
		l, longest := listerWith(t, r), strings.Repeat("x", MaxReasonBytes)
		for _, c := range []struct{ id, reason, problem string }{
			{"lost", " \n", "reason: it is empty"},
			{"lost", longest + "x", "reason: it has 257 bytes"},
			{"lost", "two\nlines", "reason: expected one line"},
			{"lost", "\xff", "reason: expected one line"},
			{"pending", "why", ErrNotFinal.Error()},
			{"isolated", "why", ErrNotFinal.Error()},
		} {
			if _, err := l.Accept(t.Context(), c.id, "ops", c.reason); !strings.HasPrefix(fmt.Sprint(err), c.problem) {
				t.Errorf("%s with the reason %.20q: %v, expected %q", c.id, c.reason, err, c.problem)
			}
		}
		in, err := l.Accept(t.Context(), "lost", "ops", " "+longest+"\n")
		if err != nil || in.From != january(10, 0).UnixNano() || in.Partitions != ring.Partitions {
			t.Errorf("the accepted gap is %+v, %v: expected it as it was listed", in, err)
		}
		if !slices.Equal(r.accepted, []Acceptance{{By: "ops", Reason: longest}}) {
			t.Errorf("the acceptances are %+v", r.accepted)
		}
		r.gaps = nil
		if in, err := l.Accept(t.Context(), "lost", "ops", "again"); err != nil || in.From != january(9, 0).UnixNano() {
			t.Errorf("accepted again, the gap is %+v, %v: expected it to begin with the oldest report", in, err)
		}
		l.config.Gaps, l.config.Accept = nil, nil
		if _, err := l.Accept(t.Context(), "lost", "ops", "why"); !errors.Is(err, ErrNoGap) {
			t.Errorf("without a register: %v", err)
		}
	})
}
