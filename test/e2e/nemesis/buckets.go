package nemesis

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"
)

// A window is a span of time, and how many tokens one bucket gave in it.
type window struct {
	from, to time.Duration
	allowed  int
	beyond   int // more than burst + rate × length
}

// windows yields every window that begins when an allowed check was asked and ends when an allowed check was
// answered. A check counts if it lies within the window from question to answer. The checks are those that
// one bucket allowed, sorted by End.
func windows(allowed []Answer) iter.Seq[window] {
	return func(yield func(window) bool) {
		for _, first := range allowed {
			w := window{from: first.Start}
			for _, last := range allowed {
				if last.Start < first.Start {
					continue
				}
				w.to = last.End
				w.allowed += last.Cost
				w.beyond = w.allowed - last.Limit.Burst - int(last.Limit.Rate*(w.to-w.from).Seconds())
				if !yield(w) {
					return
				}
			}
		}
	}
}

// decided returns the answers with which a bucket allowed a check.
func decided(answers []Answer) []Answer {
	return slices.DeleteFunc(slices.Clone(answers), func(a Answer) bool { return a.Err != nil || !a.Allowed || a.Degraded })
}

// tooMuch looks for the window in which a bucket gave most beyond its limit, and for the window in which
// faults explain least of that. The answers are those about one bucket, sorted by End.
func (j *judge) tooMuch(answers []Answer) {
	allowed := decided(answers)
	var most, worst window
	unexplained := 0
	for w := range windows(allowed) {
		if w.beyond > most.beyond {
			most = w
		}
		if w.beyond > unexplained {
			if n := w.beyond - j.explained(allowed, w); n > unexplained {
				worst, unexplained = w, n
			}
		}
	}
	if most.beyond > 0 {
		j.charge(allowed, most)
	}
	if unexplained > 0 {
		j.wrong(worst.to, "", "%s (%s) allowed %d in %v: %d too many, of which faults explain %d", answers[0].Key, answers[0].Limit.Name,
			worst.allowed, (worst.to - worst.from).Round(time.Millisecond), worst.beyond, worst.beyond-unexplained)
		j.wrongs[len(j.wrongs)-1].Key = answers[0].Key
	}
}

// explained returns how many tokens a bucket may have given beyond its limit in a window, because of all
// faults.
func (j *judge) explained(allowed []Answer, w window) (n int) {
	for _, f := range j.faults {
		n += f.explains(allowed, w)
	}
	return n
}

// charge adds the tokens that a bucket gave beyond its limit to the toll of the fault that explains most of
// them.
func (j *judge) charge(allowed []Answer, w window) {
	to, explains := len(j.faults), 0
	for i, f := range j.faults {
		if n := f.explains(allowed, w); n > explains {
			to, explains = i, n
		}
	}
	j.tolls[to].Beyond += w.beyond
}

// explains returns how many tokens a bucket may have given beyond its limit in a window, because of this
// fault.
func (f Fault) explains(allowed []Answer, w window) (n int) {
	if f.Begin > w.to || f.healed() < w.from {
		return 0
	}
	limit, r := allowed[0].Limit, f.rule()
	if r.empties {
		n += limit.Burst
	}
	if r.forgets {
		for _, a := range allowed {
			if slices.Contains(f.Nodes, a.Decided) && a.meets(f.Begin-crashWindow-f.Lag, f.End) {
				n += a.Cost
			}
		}
	}
	if len(f.Minority) > 0 {
		n += f.unknownToMajority(allowed)
	} else if f.Sides > 1 { // each side has a bucket of its own
		lasted := min(w.to, f.healed()) - max(w.from, f.Begin)
		n += (f.Sides - 1) * (limit.Burst + int(math.Ceil(limit.Rate*lasted.Seconds())))
	}
	return n
}

// tooLittle looks for a check that was denied although an exact bucket would have allowed it.
func (j *judge) tooLittle(answers []Answer) {
	answers = slices.Clone(answers)
	for i := range answers {
		answers[i].End = j.latest(answers[i])
	}
	slices.SortFunc(answers, func(a, b Answer) int { return cmp.Compare(a.End, b.End) })
	for _, a := range answers {
		if a.Err == nil && !a.Allowed && !a.Degraded && j.spare(answers, a) >= 0 {
			j.wrong(a.End, a.Asked, "%s (%s) denied with tokens left, by %s", a.Key, a.Limit.Name, a.Decided)
			j.wrongs[len(j.wrongs)-1].Key = a.Key
			return
		}
	}
}

// latest returns when a check may have taken its tokens at the latest. A check that was not answered in time
// may go on waiting on a connection between nodes, and be decided once the fault is over.
func (j *judge) latest(a Answer) time.Duration {
	end := a.End
	for _, f := range j.faults {
		if (a.Err != nil || a.Degraded) && !f.rule().planned && a.meets(f.Begin, f.healed()) {
			end = max(end, f.healed()+onItsWay)
		}
	}
	return end
}

// spare returns how many tokens a bucket had left, at the least, beyond the cost of a check that it denied. Below 0, the
// denial was right. The answers are those about this bucket, sorted by End.
//
// It looks for the window up to the denial in which the tokens that may have
// been taken leave least in the bucket.
func (j *judge) spare(answers []Answer, denied Answer) float64 {
	limit, taken := denied.Limit, 0
	full := float64(limit.Burst - denied.Cost)
	least := full
	for _, a := range slices.Backward(answers) {
		if a.Start > denied.End {
			continue
		}
		taken += j.taken(a)
		from := min(a.End, denied.Start)
		back := limit.Rate * (denied.Start - from).Seconds()
		for _, f := range j.faults {
			if f.Begin <= denied.End && f.healed() >= from {
				back -= math.Ceil(limit.Rate * moving.Seconds())
			}
		}
		if least = min(least, full+max(0, back)-float64(taken)); least < 0 {
			break
		}
	}
	return least
}

// taken returns how many tokens a check may have taken: none if it has reached no node, and twice its cost if
// the stream between the nodes may have broken, since the check is then sent again. The Go client may do the same.
func (j *judge) taken(a Answer) (n int) {
	if a.refused() {
		return 0
	}
	if a.Err != nil || a.Allowed || a.Degraded {
		n += a.Cost
	}
	if j.torn(a) {
		n += a.Cost
		if a.Asked == viaGo { // it has asked another node as well
			n += a.Cost
		}
	}
	return n
}

// torn reports whether a fault may have broken or held up the stream that a check was on.
func (j *judge) torn(a Answer) bool {
	return j.any(func(f Fault) bool {
		r := f.rule()
		return !r.planned && (a.meets(f.Begin, f.Begin+r.dark) || a.meets(f.lifting(), f.healed()) || r.lasting && a.meets(f.Begin, f.End))
	})
}
