// Package thresholds decides which thresholds of a quota are due for an event.
//
// Events are level-triggered: they depend on a key's total usage, not on the check that crosses a threshold. So the
// only state is the threshold that was reported last. That is a Mark, which the bucket keeps as a number. It costs no
// memory for most keys, since equal marks are shared, and it moves with the bucket to replicas and to disk. A mark in
// each node's feed instead would repeat every event after a deploy, or for each node in Redis mode.
package thresholds

import "math/bits"

// A Level is the state of a key after an operation. Amounts are tokens.
type Level struct {
	Before, Used int64 // usage before and after the operation
	Quota        int64
	Denied       bool // the operation was denied for lack of quota, which counts as reaching 100 %
}

// A Mark records the last usage threshold that was reported for a key in a period. The zero Mark says that none was.
type Mark struct {
	percent int   // the highest threshold
	quota   int64 // the key's quota at that time, capped at mostQuota
	denied  bool  // a denial has reached the threshold, not the usage, so smaller checks that are allowed must not lower it
}

// A Mark is stored as quota, denied and percent, from the high bits to the low ones.
const (
	deniedBit  = 1 << 9
	quotaShift = 10
	mostQuota  = 1<<(62-quotaShift) - 1
)

// MarkOf is the reverse of Mark.Value.
func MarkOf(value int64) Mark {
	return Mark{percent: int(value % deniedBit), quota: value >> quotaShift, denied: value&deniedBit != 0}
}

// Value returns the mark as a number that is not negative.
func (m Mark) Value() int64 {
	value := m.quota<<quotaShift | int64(m.percent)
	if m.denied {
		value |= deniedBit
	}
	return value
}

// Next returns the thresholds to report for the usage l, and the mark to store. all has the thresholds in percent, ascending. The
// mark falls with the usage, so that a key can reach a threshold again after a refund, a reset, a grant or an upgrade.
func (m Mark) Next(all []int, l Level) (due []int, next Mark) {
	quota, reported := min(l.Quota, mostQuota), m.percent
	raised := quota > m.quota
	wasReset := m.denied && l.Before == 0                             // a reset clears the usage, but may not have updated the mark
	if wasReset || raised && !Reaches(l.Before, l.Quota, m.percent) { // thresholds above the usage before this operation can fire again
		reported = min(reported, highest(all, l.Before, l.Quota))
	}
	next = Mark{percent: highest(all, l.Used, l.Quota), quota: quota}
	stillDenied := m.denied && !raised && !wasReset
	if full := highest(all, 1, 1); (l.Denied || stillDenied) && full > next.percent {
		next.percent, next.denied = full, true
	}
	due = between(all, reported, next.percent)
	// Test m.percent itself, which may be missing from all: during the rollout of a limits file, other nodes have other thresholds.
	holds := stillDenied || Reaches(l.Used, l.Quota, m.percent)
	switch {
	case len(due) == 0 && holds:
		return nil, m
	case next.percent == 0:
		return nil, Mark{}
	}
	return due, next
}

// Crossed returns the thresholds between the usage before and after one operation. It serves buckets that keep no record
// of what was reported.
func Crossed(all []int, l Level) []int {
	return between(all, highest(all, l.Before, l.Quota), highest(all, l.Used, l.Quota))
}

// between returns the thresholds above one percentage, and up to another.
func between(all []int, above, upTo int) []int {
	for len(all) > 0 && all[0] <= above {
		all = all[1:]
	}
	for len(all) > 0 && all[len(all)-1] > upTo {
		all = all[:len(all)-1]
	}
	return all
}

// highest returns the highest threshold that a usage reaches, or 0.
func highest(all []int, used, quota int64) (percent int) {
	for _, p := range all {
		if !Reaches(used, quota, p) {
			break
		}
		percent = p
	}
	return percent
}

// Reaches reports whether a usage is at least a percentage of a quota.
func Reaches(used, quota int64, percent int) bool {
	usedHigh, usedLow := bits.Mul64(uint64(max(used, 0)), 100)
	markHigh, markLow := bits.Mul64(uint64(quota), uint64(percent))
	return usedHigh > markHigh || usedHigh == markHigh && usedLow >= markLow
}
