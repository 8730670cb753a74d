package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func locked(left time.Duration, d bucket.Decision) bucket.Decision {
	d.LockedFor = left
	return d
}

// lockedOut is the denial of a key whose lock ends after its bucket of 2 is full.
func lockedOut(left time.Duration) bucket.Decision { return locked(left, no(2, 0, left, left)) }

// forEachKind returns a case for each kind that can have a lockout. The limit has 2 tokens, which are back a minute after they
// were taken at Start.
func forEachKind(name string, lockout time.Duration, steps func(l Step) []Step) (all []Case) {
	for _, k := range []struct {
		name string
		Step
	}{
		{"rate", Step{Rule: Rule{2, minute, 2}}},
		{"quota", Step{Kind: "quota 1m0s", Rule: burst(2)}},
		{"quota with billing", Step{Kind: "quota 1m0s", Rule: burst(2), Billing: bucket.Billing{Keep: minute}}},
		{"window", Step{Kind: minuteWindow, Rule: burst(2)}},
	} {
		k.Options.Lockout, k.Version = lockout, 2
		all = append(all, Case{k.name + ": " + name, under(k.Step, steps(k.Step)...)})
	}
	return all
}

// edited returns a step with another version of a limit, which has another lockout.
func edited(l Step, version uint64, lockout time.Duration, s Step) Step {
	l.Version, l.Options.Lockout = version, lockout
	return under(l, s)[0]
}

func lockouts() []Case {
	const hour = time.Hour
	all := forEachKind("the first denial locks, and the lock outlives the usage", hour, func(Step) []Step {
		return []Step{
			{Cost: 2, Want: yes(2, 0, minute)},
			{Cost: 1, Want: lockedOut(hour)},
			{Cost: 1, After: 30 * minute, Want: lockedOut(30 * minute)},
			{Want: locked(30*minute, yes(2, 0, 30*minute))},
			{Cost: 3, Want: locked(30*minute, no(2, 0, never, 30*minute))},
			{Cost: 1, After: 29 * minute, Want: lockedOut(minute)},
			{Cost: 2, After: minute - us, Want: lockedOut(us)},
			{Cost: 2, After: us, Want: yes(2, 0, minute)},
		}
	})
	all = append(all, forEachKind("a lock that an edit has shortened does not grow again", hour, func(l Step) []Step {
		return []Step{
			{Cost: 2, Want: yes(2, 0, minute)},
			{Cost: 1, Want: lockedOut(hour)},
			edited(l, 3, 20*minute, Step{Cost: 1, After: 10 * minute, Want: lockedOut(10 * minute)}),
			edited(l, 4, hour, Step{Cost: 1, Want: lockedOut(10 * minute)}),
			edited(l, 5, 0, Step{Cost: 1, Want: yes(2, 1, fullAfter(l, 1))}),
			edited(l, 6, hour, Step{Cost: 1, Want: yes(2, 0, minute)}),
		}
	})...)
	all = append(all, forEachKind("a refund does not unlock, a charge counts, and a reset unlocks", 10*sec, func(l Step) []Step {
		return []Step{
			{Cost: 2, Want: yes(2, 0, minute)},
			{Cost: 2, Want: locked(10*sec, no(2, 0, minute, minute))},
			{Cost: -1, Charge: true, Want: locked(10*sec, yes(2, 0, fullAfter(l, 1)))},
			{Cost: 1, Charge: true, Want: locked(10*sec, no(2, 0, 10*sec, minute))},
			{Cost: bucket.Reset, After: 9 * sec, Want: yes(2, 2, unused(l, 51*sec))},
			{Cost: 2, After: 51 * sec, Want: yes(2, 0, minute)},
		}
	})...)
	all = append(all, forEachKind("peeks, dry runs, charges and costs above the burst do not lock", hour, func(l Step) []Step {
		return []Step{
			{Cost: 2, Want: yes(2, 0, minute)},
			{Want: yes(2, 0, minute)},
			{Dry: 1, Want: no(2, 0, hour, minute)},
			{Cost: 3, Want: no(2, 0, never, minute)},
			{Cost: 2, Charge: true, After: minute, Want: yes(2, 0, minute)},
			{Cost: 1, Charge: true, Want: no(2, 0, minute, fullAfter(l, 3))},
			{Cost: 2, After: 2 * minute, Want: yes(2, 0, minute)},
		}
	})...)
	return append(all, Case{"a reservation does not lock, but a wait that is too long does", under(
		Step{Rule: perSecond(1, 1), Options: bucket.Options{MaxWait: 5 * sec, Lockout: sec}},
		Step{Cost: 1, Want: yes(1, 0, sec)},
		Step{Cost: 1, MaxWait: sec, Want: after(sec, 2*sec)},
		Step{Cost: 1, MaxWait: sec, Want: locked(sec, no(1, 0, 2*sec, 2*sec))},
		Step{Cost: 1, MaxWait: day, Want: locked(sec, no(1, 0, 2*sec, 2*sec))},
		Step{Cost: 1, MaxWait: day, After: sec, Want: after(sec, 2*sec)},
	)})
}

// fullAfter returns when a bucket of forEachKind is full again after tokens were taken at the beginning of a minute.
func fullAfter(l Step, tokens time.Duration) time.Duration {
	if l.Kind == "" {
		return tokens * 30 * sec
	}
	return minute
}

// unused returns the ResetAfter of a full bucket, which only a quota has.
func unused(l Step, periodEnds time.Duration) time.Duration {
	if l.Kind == "" || l.Kind == minuteWindow {
		return 0
	}
	return periodEnds
}

func lockoutEdits() []Case {
	const hour = time.Hour
	lock := func(then ...Step) []Step {
		return append([]Step{{Cost: 2, Want: yes(2, 0, minute)}, {Cost: 1, Want: lockedOut(hour)}}, then...)
	}
	all := forEachKind("an edit shortens or removes a lock, but does not prolong it", hour, func(l Step) []Step {
		return lock(
			edited(l, 3, day, Step{Cost: 1, After: 10 * minute, Want: lockedOut(50 * minute)}),
			edited(l, 4, 15*minute, Step{Cost: 1, Want: lockedOut(5 * minute)}),
			edited(l, 5, 0, Step{Cost: 2, Want: yes(2, 0, minute)}),
		)
	})
	return append(all, forEachKind("a node that has missed the edit obeys the lock", hour, func(l Step) []Step {
		return lock(
			edited(l, 1, 0, Step{Cost: 1, Want: lockedOut(hour)}),
			Step{Cost: -2, Want: locked(hour, yes(2, 0, hour))},
			edited(l, 1, 0, Step{Cost: 1, Want: lockedOut(hour)}),
			edited(l, 1, 0, Step{Cost: 1, After: 10 * minute, Want: lockedOut(50 * minute)}),
			edited(l, 1, 0, Step{Cost: 1, Want: lockedOut(50 * minute)}),
		)
	})...)
}
