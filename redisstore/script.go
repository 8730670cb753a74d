package redisstore

import (
	"embed"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

//go:embed lua/*.lua
var luaFiles embed.FS

// source is the Lua script, concatenated from files that can each use the local names of earlier ones. Rate limits come before the
// other algorithms, so that their checks return early: on every run, Lua creates each function whose definition it passes.
var source = concatenate("take", "once", "lockout", "rate", "billing", "tier", "quota", "window", "concurrent")

func concatenate(names ...string) string {
	var script strings.Builder
	for _, name := range names {
		text, err := luaFiles.ReadFile("lua/" + name + ".lua")
		if err != nil {
			panic(err)
		}
		script.Write(text)
	}
	return script.String()
}

// nanosecond is how many units refill per microsecond (n in lua/rate.lua) if a bucket's unit is one nanosecond of refill time.
const nanosecond = 1000

// maxUnits bounds the capacity of a bucket with its reservations, and how many units refill in a microsecond. A unit is a fraction
// of a token. The bound keeps Lua's floating-point numbers exact.
const maxUnits = 1 << 51

// maxTime is the latest time in microseconds since 1970 that the script can count with.
const maxTime = 1 << 52

// Supports returns nil if a limit can be kept in Redis. Otherwise the error wraps bucket.ErrLimit and says
// what is allowed.
func Supports(l bucket.Limit) error {
	_, _, err := units(l)
	return err
}

// units returns a limit in the units of the script: n units refill in a microsecond, and a token has d units.
func units(l bucket.Limit) (n, d int64, err error) {
	if l.Kind() != "" {
		if l.Burst() > maxUnits {
			return 0, 0, fmt.Errorf("%w in redis: a quota of %d is too large, at most %d", bucket.ErrLimit, l.Burst(), int64(maxUnits))
		}
		return 0, 1, nil
	}
	tokens, per := l.Rate()
	shared := gcd(1000, int64(per)) // reduces the fraction; a microsecond has 1000 ns
	n, d = tokens*(1000/shared), int64(per)/shared
	if most := maxUnits / (1000 / shared); tokens > most {
		return 0, 0, fmt.Errorf("%w in redis: rate of %d tokens in %v is too high, at most %d",
			bucket.ErrLimit, tokens, per, most)
	}
	if most := maxUnits / d; l.Burst() > most {
		return 0, 0, fmt.Errorf("%w in redis: burst %d is too large for this rate, at most %d",
			bucket.ErrLimit, l.Burst(), most)
	}
	if wait := l.Options().MaxWait; wait > 0 {
		if most := (maxUnits - l.Burst()*d) / n; wait.Microseconds() > most {
			return 0, 0, fmt.Errorf("%w in redis: max_wait %v is too long for this rate and burst: expected at most %v",
				bucket.ErrLimit, wait, microseconds(most).Truncate(time.Millisecond))
		}
	}
	return n, d, nil
}

func gcd(a, b int64) int64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// storeKey returns the key of a bucket. Each kind of limits has keys of its own, so that older releases, which know
// only rates, do not misread the others.
func storeKey(t *bucket.Take) string {
	kind := ""
	switch {
	case t.Limit.Concurrent():
		kind = "concurrent"
	case t.Limit.IsQuota():
		kind = "quota"
	case t.Limit.IsWindow():
		kind = "window"
	}
	return keyOf(kind, t.Name, t.Key)
}

func keyOf(kind, name, key string) string { return "tokenring{}" + kind + ":" + name + "\x00" + key }

// Positions among the arguments of the script.
const (
	chargeArg   = 5
	deadlineArg = 17
	flagsArg    = 23
)

// readOnly is the value at chargeArg for a dry run.
const readOnly = 2

// errPause rejects pausing a key, which the script cannot do. It wraps bucket.ErrLimit, since Redis works and a retry would not help.
var errPause = fmt.Errorf("%w in redis: the scripts cannot pause a key: expected a store in memory", bucket.ErrLimit)

// scriptArgs returns the arguments of the script: see ARGV in lua/take.lua. Now is what time it is in Redis, as
// far as that is known.
func (s *Store) scriptArgs(t *bucket.Take, now time.Time) ([]any, error) {
	if t.Op() == bucket.OpPause {
		return nil, errPause
	}
	n, d, err := units(t.Limit)
	if tokens, per := t.Limit.Rate(); t.Replace && t.Limit.Kind() == "" && tokens == 1 {
		// With Take.Replace, each check may bring a different rate, so the script counts in nanoseconds of refill time, which all
		// rates have in common.
		n, d = nanosecond, int64(per)
		if t.Limit.FillTime() > maxUnits {
			err = fmt.Errorf("%w in redis: the bucket fills in %v: expected at most 26 days, by a smaller burst or a higher rate",
				bucket.ErrLimit, t.Limit.FillTime())
		}
	}
	if err != nil {
		return nil, err
	}
	charge := 0
	if t.Charge {
		charge = 1
	}
	version := fmt.Sprintf("%020d", t.Version)
	cost, periods := t.Cost, t.Limit.Billing() != bucket.Billing{} || namesPeriod(t)
	if t.Limit.IsQuota() {
		n = periodKind(t.Limit)
	}
	if t.DryCost > 0 && t.Op() == bucket.OpPeek {
		cost, charge = t.DryCost, readOnly
	}
	if t.Op() == bucket.OpUnlock {
		cost = 0
	}
	options, last := optionsArg(t.Limit.Options()), lastArgs(t)
	args := []any{n, d, t.Limit.Burst(), version, cost, charge, s.idle, s.uptimeArg(t)}
	extended := periods || options != "" || hasDeadline(t) || last != nil
	owedHit := t.Age > 0 && t.Limit.IsWindow()
	more := t.Since != 0 || t.ID.Seq != 0 || extended || owedHit
	if !t.Replace && !t.Planned && t.Limit.Kind() == "" && !more {
		return args, nil
	}
	replace := 0
	if t.Replace {
		replace = 1
	} else if t.Planned {
		replace = 2
	}
	args = append(args, replace)
	switch {
	case t.Limit.Concurrent():
		lease := ""
		if t.Lease != (bucket.LeaseID{}) {
			lease = hex.EncodeToString(t.Lease[:])
		}
		args = append(args, "concurrent", t.Limit.FillTime().Microseconds(), lease)
	case t.Limit.IsQuota():
		begin, end := t.Limit.Period(now)
		args = append(args, "quota", micros(begin), micros(end))
	case t.Limit.IsWindow():
		args = append(args, "window", ceilMicros(t.Limit.FillTime()), "")
	case t.MaxWait > 0:
		args = append(args, "", t.MaxWait.Microseconds(), "")
	case more:
		args = append(args, "", "", "")
	}
	if more {
		id, age := idArgs(t)
		args = append(args, t.Since/int64(time.Microsecond), id, age, ceilMicros(t.Age))
	}
	if extended {
		args = append(args, options, "") // the empty one is the deadline, which job.setDeadline fills in
	}
	if periods {
		args = appendPeriods(args, t, now)
	}
	for last != nil && len(args) < flagsArg {
		args = append(args, "")
	}
	return append(args, last...), nil
}

// lastArgs returns the script's optional arguments, starting at "flags" (see lua/take.lua), or nil if the take needs none.
func lastArgs(t *bucket.Take) []any {
	var tier bucket.Tier
	var day uint8
	var named string
	if t.Limit.IsQuota() {
		tier, day, named = t.Tier, t.AnchorDay, t.NamedPlan()
	}
	var flags []byte
	for i, set := range [...]bool{
		t.Held, t.Locks, t.Recall, t.Notices, t.Op() == bucket.OpUnlock, tier.Override, tier.Unlimited, tier.KeepsDay, tier.StandIn,
	} {
		if set {
			flags = append(flags, "hlreuonks"[i])
		}
	}
	switch {
	case t.Swap != nil:
		return []any{flags, day, tier.Grant, tier.Plan, t.Timeout.Microseconds(), named, t.Swap.From, t.Swap.To, micros(time.Unix(0, int64(t.Swap.Period)))}
	case named != tier.Plan:
		return []any{flags, day, tier.Grant, tier.Plan, t.Timeout.Microseconds(), named}
	case t.Timeout > 0:
		return []any{flags, day, tier.Grant, tier.Plan, t.Timeout.Microseconds()}
	case flags != nil || day != 0 || tier != (bucket.Tier{}):
		return []any{flags, day, tier.Grant, tier.Plan}
	}
	return nil
}

// optionsArg encodes a limit's lockout and longest wait as the script stores them.
func optionsArg(o bucket.Options) string {
	if o == (bucket.Options{}) {
		return ""
	}
	return strconv.FormatInt(ceilMicros(o.Lockout), 10) + " " + strconv.FormatInt(o.MaxWait.Microseconds(), 10)
}

func ceilMicros(d time.Duration) int64 { return (d + time.Microsecond - 1).Microseconds() }

// micros converts a time to the script's format: Unix microseconds, capped at maxTime.
func micros(t time.Time) int64 { return min(t.UnixMicro(), maxTime) }

func idArgs(t *bucket.Take) (id, age string) {
	if t.ID.Seq != 0 {
		id = fmt.Sprintf("%016x", t.ID.Stream+t.ID.Seq) // ID.Stream is a random 64-bit number, so the sum is unique in practice
	}
	if t.Repeat {
		age = strconv.FormatInt(max(time.Since(time.Unix(0, t.ID.Sent)).Milliseconds(), 0)+1, 10)
	}
	return id, age
}

// errForgotten says that Redis no longer knows whether a retried operation was applied. It wraps bucket.ErrLimit, since Redis works
// and another retry would not help.
var errForgotten = fmt.Errorf("%w in redis: too many operations on the key to tell whether this one was applied", bucket.ErrLimit)

// outcome reads the reply to a job, and the time of Redis if the reply has it.
func (j *job) outcome(reply *redis.Cmd) (o bucket.Outcome, now time.Time) {
	values, ok := reply.Val().([]any)
	if ok && len(values) == 0 && j.take.Repeat {
		return bucket.Outcome{Err: errForgotten}, now
	}
	if j.take.Notices {
		values, o.Notice = cutNotice(values)
	}
	values, o.Customer = cutCustomer(values)
	values, times := cutTimes(values)
	now = times.now
	if j.period.id != 0 && (len(values) == 6 || len(values) == 8) {
		used, _ := values[5].(int64)
		o.Usage = bucket.Usage{Used: max(used, 0), Period: j.period.actual(values[6:])}
		if o.Customer != nil {
			o.Customer.PeriodEnd = j.period.actualEnd(values[6:])
		}
		reply.SetVal(values[:5])
	} else if !now.IsZero() {
		reply.SetVal(values)
	}
	if o.Decision, o.Err = decision(reply); o.Err == nil {
		o.Wait = times.wait
		o.LockedFor = times.locked
		o.LockBegan = times.lockBegan
	}
	return o, now
}

// replyTimes are the times that lua/lockout.lua appends to a reply: the caller's wait, the rest of a lockout, and Redis's time.
type replyTimes struct {
	wait, locked time.Duration
	now          time.Time // the time on Redis's clock
	lockBegan    bool
}

// cutTimes splits the replyTimes off the end of a reply. Invalid ones stay in it, so that the function decision rejects the reply.
func cutTimes(values []any) (rest []any, times replyTimes) {
	if len(values) == 0 {
		return values, times
	}
	if last, _ := values[len(values)-1].([]any); len(last) == 3 || len(last) == 4 {
		w, isWait := last[0].(int64)
		l, isLock := last[1].(int64)
		at, isTime := last[2].(int64)
		if isWait && isLock && isTime && min(w, l) >= 0 && max(w, l) <= maxTime {
			return values[:len(values)-1], replyTimes{microseconds(w), microseconds(l), time.UnixMicro(at), len(last) == 4}
		}
	}
	return values, times
}

// decision reads the reply of the script.
func decision(reply *redis.Cmd) (bucket.Decision, error) {
	v, err := reply.Int64Slice()
	if err != nil {
		return bucket.Decision{}, fmt.Errorf("read redis script's answer: %w", err)
	}
	if len(v) != 5 {
		return bucket.Decision{}, fmt.Errorf("read redis script's answer: %d values instead of 5", len(v))
	}
	isVerdict := v[0] == 0 || v[0] == 1
	withinBurst := 0 <= v[2] && v[2] <= v[1]
	timesFit := max(v[3], v[4]) <= math.MaxInt64/int64(time.Microsecond)
	if !isVerdict || !withinBurst || !timesFit {
		return bucket.Decision{}, fmt.Errorf("read redis script's answer: %d is not a decision", v)
	}
	return bucket.Decision{
		Allowed:    v[0] == 1,
		Burst:      v[1],
		Remaining:  v[2],
		RetryAfter: microseconds(v[3]),
		ResetAfter: microseconds(v[4]),
	}, nil
}

func microseconds(n int64) time.Duration {
	if n < 0 {
		return bucket.Never
	}
	return time.Duration(n) * time.Microsecond
}
