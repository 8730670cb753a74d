//go:build long

package admission

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

const hourMS = int64(time.Hour / time.Millisecond)

// lockingKinds are the names of the limits with a lockout.
var lockingKinds = []string{"locking-rate", "locking-quota", "locking-window"}

// A state is what a peek shows of a bucket.
type state struct {
	used   int64 // beyond size with reservations; a locked or paused key shows size
	locked bool
	paused bool
}

var unused, exhausted, lockedOut = state{}, state{used: size}, state{used: size, locked: true}

// A target is a bucket of a named or an inline limit, and a trusted session to inspect it.
type target struct {
	operator *session
	call
}

func (b target) check(cost int64) (a answer) {
	b.Cost = &cost
	if a = b.operator.check(b.call); a.Error != nil || a.Degraded {
		b.operator.t.Fatalf("%+v: %+v, %+v", b.call, a, a.Error)
	}
	return a
}

func (b target) state() state {
	a := b.check(0)
	s := state{size - a.Remaining, a.Locked, a.PausedForMS > 0}
	if slices.Contains([]string{"paced", "lead", "co-rate", "co-trial"}, b.Limit) { // remaining does not show a debt
		s.used = hours(a.ResetAfterMS)
	}
	return s
}

// set resets the bucket and then brings it into a state.
func (b target) set(s state) {
	if b.Limit == "" {
		b.check(-2 * size) // the admin port has no inline limits
	} else {
		inspectKey(b.operator, "DELETE", b.Limit, b.Key)
	}
	switch {
	case b.Limit == "slots", b.Limit == "co-slots":
		for range s.used {
			b.check(1)
		}
	case s.used > 0:
		b.check(s.used)
	}
	if s.locked {
		b.check(1)
	}
	if s.paused {
		b.call = b.pausing(hourMS)
		b.check(0)
	}
}

type verdict string

const refused, denied, allowed verdict = "refused", "denied", "allowed"

// An outcome is the response to a check, and the state of its first bucket afterwards.
type outcome struct {
	verdict   verdict
	waitHours int64
	locked    bool
	after     state
}

func (r result) outcome(after state) outcome {
	o := outcome{refused, hours(r.waitMS), r.locked, after}
	if r.allowed {
		o.verdict = allowed
	} else if r.burst != 0 {
		o.verdict = denied
	}
	return o
}

// A modeRow is a reservation, a dry run, or a check of a window or of a limit with a lockout.
type modeRow struct {
	name       string
	call       call // of cost 1 unless it has one
	before     state
	needsTrust bool
	outcome    outcome
	// gateway is the outcome if a gateway forwards the call as its client's query. The zero value leaves gateways out.
	gateway outcome
	inPath  bool // only for gateways: the call is in the path, which their configuration sets
}

func modeRows() []modeRow {
	one, almost := state{used: 1}, state{used: size - 1}
	took, full := outcome{verdict: allowed, after: one}, outcome{verdict: denied, after: exhausted}
	locks := outcome{verdict: denied, locked: true, after: lockedOut}
	rows := []modeRow{
		{name: "reservation without a wait", call: call{Limit: "paced", MaxWaitMS: 1000}, outcome: took, gateway: took},
		{name: "reservation", call: call{Limit: "paced", MaxWaitMS: hourMS}, before: exhausted,
			outcome: outcome{verdict: allowed, waitHours: 1, after: state{used: size + 1}}},
		{name: "wait beyond max_wait_ms", call: call{Limit: "paced", MaxWaitMS: 1000}, before: exhausted, outcome: full, gateway: full},
		{name: "wait beyond max_wait", call: call{Limit: "paced", Cost: cost(3), MaxWaitMS: 9 * hourMS}, before: exhausted, outcome: full},
		{name: "wait without max_wait", call: call{Limit: "unpaced", MaxWaitMS: hourMS}, before: exhausted, outcome: full, gateway: full},
		{name: "dry run of a reservation", call: call{Limit: "paced", MaxWaitMS: hourMS, DryRun: true}, before: exhausted,
			outcome: outcome{verdict: allowed, waitHours: 1, after: exhausted}},

		{name: "dry run of several limits", call: call{Limits: []string{"window", "quota"}, DryRun: true},
			outcome: outcome{verdict: allowed}, gateway: took},
		{name: "denied dry run of several limits", call: call{Limits: []string{"locking-window", "quota"}, DryRun: true}, before: exhausted,
			outcome: full, gateway: locks},
		{name: "lockout by several limits", call: call{Limits: []string{"locking-window", "quota"}}, before: exhausted, outcome: locks, gateway: locks},

		{name: "inline window", call: call{Window: "20/24h", Cost: cost(2)}, needsTrust: true, outcome: outcome{verdict: allowed, after: state{used: 2}}},
		{name: "full inline window", call: call{Window: "20/24h"}, before: exhausted, needsTrust: true, outcome: full},
		{name: "dry run of an inline window", call: call{Window: "20/24h", DryRun: true}, needsTrust: true, outcome: outcome{verdict: allowed}},
		{name: "window beside a name", call: call{Limit: "window", Window: "1000/1s"}, before: exhausted,
			outcome: outcome{verdict: refused, after: exhausted}, gateway: full},
	}
	for _, kind := range kinds {
		rows = append(rows,
			modeRow{name: "dry run", call: call{Limit: kind, DryRun: true}, outcome: outcome{verdict: allowed}, gateway: took},
			modeRow{name: "denied dry run", call: call{Limit: kind, DryRun: true}, before: exhausted, outcome: full, gateway: full})
	}
	for _, kind := range lockingKinds {
		rows = append(rows,
			modeRow{name: "last token", call: call{Limit: kind}, before: almost,
				outcome: outcome{verdict: allowed, after: exhausted}, gateway: outcome{verdict: allowed, after: exhausted}},
			modeRow{name: "first denial", call: call{Limit: kind}, before: exhausted, outcome: locks, gateway: locks},
			modeRow{name: "denied dry run", call: call{Limit: kind, DryRun: true}, before: exhausted, outcome: full, gateway: locks},
			modeRow{name: "denied charge", call: call{Limit: kind, Charge: true}, before: exhausted, outcome: full},
			modeRow{name: "cost above the burst", call: call{Limit: kind, Cost: cost(size + 1)}, outcome: outcome{verdict: denied}},
			modeRow{name: "dry run of a locked key", call: call{Limit: kind, DryRun: true}, before: lockedOut, outcome: locks, gateway: locks},
			modeRow{name: "refund of a locked key", call: call{Limit: kind, Cost: cost(-size)}, before: lockedOut, needsTrust: true,
				outcome: outcome{verdict: allowed, locked: true, after: lockedOut}})
	}
	for _, r := range rows {
		if r.call.DryRun && !r.needsTrust {
			r.name, r.inPath, r.gateway = r.name+" in the path", true, r.outcome
			rows = append(rows, r)
		}
	}
	refusals := map[string]call{
		"negative wait":             {Limit: "paced", MaxWaitMS: -1},
		"wait for a quota":          {Limit: "quota", MaxWaitMS: 1},
		"wait for a window":         {Limit: "window", MaxWaitMS: 1},
		"wait for a slot":           {Limit: "slots", MaxWaitMS: 1},
		"wait for an inline window": {Window: "20/24h", MaxWaitMS: 1},
		"wait for several limits":   {Limits: []string{"paced", "unpaced"}, MaxWaitMS: 1},
		"wait for a charge":         {Limit: "paced", Charge: true, MaxWaitMS: 1},
		"wait for a refund":         {Limit: "paced", Cost: cost(-1), MaxWaitMS: 1},
		"dry run of a charge":       {Limit: "window", Charge: true, DryRun: true},
		"dry run of a refund":       {Limit: "window", Cost: cost(-1), DryRun: true},
		"dry run of two slots":      {Limit: "slots", Cost: cost(2), DryRun: true},
	}
	for _, name := range slices.Sorted(maps.Keys(refusals)) {
		rows = append(rows, modeRow{name: name, call: refusals[name], before: one, outcome: outcome{verdict: refused, after: one}})
	}
	return rows
}

// exists reports whether a front end of named limits can express the call.
func (r modeRow) exists(front frontEnd) bool {
	switch {
	case front.name == "gateway":
		return r.gateway != outcome{}
	case r.inPath:
		return false
	case front.name == "RESP":
		return r.call.Limits == nil && r.call.Window == "" && !r.call.Charge
	}
	return true
}

func (r modeRow) expected(c cell) outcome {
	switch {
	case !c.admitted(), !c.caller.trusted && (r.needsTrust || c.front.namesKeys):
		return outcome{verdict: refused, after: r.before}
	case c.front.name == "gateway":
		r.gateway.waitHours, r.gateway.locked = 0, false // only the state shows them
		return r.gateway
	}
	return r.outcome
}

// run sends the call of the row. The second of several limits must be charged only together with the first.
func (r modeRow) run(t *testing.T, c cell, operator, s *session) {
	first, second := target{operator, call{Limit: r.call.Limit, Key: s.key()}}, target{operator, call{Key: s.key()}}
	if r.call.Limits != nil {
		first.Limit, second.Limit = r.call.Limits[0], r.call.Limits[1]
		second.set(unused)
	} else if r.call.Limit == "" {
		first.Window = r.call.Window
	}
	first.set(r.before)
	if r.call.Cost == nil {
		r.call.Cost = cost(1)
	}
	if r.inPath {
		c.front.check = asConfiguredGateway
	}
	response := c.front.check(s, r.call)
	got, expected := response.outcome(first.state()), r.expected(c)
	if got != expected || response.lease != "" && got.after == r.before {
		t.Errorf("%s on %s over %s by %s: %+v and lease %q, expected %+v", r.name, first.Limit, c.front.name, s.name, got, response.lease, expected)
	}
	if second.Limit != "" {
		if other := second.state(); other.used != expected.after.used-r.before.used {
			t.Errorf("%s over %s by %s: the second limit has %+v", r.name, c.front.name, s.name, other)
		}
	}
}

// testModes sends each row through each front end of named limits and from each caller.
func testModes(t *testing.T, anonymous bool, nodes []*harness.Node) {
	// A reset clears the denial cache only of the node that receives it, so each cell stays on one node.
	operators, rows, cells := connectAll(t, withKey, nodes), modeRows(), 0
	stride := 1
	if !anonymous { // that only changes who is admitted, which a few rows show
		stride = 11
	}
	for _, who := range []caller{untrusted, trusted, withKey, withCheck, unidentified} {
		sessions := connectAll(t, who, nodes)
		for _, front := range namedFrontEnds(who) {
			c := cell{front: front, caller: who, anonymous: anonymous}
			for _, row := range rows {
				if !row.exists(front) {
					continue
				}
				if cells++; cells%stride == 0 {
					row.run(t, c, operators[cells%len(nodes)], sessions[cells%len(nodes)])
				}
			}
			if front.name == "gateway" && c.admitted() {
				testDelay(t, operators[0], sessions[0])
			}
		}
	}
	t.Logf("%d combinations", cells/stride)
}

// namedFrontEnds returns the front ends through which a caller can check named limits.
func namedFrontEnds(who caller) []frontEnd {
	return slices.DeleteFunc(slices.Clone(frontEnds), func(f frontEnd) bool {
		return f.pkg == "envoy" || f.name == "CL.THROTTLE" || f.pkg == "resp" && who.forwardedFor != ""
	})
}

// testDelay expects the node to sleep for a gateway until the next token is due.
func testDelay(t *testing.T, operator, s *session) {
	const interval = time.Second / 25
	start := time.Now()
	target{operator, call{Limit: "quick", Key: s.key()}}.set(state{used: 1})
	if r, took := asGateway(s, call{Limit: "quick", MaxWaitMS: 60_000}), time.Since(start); !r.allowed || took < interval {
		t.Errorf("a delayed request of %s: allowed %t after %v, expected to be allowed after %v or more", s.name, r.allowed, took, interval)
	}
}
