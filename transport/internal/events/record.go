package events

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
)

// foldFor is the longest time over which repeated denials are merged into one event, in milliseconds.
const foldFor = 10 * minuteMS

// Answered records the denials among the answers. It skips peeks and dry runs, which block no request, and charges, which
// report the cost of a request that was already served.
func (l *Log) Answered(checks []node.Check, answers []node.Answer) {
	denied := func(i int) bool {
		a := &answers[i]
		return (!a.Allowed || a.ShadowDenied) && a.Err == nil && checks[i].Cost > 0 && !checks[i].Settles()
	}
	first := 0
	for first < len(answers) && !denied(first) {
		first++
	}
	if first == len(answers) || l.config.Retention == 0 {
		return
	}
	logs := slices.Contains(l.config.Logged, Denied)
	var logged []Event
	func() {
		l.mu.Lock()
		defer l.mu.Unlock() // deferred, because the process survives a panic here
		// Read the clock under the lock. Otherwise time could go backwards between calls, and deny would start a new event.
		now := time.Now().UnixMilli()
		var st *stream
		for i := first; i < len(answers); i++ {
			if !denied(i) {
				continue
			}
			if st == nil || st.limit != answers[i].Limit {
				st = l.store.stream(answers[i].Limit, Denied)
			}
			if r := l.deny(st, &checks[i], &answers[i], now); r != nil && logs {
				logged = append(logged, l.eventOf(r, st))
			}
		}
	}()
	for i := range logged {
		l.log(&logged[i])
	}
}

// reasonOf returns why a check was denied, as an index into reasons.
func reasonOf(c *node.Check, a *node.Answer) uint8 {
	switch {
	case a.BannedFor != 0:
		return banned
	case a.Degraded:
		return degraded
	case a.Paused:
		return paused
	case a.LockedFor > 0:
		return lockedOut
	case a.Burst > 0 && c.Cost > a.Burst && !c.Charge:
		return tooLarge
	}
	return exhausted
}

// deny records one denial. It returns the new record, or nil if the denial was merged into an earlier one or dropped for
// lack of memory. The caller holds l.mu.
func (l *Log) deny(st *stream, c *node.Check, a *node.Answer, now int64) *record {
	s := l.store
	reason := reasonOf(c, a)
	shadow := a.ShadowDenied || c.Unenforced
	fold := foldOf(st, c, a, reason, shadow)
	before := s.open.find(fold)
	if before != nil && (now < before.last || now-before.last >= foldFor) {
		before = nil
	}
	if before != nil && !before.sealed && now-before.time < foldFor {
		before.count, before.last = before.count+1, now
		return nil
	}
	in := anyKey
	if st.refuses(anyKey, now) && (before != nil || l.wasRefused(fold)) {
		in = repeatedKey
	}
	if st.refuses(in, now) {
		st.lose(now, now, s.next())
		return nil
	}
	r := &record{
		key: strings.Clone(a.Key), plan: a.Plan, time: now, last: now, id: s.next(), fold: fold,
		count: 1, burst: a.Burst, amount: c.Cost, reason: reason, shadow: shadow,
	}
	l.describe(r, st.limit, c)
	r.seq = r.id
	if before != nil && (before.sealed || before.since != 0) {
		r.seq, r.since = 0, cmp.Or(before.since, before.time)
	}
	if !s.add(st, in, r) {
		st.lose(now, now, r.id)
		return nil
	}
	s.open.put(r)
	return r
}

// foldOf returns a hash of all that denials must have in common to be counted in one event. Clients cannot make
// it collide, since its seed is random.
func foldOf(st *stream, c *node.Check, a *node.Answer, reason uint8, shadow bool) uint64 {
	const odd = 0x9e3779b97f4a7c15
	fold := maphash.String(st.seed, a.Key)
	if plan := cmp.Or(a.Plan, c.Plan); plan != "" {
		fold = fold*odd + maphash.String(st.seed, plan)
	}
	fold = (fold*odd+uint64(a.Burst))*odd + uint64(reason)<<1
	if shadow {
		fold++
	}
	if a.Kind != node.Quota { // FillTime tells rates apart; for a quota it changes with the period's length, and would split events
		fold = fold*odd + uint64(a.FillTime)
	}
	return fold
}

// wasRefused reports whether a denial with this hash was recently dropped for lack of memory, and remembers this one.
// The caller holds l.mu.
func (l *Log) wasRefused(fold uint64) bool {
	if l.refused == nil {
		l.refused = new([1024]uint64)
	}
	at := &l.refused[fold>>54]
	was := *at == fold
	*at = fold
	return was
}

// describe adds the limit's parameters to a denial record. It also hashes the key if the limit has declared its keys
// secret since the check began.
func (l *Log) describe(r *record, limit string, c *node.Check) {
	if c.Inline {
		r.text = roundDurations.Replace(inlineParameters(c.Rule))
		return
	}
	set := l.config.Limits()
	r.text, r.key = set.Parameters(limit, r.key, c.Plan), concealed(set, limit, r.key)
}

func concealed(set *limits.Set, limit, key string) string {
	if rule := set.Resolve(limit, ""); rule != nil {
		return rule.Key(key)
	}
	return key
}

// roundDurations drops zero units from a formatted duration, so 1h0m0s becomes 1h.
var roundDurations = strings.NewReplacer("h0m0s", "h", "m0s", "m")

func inlineParameters(l bucket.Limit) string {
	tokens, per := l.Rate()
	switch kind, period, _ := strings.Cut(l.Kind(), " "); {
	case l.Concurrent():
		return fmt.Sprint("concurrent ", l.Burst())
	case kind != "":
		return fmt.Sprintf("%s %d/%s", kind, l.Burst(), period)
	case tokens == 0:
		return fmt.Sprint("rate 0, burst ", l.Burst())
	}
	for i, unit := range []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour} {
		if unit%per == 0 {
			return fmt.Sprintf("rate %d/%c, burst %d", tokens*int64(unit/per), "smhd"[i], l.Burst())
		}
	}
	return fmt.Sprintf("rate %d/%v, burst %d", tokens, per, l.Burst())
}

// Decided records the lockout or the pause that a check has triggered for its key. It skips limits in shadow mode, where
// neither is enforced.
func (l *Log) Decided(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome) {
	if !o.LockBegan || rule.Shadow {
		return
	}
	kind := Locked
	if o.Paused {
		kind = Paused
	}
	l.add(rule.Name, kind, &record{key: t.Key, plan: plan, amount: time.Now().Add(o.LockedFor).UnixMilli()})
}

// Reached records that the usage of a quota has reached a notify_at percentage.
func (l *Log) Reached(limit, key, plan string, percent int, quota int64, usage bucket.Usage) {
	l.add(limit, Threshold, &record{key: key, plan: plan, percent: int16(percent), amount: usage.Used, burst: quota, text: usage.Period.String()})
}

// add records a lockout, pause or threshold event. Types in Config.Logged are logged even if the feed is off or full.
func (l *Log) add(limit string, kind Type, r *record) {
	l.mu.Lock()
	st := l.store.stream(limit, kind)
	r.key = concealed(l.config.Limits(), limit, strings.Clone(r.key))
	r.time = time.Now().UnixMilli()
	r.id = l.store.next()
	r.last, r.seq = r.time, r.id
	if l.config.Retention > 0 && !l.store.add(st, anyKey, r) {
		st.lose(r.time, r.last, r.seq)
	}
	e := l.eventOf(r, st)
	l.mu.Unlock()
	if slices.Contains(l.config.Logged, kind) {
		l.log(&e)
	}
}

// eventOf converts a record to an Event with its id and node. The caller holds l.mu.
func (l *Log) eventOf(r *record, st *stream) Event {
	e, boot := r.event(st), l.config.Boot
	if at := slices.IndexFunc(l.runs, func(run run) bool { return r.id <= run.Head }); at >= 0 {
		boot = l.runs[at].Boot
	}
	e.ID, e.Node = fmt.Sprintf("%x-%d", boot, r.id), l.config.Node
	return e
}

// log writes the fields of an event. Unlike the feed, logs leave the node, so they hide every key that may be a credential.
func (l *Log) log(e *Event) {
	fields := []any{"type", e.Type, "event_id", e.ID, "limit", e.Limit, "key", l.config.Limits().LoggedKey(e.Limit, e.Key), "plan", e.Plan}
	switch e.Type {
	case Denied:
		fields = append(fields, "reason", e.Reason, "shadow", *e.Shadow, "cost", e.Cost, "parameters", e.Parameters)
	case Locked, Paused:
		fields = append(fields, "until", e.Until)
	case Threshold:
		fields = append(fields, "percent", e.Percent, "used", e.Used, "quota", e.Quota, "period", e.Period)
	}
	l.config.Logger.Info("event", fields...)
}
