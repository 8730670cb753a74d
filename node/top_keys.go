package node

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"sort"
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
	Denied int64  `json:"denied"` // how many were denied, at least
}

const (
	maxTopKeys = 64 // that are counted for each limit
	// busyKeys is topKeys for the count of all checks. Checks spread over far more keys than denials do.
	maxBusyKeys = 256
	topWindow   = 5 * time.Minute // how long a topDenied counts before it begins anew
)

// A deniedCount counts denials by key in bounded memory. If there is no place for a key, it may take that of the
// key with the lowest count, and inherits this count. The higher the count, the less likely that is. So keys
// that are denied once hardly ever replace one that is denied often, and cost little. (Randomized Admission
// Policy, by Ben Basat, Einziger, Friedman and Kassner)
type keyCounter struct {
	entries []keyCount
	index   map[string]int // by key
	lowest  int64          // the lowest count, or less
}

type keyCount struct {
	key       string
	count     int64
	inherited int64 // part of the count that other keys may have caused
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
		key = strings.Clone(key) // it may be part of a whole request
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

// A topDenied knows which keys of one limit were denied most in the last minutes. It counts in turns, and
// knows two of them: the present one and the one before.
type topKeyTracker struct {
	mu                sync.Mutex
	current, previous keyCounter
	samples           int64         // in the present turn
	skip              atomic.Uint32 // sample counts one key in 2^skip
}

func (t *topKeyTracker) add(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.add(key, 1, maxTopKeys)
}

// addDenied adds the keys of those answers that deny.
func (t *topKeyTracker) addDenied(answers []Answer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range answers {
		if a := &answers[i]; a.Err == nil && a.isDenial() && !a.unenforced {
			t.current.add(a.Key, 1, maxTopKeys)
		}
	}
}

// sample is add for a count of all checks, which must stay cheap. Each turn begins with exact counts. The more checks it has seen, the
// fewer it counts, and the more each of them weighs. The draw is a random number.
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

func (t *topKeyTracker) stage() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.previous = t.current
	t.current = keyCounter{}
	t.samples = 0
	t.skip.Store(0)
}

// list appends the keys of both turns. It counts only denials that the keys themselves have caused.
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

// TopDenied returns the keys that were denied most in the last five to ten minutes, the most denied one first.
// It knows the checks that clients have sent to this node. If the limit is "", it returns as many keys of all
// limits together.
func (n *Node) TopDenied(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.top })
}

// TopShadowDenied is TopDenied for checks that were allowed only because of shadow mode.
func (n *Node) TopShadowDenied(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.shadowTop })
}

// TopChecked is TopDenied for all checks with a cost, which DeniedKey.Denied then counts. On a busy limit that is an estimate.
func (n *Node) TopChecked(limit string) []DeniedKey {
	return n.topOf(limit, func(c *checkCounts) *topKeyTracker { return &c.busiest })
}

func (n *Node) topOf(limit string, top func(*checkCounts) *topKeyTracker) []DeniedKey {
	all := []DeniedKey{}
	for name, counts := range n.limits.Load().counts {
		if limit == "" || name == limit {
			all = top(counts).list(name, all)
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

// longestUndefined bounds the name of an undefined limit, which any client can choose, in bytes.
const maxUndefinedNameBytes = 64

func (l *countedLimits) countUndefined(err error) {
	if e, ok := errors.AsType[*UnknownLimitError](err); ok {
		l.undefined.add(input.Cut(e.Name, maxUndefinedNameBytes))
	}
}

// turnTop lets the denials of old turns be forgotten.
func (n *Node) rotateTopKeys() {
	set := n.limits.Load()
	for _, counts := range set.counts {
		counts.top.stage()
		counts.shadowTop.stage()
		counts.busiest.stage()
	}
	set.undefined.stage()
}

// MostDenied sorts keys, the most denied one first, and returns at most so many of them.
func MostDenied(all []DeniedKey, most int) []DeniedKey {
	sort.Slice(all, func(i, j int) bool {
		a, b := &all[i], &all[j]
		return cmp.Or(cmp.Compare(b.Denied, a.Denied), cmp.Compare(a.Limit, b.Limit), cmp.Compare(a.Key, b.Key)) < 0
	})
	return all[:min(len(all), most)]
}
