package checkup

import (
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/report"
)

const (
	clockTolerance = 10 * time.Second // the allowed offset of a node's clock; the same as between nodes and in the alert TokenringClockWrong
	// operatorTolerance is the allowed offset from the clock of tokenring doctor. It includes the latency of the request.
	operatorTolerance = 30 * time.Second
	synchronize       = "Synchronize the clocks of both sides, for example with NTP: either can be the wrong one."
)

// OfClock reports a node whose clock is too far from the time that quotas use. ahead is the offset, negative if the node is behind.
func OfClock(node string, ahead time.Duration, redis bool) (found Findings) {
	reference := "the cluster's time"
	if redis {
		reference = "the clock of Redis"
	}
	if ahead.Abs() > clockTolerance {
		found.add(Clock, Fault, synchronize, "The clock of %s is %s %s, which quotas use.", node, describeOffset(ahead), reference)
	}
	return found
}

// OfOperatorClock reports a node whose clock is too far from that of the machine that runs tokenring doctor. A single node has no
// other reference. If the node is also compared with peers or Redis (see OfClock), the finding is only a hint.
func OfOperatorClock(node string, ahead time.Duration, compared bool) (found Findings) {
	level := Fault
	if compared {
		level = Hint
	}
	if ahead.Abs() > operatorTolerance {
		found.add(Clock, level, synchronize, "The clock of %s is %s the machine that runs this command.", node, describeOffset(ahead))
	}
	return found
}

func describeOffset(ahead time.Duration) string {
	if ahead < 0 {
		return ahead.Abs().Round(time.Second).String() + " behind"
	}
	return ahead.Round(time.Second).String() + " ahead of"
}

// OfEvictingRedis warns that a Redis server evicts keys when it is full. subject names the server at the start of the message.
func OfEvictingRedis(subject string) (found Findings) {
	found.add(Redis, Fault, "Set maxmemory-policy to noeviction, and watch its memory.",
		"%s evicts keys when it is full, and an evicted bucket loses its usage.", subject)
	return found
}

// OfHeadroom reports bucket stores that are nearly full, or would be after a failover. flag names the bound to raise.
func OfHeadroom(nodes string, load, failoverLoad float64, flag string) (found Findings) {
	switch raise := "Raise " + flag + " or add nodes."; {
	case !report.LacksHeadroom(load, failoverLoad):
	case failoverLoad > 0:
		found.add(Capacity, Fault, raise, "No headroom: the cluster could not lose a node without evicting usage. "+
			"Up to %s of the capacity is used on %s, and a failover would need %s.", Percent(load), nodes, Percent(failoverLoad))
	default:
		found.add(Capacity, Fault, raise, "No headroom: %s of the capacity is used on %s. At 100%%, new keys evict usage.", Percent(load), nodes)
	}
	return found
}

// OfEvictedReplicas reports replicas that have lost buckets to eviction.
func OfEvictedReplicas(nodes string, replicas int) (found Findings) {
	if replicas > 0 {
		found.add(Capacity, Fault, "Raise --max-memory, or add nodes.", "%d replicas on %s have lost buckets to eviction, so a failover would lose usage.", replicas, nodes)
	}
	return found
}

// onCapacity warns of nodes that are close to evicting buckets with usage, or that have already evicted buckets from
// their replicas.
func (found *Findings) onCapacity(all []Report) {
	var full, evicting []string
	load := 0.0
	failoverLoad := 0.0
	incomplete := 0
	for _, t := range all {
		if report.LacksHeadroom(t.Load, t.FailoverLoad) {
			full = append(full, t.Node)
			load = max(load, t.Load)
			failoverLoad = max(failoverLoad, t.FailoverLoad)
		}
		if t.Incomplete > 0 {
			evicting = append(evicting, t.Node)
			incomplete += t.Incomplete
		}
	}
	found.addAll(OfHeadroom(strings.Join(full, ", "), load, failoverLoad, "--max-keys or --max-memory, as the log suggests,"))
	found.addAll(OfEvictedReplicas(strings.Join(evicting, ", "), incomplete))
}

// onReplication reports incomplete replication, and high replication lag.
func (found *Findings) onReplication(all []Report) {
	owned := 0
	replicated := 0
	lag := 0.0
	replicating := 0        // nodes known to have replication on; older releases do not report if it is off
	for _, t := range all { // replicas that have lost buckets to eviction count as complete here: onCapacity reports them
		if t.BelowMinNodes {
			// This node reaches too few members to decide checks. It reports its partitions as replicated but not as owned, which
			// would skew the ratio.
			continue
		}
		owned += t.Partitions
		replicated += t.Copied + t.Incomplete
		lag = max(lag, t.Lag)
		// The TLS field is nil only in reports of older releases.
		if t.TLS != nil && !t.NoReplicas {
			replicating++
		}
	}
	expectsReplicas := replicated > 0 || replicating > 1 // there are none with a single node, or with --replicas 0
	if replicated < owned && expectsReplicas {
		found.add(Replication, Hint, "Wait for it to finish before you stop another node.",
			"Replication is %d%% complete. If a node failed now, buckets without a replica would lose their usage.", 100*replicated/owned)
	}
	if lag > maxLagSeconds {
		found.add(Replication, Hint, "Do not stop a node until it recovers. If it persists, add nodes.",
			"Replication lag is up to %.0f seconds. If a node failed now, the usage of that time would be lost.", lag)
	}
}
