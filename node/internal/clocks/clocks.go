// Package clocks decides what time it is in a cluster. Periods, locks and the expiry of billed usage follow the wall clock, which
// one machine may have wrong, so every message between nodes carries the time of its sender.
//
// If most machines agree, their median counts. Otherwise, as between two nodes or at the first message of a join, a median would
// be a guess. The time with the highest [Trust] wins then, so a newcomer cannot move the time of a running cluster.
package clocks

import (
	"slices"
	"time"
)

// Tolerance is how far apart two clocks may be and still agree.
const Tolerance = 10 * time.Second

// Agree reports whether two clock readings differ by at most Tolerance.
func Agree(a, b time.Duration) bool { return (a - b).Abs() <= Tolerance }

// Trust ranks how reliable a node's time is. It is sent to other nodes, so its values must not change.
type Trust uint8

// The ranks.
const (
	Unproven  Trust = iota // only one system clock shows this time; also the value for releases that send no rank
	InUse                  // usage has been counted with this clock
	Confirmed              // most machines of a cluster have agreed on it
	Refuted                // the time is before a timestamp on the node's disk; this ranks lowest
)

func (t Trust) rank() int {
	if t == Refuted {
		return -1
	}
	return int(t)
}

// IsProven reports whether a time has more in its favour than the clock of one machine.
func (t Trust) IsProven() bool { return t == InUse || t == Confirmed }

// A Reading has the clocks of one node, each as an offset from this process's monotonic clock. So readings that were
// taken at different moments can be compared.
type Reading struct {
	Machine   time.Duration
	Corrected time.Duration // the time that the node uses for its decisions
	Trust     Trust
}

// Choose returns the time that a node should use, and its rank. nodes is the size of the cluster, of which peers may be a part.
func Choose(own Reading, peers []Reading, nodes int) (time.Duration, Trust) {
	if median, ok := majority(append([]Reading{own}, peers...), nodes); ok {
		return median, Confirmed
	}
	best := own
	for _, p := range peers {
		if p.outranks(best) {
			best = p
		}
	}
	return best.Corrected, best.Trust
}

// majority returns the median of the nodes' system clocks, if most nodes agree with it.
func majority(all []Reading, nodes int) (median time.Duration, ok bool) {
	machines := make([]time.Duration, len(all))
	for i, r := range all {
		machines[i] = r.Machine
	}
	slices.Sort(machines)
	median = machines[(len(machines)-1)/2]
	agreeing := slices.DeleteFunc(machines, func(t time.Duration) bool { return !Agree(t, median) })
	return median, len(agreeing) > max(len(all), nodes, 2)/2
}

// outranks compares by Trust, and then prefers the earlier time, so that a period ends late instead of twice. Differences within
// Tolerance do not count: network delay makes every peer seem behind, so the nodes would drift backwards together.
func (r Reading) outranks(other Reading) bool {
	if r.Trust != other.Trust {
		return r.Trust.rank() > other.Trust.rank()
	}
	return r.Corrected < other.Corrected-Tolerance
}

// Outvoted reports whether a node sets its time back to one that a peer already uses, which means that its own clock
// was ahead. If all clocks were set back together, the first node to follow finds no such peer.
func Outvoted(from, to time.Duration, peers []Reading) bool {
	return to < from-Tolerance && slices.ContainsFunc(peers, func(p Reading) bool { return Agree(p.Corrected, to) })
}
