package peer

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// A rule is a limit with the other fields that many buckets or checks share. A message lists each rule once, and its buckets
// refer to it by index.
type rule struct {
	name    string
	limit   bucket.Limit
	version uint64
	writer  bucket.Writer
	tiers   bucket.Tiers
	takeOptions
}

// takeOptions are the fields of a bucket.Take that are sent once per rule, since many takes share them.
type takeOptions struct {
	planned, held, locks, recall bool
	advisory, dropIfLate         bool
	notices                      bool
	swap                         *bucket.NoticeSwap
	anchorDay                    uint8
	plan                         string
	tier                         bucket.Tier
}

func takeOptionsOf(t *bucket.Take) takeOptions {
	return takeOptions{t.Planned, t.Held, t.Locks, t.Recall, t.Advisory, t.DropIfLate, t.Notices, t.Swap, t.AnchorDay, t.Plan, t.Tier}
}

// take builds a bucket.Take from the rule.
func (r *rule) take(key string, cost int64) bucket.Take {
	return bucket.Take{
		Name: r.name, Key: key, Limit: r.limit, Version: r.version, Cost: cost,
		Planned: r.planned, Held: r.held, Locks: r.locks, Recall: r.recall, AnchorDay: r.anchorDay, Plan: r.plan, Tier: r.tier,
		Advisory: r.advisory, DropIfLate: r.dropIfLate, Notices: r.notices, Swap: r.swap,
	}
}

// state builds a bucket.State from the rule.
func (r *rule) state(key string, deficit int64) bucket.State {
	return bucket.State{Name: r.name, Key: key, Limit: r.limit, Version: r.version, Writer: r.writer, Tiers: r.tiers, Deficit: deficit}
}

func ruleOf(st *bucket.State) rule {
	return rule{name: st.Name, limit: st.Limit, version: st.Version, writer: st.Writer, tiers: st.Tiers}
}

// A bucketsWriter encodes the rule and the key of each bucket in a message.
type bucketsWriter struct {
	wire  *peerv1.Buckets
	last  rule            // the rule of the previous bucket, cached since most buckets repeat it
	at    uint32          // index of that rule in the message's table of rules
	known map[rule]uint32 // index of each rule in the table; nil until there is a second rule
}

func newBucketsWriter(buckets int) *bucketsWriter {
	return &bucketsWriter{wire: &peerv1.Buckets{
		By: make([]uint32, 0, buckets), Sizes: make([]uint32, 0, buckets), Keys: make([]byte, 0, 32*buckets),
	}}
}

func (n *bucketsWriter) add(r rule, key string) {
	if len(n.wire.Rules) == 0 {
		n.last, n.at = r, n.appendRule(r)
	} else if r != n.last {
		n.last, n.at = r, n.position(r)
	}
	n.wire.By, n.wire.Sizes = append(n.wire.By, n.at), append(n.wire.Sizes, uint32(len(key)))
	n.wire.Keys = append(n.wire.Keys, key...)
}

func (n *bucketsWriter) position(r rule) uint32 {
	if n.known == nil {
		n.known = map[rule]uint32{n.last: n.at}
	}
	at, ok := n.known[r]
	if !ok {
		at = n.appendRule(r)
		n.known[r] = at
	}
	return at
}

// appendRule adds a rule to the table, and returns its position.
func (n *bucketsWriter) appendRule(r rule) uint32 {
	at := len(n.wire.Rules)
	n.wire.Rules = slices.Grow(n.wire.Rules, 1)[:at+1]
	if n.wire.Rules[at] == nil { // a pooled message may still have a Rule here, which is reused
		n.wire.Rules[at] = new(peerv1.Rule)
	}
	tokens, per := r.limit.Rate()
	*n.wire.Rules[at] = peerv1.Rule{
		Limit: r.name, Tokens: uint64(tokens), Per: uint64(per), Burst: uint64(r.limit.Burst()), Version: r.version,
		Kind: kindToWire(r.limit), Window: r.limit.IsWindow(), Writer: uint64(r.writer),
		AnchorDay: uint32(r.limit.Billing().AnchorDay), KeepNs: int64(r.limit.Billing().Keep),
		MaxWaitNs: int64(r.limit.Options().MaxWait), LockoutNs: int64(r.limit.Options().Lockout),
		Planned: r.planned, NamedPlan: []byte(r.plan), NamedAnchorDay: uint32(r.anchorDay),
		Tiers: []byte(r.tiers), Held: r.held, Locks: r.locks, Recall: r.recall, TierPlan: []byte(r.tier.Plan), TierGrant: r.tier.Grant,
		TierOverride: r.tier.Override, TierUnlimited: r.tier.Unlimited, TierKeepsDay: r.tier.KeepsDay, TierStandIn: r.tier.StandIn,
		Advisory: r.advisory, DropIfLate: r.dropIfLate, Notices: r.notices,
	}
	if r.swap != nil {
		n.wire.Rules[at].Swap = &peerv1.NoticeSwap{From: r.swap.From, To: r.swap.To, Period: int64(r.swap.Period)}
	}
	return uint32(at)
}

// kindToWire encodes the kind of a limit. A window is sent as a concurrency limit, which older nodes can parse: see Rule.window
// in peer.proto.
func kindToWire(l bucket.Limit) string {
	if l.IsWindow() {
		l, _ = bucket.NewConcurrent(l.Burst(), l.FillTime()) // cannot fail for the parameters of a valid window
	}
	return l.Kind()
}

// A bucketsReader reads the columns that a bucketsWriter has written.
type bucketsReader struct {
	rules       []rule
	ruleErrs    []error  // for each rule, why it is invalid, or nil
	ruleIndexes []uint32 // for each unread bucket, the index of its rule
	sizes       []uint32 // for each unread bucket, the length of its key in bytes
	keys        string   // the keys of the unread buckets, concatenated
}

// readBuckets returns a reader for the buckets of a message, or an error if its columns are inconsistent.
func readBuckets(w *peerv1.Buckets) (bucketsReader, error) {
	if len(w.GetBy()) > maxBuckets {
		return bucketsReader{}, fmt.Errorf("%d buckets: expected at most %d", len(w.GetBy()), maxBuckets)
	}
	n := bucketsReader{ruleIndexes: w.GetBy(), sizes: w.GetSizes(), keys: string(w.GetKeys())}
	if len(n.ruleIndexes) != len(n.sizes) || len(w.GetRules()) > len(n.ruleIndexes) {
		return bucketsReader{}, fmt.Errorf("%d buckets with %d keys and %d rules: expected a key for each, and no more rules than buckets",
			len(n.ruleIndexes), len(n.sizes), len(w.GetRules()))
	}
	all := uint64(0)
	for i, at := range n.ruleIndexes {
		if !below(at, len(w.GetRules())) {
			return bucketsReader{}, fmt.Errorf("rule %d is not in a table of %d", at, len(w.GetRules()))
		}
		all += uint64(n.sizes[i])
	}
	if all != uint64(len(n.keys)) {
		return bucketsReader{}, fmt.Errorf("keys have %d bytes instead of %d", len(n.keys), all)
	}
	n.rules, n.ruleErrs = make([]rule, len(w.GetRules())), make([]error, len(w.GetRules()))
	for i, r := range w.GetRules() {
		n.rules[i], n.ruleErrs[i] = ruleFromWire(r)
	}
	return n, nil
}

func ruleFromWire(r *peerv1.Rule) (rule, error) {
	switch {
	case len(r.GetKind()) > maxName:
		return rule{}, fmt.Errorf("the kind of limit %q has %d bytes: expected at most %d", r.GetLimit(), len(r.GetKind()), maxName)
	case len(r.GetLimit()) > maxName || strings.Contains(r.GetLimit(), "\x00"):
		return rule{}, fmt.Errorf("the name of a limit has %d bytes or contains a zero byte: expected at most %d, and none",
			len(r.GetLimit()), maxName)
	case r.GetTokens() > math.MaxInt64 || r.GetPer() > math.MaxInt64 || r.GetBurst() > math.MaxInt64,
		max(len(r.GetNamedPlan()), len(r.GetTierPlan())) > maxName || max(r.GetAnchorDay(), r.GetNamedAnchorDay()) > bucket.MaxAnchorDay,
		min(r.GetTierGrant(), r.GetSwap().GetTo()) < 0 || len(r.GetTiers()) > 4*maxName || !bucket.Tiers(r.GetTiers()).Valid():
		return rule{}, fmt.Errorf("limit %q is out of range", r.GetLimit())
	}
	l, err := bucket.LimitOf(r.GetKind(), int64(r.GetTokens()), time.Duration(r.GetPer()), int64(r.GetBurst()))
	if err == nil && r.GetWindow() {
		l, err = bucket.NewWindow(l.Burst(), l.FillTime())
	}
	if err == nil {
		l, err = l.WithBilling(bucket.Billing{AnchorDay: int(r.GetAnchorDay()), Keep: time.Duration(r.GetKeepNs())})
	}
	if err == nil {
		l, err = l.WithOptions(bucket.Options{MaxWait: time.Duration(r.GetMaxWaitNs()), Lockout: time.Duration(r.GetLockoutNs())})
	}
	tier := bucket.Tier{
		Plan: string(r.GetTierPlan()), Grant: r.GetTierGrant(), Override: r.GetTierOverride(), Unlimited: r.GetTierUnlimited(),
		KeepsDay: r.GetTierKeepsDay(), StandIn: r.GetTierStandIn(),
	}
	named := takeOptions{
		planned: r.GetPlanned(), held: r.GetHeld(), locks: r.GetLocks(), recall: r.GetRecall(),
		advisory: r.GetAdvisory(), dropIfLate: r.GetDropIfLate(), notices: r.GetNotices(),
		anchorDay: uint8(r.GetNamedAnchorDay()), plan: string(r.GetNamedPlan()), tier: tier,
	}
	if s := r.GetSwap(); s != nil {
		named.swap = &bucket.NoticeSwap{From: s.GetFrom(), To: s.GetTo(), Period: bucket.PeriodID(s.GetPeriod())}
	}
	return rule{r.GetLimit(), l, r.GetVersion(), bucket.Writer(r.GetWriter()), bucket.Tiers(r.GetTiers()), named}, err
}

// next returns the rule and the key of the next bucket, or the reason why that bucket cannot be used. It may
// be called once for each bucket.
func (n *bucketsReader) next() (r *rule, key string, err error) {
	at, size := n.ruleIndexes[0], n.sizes[0]
	key = n.keys[:size]
	n.ruleIndexes = n.ruleIndexes[1:]
	n.sizes = n.sizes[1:]
	n.keys = n.keys[size:]
	if size > bucket.MaxKeyBytes {
		return nil, "", fmt.Errorf("a key has %d bytes: expected at most %d", size, bucket.MaxKeyBytes)
	}
	return &n.rules[at], key, n.ruleErrs[at]
}
