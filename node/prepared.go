package node

import (
	"cmp"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// A preparedLimit has what is the same for all checks of one limit name. It is built with the set of limits, and is immutable.
type preparedLimit struct {
	name          string
	counts        *checkCounts
	ruleOf        func(key string) *limits.Rule // nil if the name is only a label of metrics
	colocateWith  string
	maxPause      time.Duration
	base          bucket.Limit // the parameters of keys without an override or a plan
	baseTraits    traits
	hasHiddenRule bool // it now allows or denies everything, but may have older buckets: see limits.Set.Hidden
}

// unprepared is the placeholder that a lookup returns for an unknown limit name, so that callers need no nil check.
var unprepared = &preparedLimit{baseTraits: traitsOf(bucket.Limit{})}

// traits are the fields of an Answer that depend only on the parameters of its limit.
type traits struct {
	fillTime   time.Duration
	kind       Kind
	hasLockout bool
}

func traitsOf(l bucket.Limit) traits {
	return traits{fillTime: l.FillTime(), kind: kindOf(l), hasLockout: l.Options().Lockout > 0}
}

// traitsFor returns the traits of the parameters that apply to one key.
func (p *preparedLimit) traitsFor(l *bucket.Limit) traits {
	if *l != p.base || p.baseTraits.kind == Quota { // a quota's fill time cannot be cached, since its periods differ in length
		return traitsOf(*l)
	}
	return p.baseTraits
}

// preparedLimits finds a limit by its name. A check does so several times, and a map would hash the name each time.
type preparedLimits struct {
	byName       map[string]*preparedLimit
	bySlot       [256]*preparedLimit // a cache of byName, indexed by slotOf(name); the last limit wins a collision
	anyColocated bool
}

func slotOf(name string) uint8 {
	if name == "" {
		return 0
	}
	return uint8(len(name))*31 + name[0]*7 + name[len(name)-1]
}

// prepare adds a name, which need not be that of a limit in the set.
func (l *preparedLimits) prepare(set *limits.Set, name string, counts *checkCounts) {
	p := &preparedLimit{
		name: name, counts: counts, ruleOf: set.Resolver(name), colocateWith: set.ColocateWith(name), maxPause: set.MaxPause(name),
		hasHiddenRule: set.Hidden(name) != nil,
	}
	if p.ruleOf != nil {
		p.base = p.ruleOf("").Limit
		p.hasHiddenRule = p.hasHiddenRule && !p.base.IsQuota() // a quota of 0 counts charges under its own terms
	}
	p.baseTraits = traitsOf(p.base)
	l.anyColocated = l.anyColocated || p.colocateWith != ""
	l.byName[name] = p
	l.bySlot[slotOf(name)] = p
}

// named returns the limit with a name, or unprepared.
func (l *preparedLimits) named(name string) *preparedLimit {
	switch p := l.bySlot[slotOf(name)]; {
	case p == nil:
		return unprepared
	case p.name == name:
		return p
	}
	return cmp.Or(l.byName[name], unprepared)
}
