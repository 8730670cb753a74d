package replication

import (
	"log/slog"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// firstClaim is the Epoch.Counter of a partition's first owner. A takeover with a higher counter is a failover.
const firstClaim = 2

// An ownershipLog counts the partitions that this node gains and loses, for the metrics and the log. They move by the
// thousand, so it logs one summary for each burst. The keeper's lock guards it.
type ownershipLog struct {
	logger  *slog.Logger
	metrics *metrics
	buckets *bucket.Store
	now     func() time.Duration // monotonic time since the keeper was created

	unlogged   ownershipChanges
	lastChange time.Duration // when the last of the unlogged changes happened
}

// ownershipChanges counts partitions by the way in which they have changed their owner.
type ownershipChanges struct {
	claimed    int // claimed by this node, for the first time or after a failure
	failedOver int // the part of claimed that followed a failure of the previous owner
	received   int // handed over to this node
	given      int // handed over to another node
	yielded    int // given up to an owner with a newer epoch
}

// record counts a change of a partition's role, if it has made this node the owner or ended its ownership.
func (l *ownershipLog) record(e ownership.SetRole) {
	switch e.Cause {
	case ownership.Claimed:
		l.unlogged.claimed++
		l.metrics.claims.Inc()
		if e.Epoch.Counter > firstClaim {
			l.unlogged.failedOver++
			l.metrics.failovers.Inc()
		}
	case ownership.Received:
		l.unlogged.received++
		l.metrics.moved.in.Add(float64(l.buckets.Len(e.Partition)))
	case ownership.Given:
		l.unlogged.given++
		l.metrics.moved.out.Add(float64(l.buckets.Len(e.Partition)))
	case ownership.Yielded:
		l.unlogged.yielded++
	default:
		return
	}
	l.lastChange = l.now()
}

// flushIfQuiet logs how many partitions have changed their owner, once no further one has for five ticks.
func (l *ownershipLog) flushIfQuiet() {
	c := l.unlogged
	if c == (ownershipChanges{}) || l.now()-l.lastChange < 5*tickEvery {
		return
	}
	l.unlogged = ownershipChanges{}
	for _, line := range []struct {
		message string
		count   int
	}{
		{"partitions claimed for the first time", c.claimed - c.failedOver},
		{"partitions taken over from a node that is gone", c.failedOver},
		{"partitions received from other nodes", c.received},
		{"partitions handed over to other nodes", c.given},
		{"partitions given up to another owner", c.yielded},
	} {
		if line.count > 0 {
			l.logger.Info(line.message, "partitions", line.count)
		}
	}
}
