package nemesis

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A Wrong is something that must not happen, whichever faults there were.
type Wrong struct {
	At   time.Duration
	Node string // id of the node that was asked, "" if it is about no node in particular
	Key  string // key of the bucket, if it is about one
	What string
}

func (w Wrong) String() string {
	return fmt.Sprintf("%8.3fs %s", w.At.Seconds(), w.What)
}

// A Toll is what a fault has cost, until the next fault began.
type Toll struct {
	Answers  int
	Errors   int           // errors of nodes that were down
	Degraded int           // degraded answers
	Dark     time.Duration // from the begin of the fault to its last degraded answer
	Beyond   int           // tokens given beyond the limits
	Slowest  time.Duration // slowest answer of a node that was not down
}

func (t Toll) String() string {
	return fmt.Sprintf("of %d answers %d were degraded, the last one after %v; %d errors, %d allowed beyond the limits, slowest %v",
		t.Answers, t.Degraded, t.Dark.Round(time.Millisecond), t.Errors, t.Beyond, t.Slowest.Round(time.Millisecond))
}

// Before returns the last answers about a bucket until something went wrong there, one in a line and at most
// that many.
func (h History) Before(w Wrong, most int) []string {
	answers := slices.DeleteFunc(slices.Clone(h.Answers), func(a Answer) bool { return a.Key != w.Key || a.Start > w.At })
	slices.SortFunc(answers, func(a, b Answer) int { return cmp.Compare(a.End, b.End) })
	var lines []string
	for _, a := range answers[max(0, len(answers)-most):] {
		lines = append(lines, fmt.Sprintf("%8.3f to %.3f s: %s asked, %s decided, allowed %t, degraded %t, error %v",
			a.Start.Seconds(), a.End.Seconds(), a.Asked, cmp.Or(a.Decided, "no node"), a.Allowed, a.Degraded, a.Err))
	}
	return lines
}

// A judge looks for what is wrong in a history.
type judge struct {
	faults []Fault
	tolls  []Toll // one for each fault, and the last one for the time before any fault
	wrongs []Wrong
}

// Judge returns everything in a history that must not happen, and the toll of each fault.
func Judge(h History) ([]Wrong, []Toll) {
	j := &judge{faults: h.Faults, tolls: make([]Toll, len(h.Faults)+1)}
	byKey := map[string][]Answer{}
	for _, a := range h.Answers {
		j.answer(a)
		byKey[a.Key] = append(byKey[a.Key], a)
	}
	for _, answers := range byKey {
		slices.SortFunc(answers, func(a, b Answer) int { return int(a.End - b.End) })
		j.tooMuch(answers)
		j.tooLittle(answers)
	}
	for _, f := range h.Faults {
		j.minority(f, h.Answers)
		stalled := j.any(func(s Fault) bool { return s.Kind == stall && s.End > f.End && s.Begin < f.End+healing })
		if !stalled && (f.Healed == 0 || f.Healed > f.End+healing) {
			j.wrong(f.End, "", "the cluster has not healed within %v after %s of %v", healing, f.Kind, f.Nodes)
		}
	}
	slices.SortFunc(j.wrongs, func(a, b Wrong) int { return int(a.At - b.At) })
	return j.wrongs, j.tolls[:len(h.Faults)]
}

func (j *judge) wrong(at time.Duration, node, format string, args ...any) {
	j.wrongs = append(j.wrongs, Wrong{At: at, Node: node, What: fmt.Sprintf(format, args...)})
}

// toll returns the toll of the last fault that began before this time, and how long before.
func (j *judge) toll(at time.Duration) (*Toll, time.Duration) {
	for i, f := range slices.Backward(j.faults) {
		if f.Begin <= at {
			return &j.tolls[i], at - f.Begin
		}
	}
	return &j.tolls[len(j.faults)], 0
}

// any reports whether a fault matches.
func (j *judge) any(match func(f Fault) bool) bool { return slices.ContainsFunc(j.faults, match) }

// answer checks one answer by itself: its time, its error, and whether it may be degraded.
func (j *judge) answer(a Answer) {
	toll, since := j.toll(a.End)
	toll.Answers++
	down := j.any(func(f Fault) bool {
		if a.Asked == viaGo { // it gets errors only while no node runs, and until it has connected again
			return (f.Kind == leaveAll || f.Kind == killAll) && a.meets(f.Begin, f.healed()+reconnecting)
		}
		return f.rule().down && slices.Contains(f.Nodes, a.Asked) && a.meets(f.Begin, f.End)
	})
	if !down {
		toll.Slowest = max(toll.Slowest, a.End-a.Start)
		if most := j.budgetOf(a); a.End-a.Start > most+margin {
			j.wrong(a.End, a.Asked, "%s answered after %v, with a budget of %v", a.Asked, a.End-a.Start, most)
		}
	}
	switch {
	case a.Err != nil && down:
		toll.Errors++
	case a.Err != nil:
		j.wrong(a.End, a.Asked, "a caller of %s got an error: %v", a.Asked, a.Err)
	case a.Degraded:
		toll.Degraded++
		toll.Dark = since
		if a.Allowed && a.Limit.Denies && !a.Receipt && !j.inDoubt(a) {
			j.wrong(a.End, a.Asked, "%s allowed a check of %s in a degraded answer, against the policy deny", a.Asked, a.Key)
		}
		if !j.any(func(f Fault) bool { return f.darkens(a) }) {
			j.wrong(a.End, a.Asked, "a check of %s got a degraded answer at %s, and no fault explains it", a.Key, a.Asked)
		}
	}
}

// budgetOf returns how long an answer may take. While a fault keeps nodes from deciding, the Go client asks one after
// another, and each may use its whole budget.
func (j *judge) budgetOf(a Answer) time.Duration {
	if a.Asked == viaGo && j.any(func(f Fault) bool { return f.darkens(a) }) {
		return clientTimeout
	}
	return budget
}

// inDoubt reports whether the Go client may have answered by itself, and not by the policy of the limit. It does so
// from a peek, for a check of a quota whose answer was lost, or did not come within a quarter of its timeout.
func (j *judge) inDoubt(a Answer) bool {
	return a.Asked == viaGo && a.Limit.Rate == 0 && (j.torn(a) || a.End-a.Start >= clientTimeout/4)
}

// meets reports whether the answer may have been decided between two times.
func (a Answer) meets(from, to time.Duration) bool { return a.Start <= to && a.End >= from }

// darkens reports whether the fault explains that an answer was degraded.
func (f Fault) darkens(a Answer) bool {
	r := f.rule()
	switch {
	case r.planned:
		return false
	case r.lasting && !r.down: // a connection that has lost packets pauses before it sends them again
		return a.meets(f.Begin, f.healed()+onItsWay)
	case r.lasting, f.inMinority(a):
		return a.meets(f.Begin, f.healed())
	}
	return a.meets(f.Begin, f.Begin+r.dark+margin) || a.meets(f.lifting(), f.healed())
}

// lifting returns from when on the fault was lifted, first for some nodes and then for all.
func (f Fault) lifting() time.Duration { return cmp.Or(f.Lift, f.End) }

// healed returns when the fault had healed, or when it should have.
func (f Fault) healed() time.Duration {
	if f.Healed == 0 {
		return f.End + healing
	}
	return f.Healed
}
