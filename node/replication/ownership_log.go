package replication

import (
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// news counts the partitions that have changed hands since the last report.
type news struct {
	claimed, failedOver, received, given, yielded int
	last                                          time.Duration // when that happened last
}

func (k *Keeper) note(e ownership.SetRole) {
	n := &k.news
	switch e.Cause {
	case ownership.Claimed:
		n.claimed++
		k.metrics.claims.Inc()
		if e.Epoch.Counter > firstClaim {
			n.failedOver++
			k.metrics.failovers.Inc()
		}
	case ownership.Received:
		n.received++
		k.metrics.moved.in.Add(float64(k.buckets.Len(e.Partition)))
	case ownership.Given:
		n.given++
		k.metrics.moved.out.Add(float64(k.buckets.Len(e.Partition)))
	case ownership.Yielded:
		n.yielded++
	default:
		return
	}
	n.last = k.now()
}

// firstClaim is the counter of the first claim of a partition, which no node has held before.
const firstClaim = 2

// report logs how many partitions have changed hands, once no more of them do.
func (k *Keeper) report() {
	n := k.news
	if n == (news{}) || k.now()-n.last < 5*tickEvery {
		return
	}
	k.news = news{}
	for _, of := range []struct {
		event string
		count int
	}{
		{"partitions claimed for the first time", n.claimed - n.failedOver},
		{"partitions taken over from a node that is gone", n.failedOver},
		{"partitions received from other nodes", n.received},
		{"partitions handed over to other nodes", n.given},
		{"partitions given up to another holder", n.yielded},
	} {
		if of.count > 0 {
			k.config.Logger.Info(of.event, "partitions", of.count)
		}
	}
}
