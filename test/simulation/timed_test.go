package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// A timedLimit has a window, reservations or a lockout. Its usage expires, so the digits of the ledger cannot audit it.
type timedLimit struct {
	name   string
	policy string
	// Edits choose among the variants. Their bursts differ, so a decision shows which one was in force.
	variants []string
	mix      []string // of requests: see newRequest
}

var timedLimits = []*timedLimit{
	{"recent", "deny", []string{"window: 3/3s"}, []string{"take", "take", "large", "dry", "joint"}},
	{"hourly", "local", []string{"window: 40/1h", "window: 12/2h"}, []string{"take", "take", "take", "charge", "dry"}},
	{"paced", "deny", []string{
		"rate: 1/s, burst: 1, max_wait: 4s", "rate: 2/s, burst: 2, max_wait: 4s", "rate: 30/m, burst: 3, max_wait: 2s",
	}, []string{"wait", "wait", "wait", "wait", "large", "dry"}},
	{"queue", "allow", []string{"rate: 6/h, burst: 1, max_wait: 24h"}, []string{"wait", "wait", "dry"}},
	{"login", "deny", []string{"window: 2/2s, lockout: 3s"}, []string{"take", "take", "large", "dry", "dry", "joint", "reset"}},
	{"ban", "deny", []string{"window: 1/1s, lockout: 1h", "window: 2/1s, lockout: 2h", "window: 3/1s, lockout: 30m"},
		[]string{"take", "take", "large", "large", "dry", "dry", "reset"}},
	{"throttle", "deny", []string{"rate: 1/s, burst: 2, max_wait: 1s, lockout: 3s"}, []string{"wait", "wait", "large", "large", "dry", "dry", "reset"}},
	{"tries", "deny", []string{"quota: 3/month, lockout: 4s"}, []string{"take", "take", "large", "dry", "unlock", "reset"}},
}

func (l *timedLimit) fields(variant int) string {
	return l.variants[variant] + ", on_failure: " + l.policy
}

// timedFile returns the lines of the limits file for timedLimits.
func timedFile() string {
	var b strings.Builder
	for _, l := range timedLimits {
		fmt.Fprintf(&b, "\n  - {name: %s, %s}", l.name, l.fields(0))
	}
	return b.String()
}

// A timedKey has all that was asked and decided for one key of a timedLimit.
type timedKey struct {
	*timedLimit
	key       string
	partition int
	site      *site // nil unless its limit belongs to a family
	requests  []*request
	facts     []*fact   // in the order of their decisions
	holds     []*ruling // takes that wait for the verdict of their check
	deferred  bool      // a denial has waited for them
}

// A timeline is the state of the audits of timedLimits. Apart from its queue, only the goroutine of the test uses it.
type timeline struct {
	rand      *rand.Rand  // its own, so that these calls do not change the faults of a seed
	layers    *rand.Rand  // the same for bans and grants
	colocated *rand.Rand  // and for the calls of sites
	keys      []*timedKey // first one for each partition, then those of the sites
	sites     []*site
	released  map[bucket.LeaseID]bool // a store has got the release of these slots
	requests  []*request
	editing   bool
	conditions

	mu    sync.Mutex // guards queue; held during a decision, so that the queue has their order
	queue []func()   // each enters a decision or a response
}

func newTimeline(seed uint64) *timeline {
	l := &timeline{rand: rand.New(rand.NewPCG(seed, 1)), layers: rand.New(rand.NewPCG(seed, 2)), editing: seed%2 == 1}
	for _, k := range timedKeys() {
		l.keys = append(l.keys, &k)
	}
	l.colocated, l.released = rand.New(rand.NewPCG(seed, 3)), map[bucket.LeaseID]bool{}
	l.addSites()
	return l
}

// keyOf returns the timedKey of a take, or nil. Any goroutine may call it.
func (l *timeline) keyOf(t *bucket.Take) *timedKey {
	for _, k := range l.keys {
		if k.partition == t.Partition && k.name == t.Name && k.key == t.Key {
			return k
		}
	}
	return nil
}

// timedKeys has one key in each partition.
var timedKeys = sync.OnceValue(func() (all []timedKey) {
	for i := 0; len(all) < partitions; i++ {
		limit := timedLimits[len(all)%len(timedLimits)]
		if key := fmt.Sprint(limit.name, "-", i); ring.Partition(limit.name, key) == len(all) {
			all = append(all, timedKey{timedLimit: limit, key: key, partition: len(all)})
		}
	}
	return all
})

// editTimed gives a limit another variant. One node hears of it first.
func (c *cluster) editTimed(at *process, l *timedLimit) {
	fields := l.fields(c.timed.rand.IntN(len(l.variants)))
	c.logf("%s: %s has %s", at.id, l.name, fields)
	c.must(c.registry.PutLimit("", l.name, []byte("{"+fields+"}")))
	c.publish(at, c.edits[len(c.edits)-1].prices)
}

// newest returns the latest edit of a key's limit.
func (c *cluster) newest(k *timedKey) *limits.Rule {
	return c.edits[len(c.edits)-1].set.Resolve(k.name, k.key)
}

// inForce returns the variant of a key's limit that has this burst.
func (c *cluster) inForce(k *timedKey, burst int64) bucket.Limit {
	for _, edit := range slices.Backward(c.edits) {
		if l := edit.set.Resolve(k.name, k.key).Limit; l.Burst() == burst {
			return l
		}
	}
	c.failf("%s has never had a burst of %d", k.name, burst)
	return bucket.Limit{}
}

// perToken returns the time in which a rate refills one token. For other kinds it is 1, so that all usage is a duration.
func perToken(l bucket.Limit) time.Duration {
	if !isRate(l) {
		return 1
	}
	tokens, per := l.Rate()
	return per / time.Duration(tokens)
}

func isRate(l bucket.Limit) bool { return l.Kind() == "" }
