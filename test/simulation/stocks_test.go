package simulation

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/ring"
)

// stockSize is the burst of each stockLimit. None of them refills a token during a run.
const stockSize = 60

// pauseCost stands for a pause among the costs of a stockKind.
const pauseCost = math.MinInt64

// A stockKind is a kind of limit, with the costs that change the verdict of its keys.
type stockKind struct {
	name, fields string
	exhaust      []int64
	restore      []int64 // any one of them
}

var stockKinds = []stockKind{
	{"rate", "rate: 1/h, burst: 60", []int64{stockSize}, []int64{-stockSize, bucket.Reset}},
	{"quota", "quota: 60/month", []int64{stockSize}, []int64{-stockSize, bucket.Reset}},
	{"window", "window: 60/1h", []int64{stockSize}, []int64{bucket.Reset}},
	// A locked key has all of its tokens but one, so only the lock denies it.
	{"locked-window", "window: 60/1h, lockout: 1h", []int64{1, stockSize}, []int64{bucket.Unlock}},
	{"locked-quota", "quota: 60/month, lockout: 1h", []int64{1, stockSize}, []int64{bucket.Unlock, bucket.Reset}},
	{"paused-rate", "rate: 1/h, burst: 60, max_pause: 1h", []int64{pauseCost}, []int64{bucket.Unlock, bucket.Reset}},
	{"paused-quota", "quota: 60/month, max_pause: 1h", []int64{1, pauseCost}, []int64{bucket.Unlock}},
}

// A stockLimit is a stockKind with a failure policy.
type stockLimit struct {
	*stockKind
	policy string
}

func (l stockLimit) String() string { return l.name + "-" + l.policy }

// companion names a limit that is colocated with this one, and denies nothing.
func (l stockLimit) companion() string { return "beside-" + l.String() }

// A purpose says what the test does with a key.
type purpose string

const (
	exhaustedBefore purpose = "exhausted before the fault"
	exhaustedDuring purpose = "exhausted during the fault"
	restoredBefore  purpose = "restored before the fault"
	restoredDuring  purpose = "restored during the fault"
	neverExhausted  purpose = "never exhausted"
	lastToken       purpose = "down to its last token"
)

// purposes has an entry for each key that a limit with this policy has in a partition. The policy local may deny a key
// with tokens, so it has none of those.
var purposes = map[string][]purpose{
	"allow": {exhaustedBefore, exhaustedBefore, exhaustedDuring, restoredBefore, restoredDuring, neverExhausted, lastToken},
	"local": {exhaustedBefore, exhaustedBefore, exhaustedDuring},
}

// A verdict is what the checks of a key must get.
type verdict string

const (
	mustDeny  verdict = "must be denied"
	mustAllow verdict = "must be allowed"
	toChange  verdict = "waits for its change" // no check goes to it meanwhile
	unsure    verdict = "may get either"       // nor to this one
)

// A stock is a key whose tokens the test knows.
type stock struct {
	limit     stockLimit
	key       string
	partition int
	purpose   purpose

	verdict verdict
	askedAt map[*process]time.Time // by the node that was called
	asks    map[*process]int
}

func (s *stock) String() string { return fmt.Sprintf("%s/%s (%s)", s.limit, s.key, s.purpose) }

func (s *stock) check(cost int64) node.Check {
	if cost == pauseCost {
		return node.Check{Limit: s.limit.String(), Key: s.key, Pause: time.Hour}
	}
	return node.Check{Limit: s.limit.String(), Key: s.key, Cost: cost}
}

func (s *stock) checks(costs ...int64) (all []node.Check) {
	for _, cost := range costs {
		all = append(all, s.check(cost))
	}
	return all
}

func stockLimits() (all []stockLimit) {
	for i := range stockKinds {
		all = append(all, stockLimit{&stockKinds[i], "allow"}, stockLimit{&stockKinds[i], "local"})
	}
	return all
}

var stockKeys = sync.OnceValue(func() (all []stock) {
	for _, l := range stockLimits() {
		for i, p := range purposes[l.policy] {
			for partition, key := range keyPerPartition(l.String(), fmt.Sprint(i, "-")) {
				all = append(all, stock{limit: l, key: key, partition: partition, purpose: p})
			}
		}
	}
	return all
})

// keyPerPartition returns a key with this prefix for each partition.
func keyPerPartition(limit, prefix string) (keys [partitions]string) {
	for i, missing := 0, partitions; missing > 0; i++ {
		key := prefix + strconv.Itoa(i)
		if p := ring.Partition(limit, key); p < partitions && keys[p] == "" {
			keys[p] = key
			missing--
		}
	}
	return keys
}

// addLimit gives all nodes another limit at once.
func (c *cluster) addLimit(name, fields string) {
	c.must(c.registry.PutLimit("", name, []byte("{"+fields+"}")))
	c.publish(c.running()[0], c.edits[len(c.edits)-1].prices)
	for _, p := range c.running() {
		c.setLimits(p, len(c.edits)-1)
	}
}

// prepareStocks brings all keys into the state that their purpose has before the fault.
func (c *cluster) prepareStocks() (all []*stock) {
	for _, l := range stockLimits() {
		c.addLimit(l.String(), l.fields+", on_failure: "+l.policy)
		c.addLimit(l.companion(), "rate: 1000/s, on_failure: allow, colocate_with: "+l.String())
	}
	var checks []node.Check
	for _, s := range stockKeys() {
		s.askedAt, s.asks = map[*process]time.Time{}, map[*process]int{}
		checks = append(checks, s.prepare(c.rand)...)
		all = append(all, &s)
	}
	for i, a := range pick(c.rand, c.running()).check(checks...) {
		if a.Degraded || a.Err != nil {
			c.failf("%+v got %+v in a healthy cluster", checks[i], a)
		}
	}
	return all
}

// prepare sets the first verdict of a key, and returns the checks that lead to it.
func (s *stock) prepare(r *rand.Rand) []node.Check {
	exhaust := s.checks(s.limit.exhaust...)
	switch s.purpose {
	case exhaustedBefore:
		s.verdict = mustDeny
		return exhaust
	case exhaustedDuring:
		s.verdict = toChange
		return nil
	case restoredBefore:
		s.verdict = mustAllow
		return append(exhaust, s.check(pick(r, s.limit.restore)))
	case restoredDuring:
		s.verdict = toChange
		return exhaust
	case lastToken:
		s.verdict = mustAllow
		return s.checks(stockSize - 1)
	}
	s.verdict = mustAllow
	return s.checks(1)
}
