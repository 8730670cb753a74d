package node

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/input"
)

// A DeniedKey is a key whose checks were denied.
type DeniedKey struct {
	Limit  string `json:"limit"`
	Key    string `json:"key"`
	Denied int64  `json:"denied"` // a lower bound on the number of its checks that were denied
}

const (
	maxTopKeys = 64 // the number of denied keys that are tracked for each limit
	// maxBusyKeys is the number of keys that are tracked for each limit when all checks are counted. Checks spread over
	// far more keys than denials do.
	maxBusyKeys = 256
	topWindow   = 5 * time.Minute // the length of a topKeyTracker's counting window
)

// A keyCounter counts the most frequent keys in bounded memory. If it is full, a new key may replace the key with the
// lowest count, and inherits that count. The higher the count, the less likely the replacement is. So keys that occur
// once hardly ever replace a frequent one, and cost little. (Randomized Admission Policy, by Ben Basat, Einziger,
// Friedman and Kassner)
type keyCounter struct {
	entries []keyCount
	index   map[string]int // the position of each key in entries
	lowest  int64          // a lower bound on the counts in entries
}

type keyCount struct {
	key       string
	count     int64
	inherited int64 // the part of count that was taken over from the replaced key
}

func (c *keyCounter) add(key string, n int64, capacity int) {
	if at, ok := c.index[key]; ok {
		c.entries[at].count += n
		return
	}
	if c.index == nil {
		c.index = map[string]int{}
	}
	if len(c.entries) < capacity {
		key = strings.Clone(key) // the key may point into a large request, and would keep it in memory
		c.index[key] = len(c.entries)
		c.entries = append(c.entries, keyCount{key: key, count: n})
		return
	}
	if rand.Int64N(c.lowest+n) >= n {
		return
	}
	at := 0
	for i := range c.entries {
		if c.entries[i].count < c.entries[at].count {
			at = i
		}
	}
	p := &c.entries[at]
	c.lowest = p.count
	delete(c.index, p.key)
	key = strings.Clone(key)
	c.index[key] = at
	*p = keyCount{key: key, count: p.count + n, inherited: p.count}
}

// A topKeyTracker finds the most frequent keys of the last minutes, such as the most denied keys of one limit. It
// counts in fixed windows, and keeps the current and the previous one.
type topKeyTracker struct {
	mu                sync.Mutex
	current, previous keyCounter
	samples           int64         // the number of samples in the current window
	skip              atomic.Uint32 // the sample method counts one in 2^skip keys
}

func (t *topKeyTracker) add(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.add(key, 1, maxTopKeys)
}

// addDenied counts the keys of those answers that are enforced denials.
func (t *topKeyTracker) addDenied(answers []Answer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range answers {
		if a := &answers[i]; a.Err == nil && a.isDenial() && !a.unenforced {
			t.current.add(a.Key, 1, maxTopKeys)
		}
	}
}

// sample is a cheap form of add, for counting all checks. Each window begins with exact counts. As it sees more checks,
// it counts a smaller fraction of them, each with a higher weight. draw is a random number.
func (t *topKeyTracker) sample(key string, draw uint32) {
	if weight := uint32(1) << t.skip.Load(); draw&(weight-1) == 0 {
		t.addSample(key, weight)
	}
}

func (t *topKeyTracker) addSample(key string, weight uint32) {
	const perStep, mostSkip = 1 << 14, 8
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.add(key, int64(weight), maxBusyKeys)
	t.samples++
	if t.samples%perStep == 0 {
		t.skip.Store(uint32(min(t.samples/perStep, mostSkip)))
	}
}

// rotate starts a new counting window, and drops the counts of the oldest one.
func (t *topKeyTracker) rotate() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.previous = t.current
	t.current = keyCounter{}
	t.samples = 0
	t.skip.Store(0)
}

// list appends the keys of both windows to all. Their counts exclude what they have inherited from replaced keys.
func (t *topKeyTracker) list(limit string, all []DeniedKey) []DeniedKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.current.entries {
		denied := p.count - p.inherited
		if at, ok := t.previous.index[p.key]; ok {
			denied += t.previous.entries[at].count - t.previous.entries[at].inherited
		}
		all = append(all, DeniedKey{limit, p.key, denied})
	}
	for _, p := range t.previous.entries {
		if _, ok := t.current.index[p.key]; !ok {
			all = append(all, DeniedKey{limit, p.key, p.count - p.inherited})
		}
	}
	return all
}

// TopDenied returns the keys that were denied most in the last five to ten minutes, the most denied one first. It
// covers only the checks that clients have sent to this node. If limit is "", it returns the top keys across all
// limits.
func (n *Node) TopDenied(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.top })
}

// TopShadowDenied is TopDenied for checks that were allowed only because of shadow mode.
func (n *Node) TopShadowDenied(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.shadowTop })
}

// TopChecked is like TopDenied, but counts all checks with a positive cost, in DeniedKey.Denied. For a busy limit the
// counts are estimates.
func (n *Node) TopChecked(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.busiest })
}

func (n *Node) topOf(limit string, top func(*checkCounts) *topKeyTracker) []DeniedKey {
	all := []DeniedKey{}
	for name, p := range n.limits.Load().byName {
		if limit == "" || name == limit {
			all = top(p.counts).list(name, all)
		}
	}
	return MostDenied(all, maxTopKeys)
}

// UndefinedLimits returns the undefined limits that checks named in the last five to ten minutes, with the number of
// checks for each.
func (n *Node) UndefinedLimits() map[string]int {
	all := map[string]int{}
	for _, d := range n.limits.Load().undefined.list(UnknownLimit, nil) {
		all[d.Key] = int(d.Denied)
	}
	return all
}

// maxUndefinedNameBytes is the length to which the recorded name of an undefined limit is cut, since any client can
// choose that name.
const maxUndefinedNameBytes = 64

func (l *countedLimits) countUndefined(err error) {
	if e, ok := errors.AsType[*UnknownLimitError](err); ok {
		l.undefined.add(input.Cut(e.Name, maxUndefinedNameBytes))
	}
}

// rotateTopKeys starts a new counting window in all trackers, which drops their oldest counts.
func (n *Node) rotateTopKeys() {
	set := n.limits.Load()
	for _, p := range set.byName {
		p.counts.top.rotate()
		p.counts.shadowTop.rotate()
		p.counts.busiest.rotate()
	}
	set.undefined.rotate()
}

// MostDenied sorts keys, the most denied one first, and returns a prefix whose length is limited by most.
func MostDenied(all []DeniedKey, most int) []DeniedKey {
	slices.SortFunc(all, func(a, b DeniedKey) int {
		return cmp.Or(cmp.Compare(b.Denied, a.Denied), cmp.Compare(a.Limit, b.Limit), cmp.Compare(a.Key, b.Key))
	})
	return all[:min(len(all), most)]
}
