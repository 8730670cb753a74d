//go:build long

package admission

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A vendorRow is a check of one or two limits, with the state of each before and after it. A pause lasts for an hour.
type vendorRow struct {
	name          string
	call          call // with Limits, even if it has only one
	before, after [2]state
	response      response
}

// A response is what a caller learns from a result. Times are in hours.
type response struct {
	verdict     verdict
	wait, pause int64
	retry       int64 // only for a paused key
	locked      bool
}

func hours(ms int64) int64 { return (ms + hourMS/2) / hourMS }

var paused = state{paused: true}

func of(limits ...string) call { return call{Limits: limits} }

func (c call) pausing(ms int64) call {
	c.PauseMS = &ms
	return c
}

func (c call) waiting(ms int64) call {
	c.MaxWaitMS = ms
	return c
}

func (c call) dry() call {
	c.DryRun = true
	return c
}

func (c call) costing(costs ...int64) call {
	c.Costs = costs
	return c
}

type pair = [2]state

var (
	usedOne                  = state{used: 1}
	yes, no, invalid         = response{verdict: allowed}, response{verdict: denied}, response{verdict: refused}
	hasPaused, deniedByPause = response{verdict: allowed, pause: 1}, response{verdict: denied, pause: 1, retry: 1}
	startsAfterPause         = response{verdict: allowed, wait: 1, pause: 1}
)

func pauseRows() []vendorRow {
	rows := []vendorRow{
		{"pause beyond max_pause", of("lead").pausing(9 * hourMS), pair{}, pair{paused}, response{verdict: allowed, pause: 2}},
		{"shorter pause", of("lead").pausing(1), pair{paused}, pair{paused}, hasPaused},
		{"pause of 0", of("lead").pausing(0), pair{}, pair{}, yes},
		{"pause without max_pause", of("co-rate").pausing(hourMS), pair{}, pair{}, invalid},
		{"pause of slots", of("co-slots").pausing(hourMS), pair{}, pair{}, invalid},
		{"pause with a cost", of("lead", "co-quota").pausing(hourMS).costing(0, 1), pair{}, pair{}, invalid},
		{"dry run of a pause", of("lead").pausing(hourMS).dry(), pair{}, pair{}, invalid},
		{"pause of two limits", of("lead", "co-quota").pausing(hourMS), pair{}, pair{paused, paused}, hasPaused},
		{"pause of one of two limits", of("co-slots", "lead").pausing(hourMS), pair{}, pair{unused, paused}, hasPaused},
		{"pause of limits with two owners", of("lead", "window").pausing(hourMS), pair{}, pair{paused, paused}, hasPaused},
		{"pause in a lockout", of("co-locking").pausing(hourMS), pair{lockedOut}, pair{lockedOut}, response{verdict: allowed, locked: true}},
		{"pause of a banned key", of("co-banned").pausing(hourMS), pair{}, pair{}, hasPaused},
		{"pause beside a ban", of("co-banned", "lead").pausing(hourMS), pair{}, pair{unused, paused}, hasPaused},
		{"pause in shadow mode", of("co-trial").pausing(hourMS), pair{}, pair{paused}, yes},
		{"paused key in shadow mode", of("co-trial"), pair{paused}, pair{paused}, yes},
		{"beside a paused key in shadow mode", of("co-rate", "co-trial"), pair{unused, paused}, pair{usedOne, paused}, yes},
		{"paused key with two owners", of("quota", "lead"), pair{unused, paused}, pair{unused, paused}, deniedByPause},
		{"wait within a pause", of("lead").waiting(1000), pair{paused}, pair{paused}, deniedByPause},
		{"wait for the end of a pause", of("lead").waiting(2 * hourMS), pair{paused}, pair{paused}, startsAfterPause},
	}
	for _, limit := range []string{"lead", "co-quota", "co-window", "co-locking"} {
		rows = append(rows,
			vendorRow{"pause", of(limit).pausing(hourMS), pair{}, pair{paused}, hasPaused},
			vendorRow{"paused key", of(limit), pair{paused}, pair{paused}, deniedByPause},
			vendorRow{"dry run of a paused key", of(limit).dry(), pair{paused}, pair{paused}, deniedByPause},
			vendorRow{"beside a paused key", of("co-slots", limit), pair{unused, paused}, pair{unused, paused}, deniedByPause})
	}
	return rows
}

func oneStepRows() []vendorRow {
	locks := response{verdict: denied, locked: true}
	rows := []vendorRow{
		{"costs", of("lead", "co-quota").costing(2, 3), pair{}, pair{{used: 2}, {used: 3}}, yes},
		{"refund", of("lead", "co-quota").costing(-1, -1), pair{usedOne, usedOne}, pair{}, yes},
		{"lockout", of("lead", "co-locking"), pair{unused, exhausted}, pair{unused, lockedOut}, locks},
		{"locked key", of("lead", "co-locking"), pair{unused, lockedOut}, pair{unused, lockedOut}, locks},
		{"no lockout by the other limit", of("lead", "co-locking"), pair{exhausted}, pair{exhausted}, no},
		{"ban", of("lead", "co-banned"), pair{}, pair{}, no},
		{"denial in shadow mode", of("lead", "co-trial"), pair{unused, exhausted}, pair{usedOne, exhausted}, yes},
		{"denial beside shadow mode", of("lead", "co-trial"), pair{exhausted}, pair{exhausted}, no},
	}
	for _, limit := range []string{"co-rate", "co-quota", "co-window", "co-slots"} {
		rows = append(rows,
			vendorRow{"both allow", of("lead", limit), pair{}, pair{usedOne, usedOne}, yes},
			vendorRow{"dry run", of("lead", limit).dry(), pair{}, pair{}, yes},
			vendorRow{"the first denies", of("lead", limit), pair{exhausted}, pair{exhausted}, no},
			vendorRow{"the second denies", of("lead", limit), pair{unused, exhausted}, pair{unused, exhausted}, no})
	}
	return rows
}

// A limit that waits for another one is charged as of the start, so it also loses what would refill until then.
func jointWaitRows() []vendorRow {
	both, waits := of("lead", "co-rate").waiting(9*hourMS), response{verdict: allowed, wait: 1}
	inDebt, two := state{used: size + 1}, state{used: 2}
	rows := []vendorRow{
		{"no wait", both, pair{}, pair{usedOne, usedOne}, yes},
		{"wait for the first", both, pair{exhausted}, pair{inDebt, two}, waits},
		{"wait for the second", both, pair{unused, exhausted}, pair{two, inDebt}, waits},
		{"dry run of a wait", both.dry(), pair{exhausted}, pair{exhausted}, waits},
		{"wait beyond max_wait_ms", both.waiting(1000), pair{exhausted}, pair{exhausted}, no},
		{"wait beyond the shorter max_wait", both.costing(3, 1), pair{exhausted}, pair{exhausted}, no},
		{"wait for the end of a pause", both, pair{paused}, pair{paused, two}, startsAfterPause},
		{"wait beside a ban", of("lead", "co-banned").waiting(hourMS), pair{exhausted}, pair{exhausted}, no},
		{"no wait for shadow mode", of("lead", "co-trial").waiting(hourMS), pair{unused, exhausted}, pair{usedOne, inDebt}, yes},
	}
	for _, limit := range []string{"co-quota", "co-window", "co-slots", "co-locking", "paced"} {
		rows = append(rows, vendorRow{"wait that is impossible", of("lead", limit).waiting(hourMS), pair{}, pair{}, invalid})
	}
	return rows
}

func (r vendorRow) needsTrust() bool {
	return r.call.PauseMS != nil || r.call.Costs != nil && r.call.Costs[0] < 0
}

func (r vendorRow) waitsJointly() bool { return r.call.MaxWaitMS > 0 && len(r.call.Limits) > 1 }

// exists reports whether the front end can express the call, and the backend can have the states before it.
func (r vendorRow) exists(c cell) bool {
	onlyTakes := r.call.PauseMS == nil && r.call.Costs == nil
	switch {
	case c.inRedis && (r.before[0].paused || r.before[1].paused):
		return false
	case c.front.name == "gateway":
		return onlyTakes && r.call.MaxWaitMS == 0 // it would sleep for hours: see testJointDelay
	case c.front.name == "RESP":
		return onlyTakes && len(r.call.Limits) == 1
	}
	return true
}

func (r vendorRow) expected(c cell) (response, pair) {
	pauses := r.call.PauseMS != nil && *r.call.PauseMS > 0
	switch {
	case !c.admitted(), !c.caller.trusted && (r.needsTrust() || c.front.namesKeys), c.inRedis && (pauses || r.waitsJointly()):
		return invalid, r.before
	case c.front.name == "gateway":
		r.response.locked, r.response.pause = false, 0 // only the state shows them
	case c.front.name == "RESP":
		r.response.pause = 0
	}
	return r.response, r.after
}

func (r vendorRow) run(t *testing.T, c cell, operator, s *session) {
	var targets []target
	for i, limit := range r.call.Limits {
		if limit == "co-banned" { // a ban hides the bucket
			targets = append(targets, target{})
			continue
		}
		targets = append(targets, target{operator, call{Limit: limit, Key: s.key()}})
		targets[i].set(r.before[i])
	}
	sent := r.call
	if len(sent.Limits) == 1 {
		sent.Limit, sent.Limits = sent.Limits[0], nil
	}
	if sent.PauseMS == nil && sent.Costs == nil {
		sent.Cost = cost(1)
	}
	if c.front.name == "gateway" {
		c.front.check = asConfiguredGateway
	}
	expected, expectedAfter := r.expected(c)
	res := c.front.check(s, sent)
	got := response{verdict: refused, wait: hours(res.waitMS), pause: hours(res.pausedMS), locked: res.locked}
	if res.allowed {
		got.verdict = allowed
	} else if res.retry != 0 {
		got.verdict = denied
	}
	if expected.retry != 0 {
		got.retry = hours(1000 * res.retry)
	}
	var after pair
	for i, b := range targets {
		if b.operator != nil {
			after[i] = b.stateBehindPause()
		}
		if b.Limit == "co-trial" && expectedAfter[i].paused { // shadow mode reports no pause, only the tokens that one would withhold
			expectedAfter[i] = exhausted
		}
	}
	if got != expected || after != expectedAfter {
		t.Errorf("%s on %v over %s by %s: %+v and %+v, expected %+v and %+v", r.name, r.call.Limits, c.front.name, s.name, got, after, expected, expectedAfter)
	}
}

// stateBehindPause ends the pause of a bucket, if it has one, to see what was taken meanwhile. The unlock
// clears reservations that start after the pause.
func (b target) stateBehindPause() state {
	s := b.state()
	if s.paused {
		b.operator.node.Operate("DELETE", "/v1/keys/"+b.Limit+"/lock?key="+url.QueryEscape(b.Key), "")
		s.used = b.state().used
	}
	return s
}

// testVendors sends pauses, and checks of colocated limits with and without a wait, through each front end of named limits.
// Envoy's rules and CL.THROTTLE have neither colocate_with nor max_pause.
func testVendors(t *testing.T, base cell, nodes []*harness.Node) {
	operators, cells := connectAll(t, withKey, nodes), 0
	rows := slices.Concat(pauseRows(), oneStepRows(), jointWaitRows())
	for _, who := range []caller{untrusted, trusted, withKey, withCheck, unidentified} {
		// The other callers and anonymous: false only change who is admitted and trusted, which a few rows show.
		stride := 7
		if base.anonymous && (who == untrusted || who == trusted) {
			stride = 1
		}
		sessions := connectAll(t, who, nodes)
		for _, n := range nodes { // an edit applies at once only on the node that receives it
			n.Operate("PUT", "/v1/keys/co-banned/ban?key="+who.key(), `{"for":"1h"}`)
		}
		for _, front := range namedFrontEnds(who) {
			c := base
			c.front, c.caller = front, who
			for i, row := range rows {
				if i%stride == 0 && row.exists(c) {
					cells++ // a reset clears the denial cache only of the node that receives it, so each cell stays on one node
					row.run(t, c, operators[cells%len(nodes)], sessions[cells%len(nodes)])
				}
			}
			if front.name == "gateway" && c.admitted() {
				testJointDelay(t, c, operators[0], sessions[0])
			}
		}
		testNoOtherWayToPause(t, operators[0], sessions[0])
	}
	t.Logf("%d combinations", cells)
	if base.inRedis {
		for _, c := range []call{of("lead").pausing(1), of("lead", "co-rate").waiting(1)} {
			if a := operators[0].check(c); a.Error == nil || !strings.Contains(a.Error.Message, "Redis mode") {
				t.Errorf("%+v: %+v, expected an error that names Redis mode", c, a.Error)
			}
		}
	}
}

// testJointDelay expects the node to sleep for a gateway until both rates have a token. In Redis mode the request is denied
// at once, since an error would make the gateway fail open.
func testJointDelay(t *testing.T, c cell, operator, s *session) {
	if c.inRedis {
		target{operator, call{Limit: "lead", Key: s.key()}}.set(exhausted)
		if r := asConfiguredGateway(s, of("co-rate", "lead").waiting(2*hourMS)); r.allowed || hours(1000*r.retry) != 1 {
			t.Errorf("a request of %s for two rates: %+v, expected a denial for an hour", s.name, r)
		}
		return
	}
	const interval = time.Second / 25
	start := time.Now()
	target{operator, call{Limit: "co-quick", Key: s.key()}}.set(usedOne)
	if r, took := asGateway(s, of("quick", "co-quick").waiting(60_000)), time.Since(start); !r.allowed || took < interval {
		t.Errorf("a request of %s for two rates: allowed %t after %v, expected to be allowed after %v or more", s.name, r.allowed, took, interval)
	}
}

// testNoOtherWayToPause sends pause_ms where it is no field. Only a trusted caller's query for /v1/check pauses a key.
func testNoOtherWayToPause(t *testing.T, operator, s *session) {
	b, field := target{operator, call{Limit: "lead", Key: s.key()}}, fmt.Sprint("pause_ms=", hourMS)
	b.set(unused)
	body := fmt.Appendf(nil, `{"limit":"lead","pause_ms":%d}`, hourMS)
	for _, path := range []string{"lead?" + field, "lead;" + field, "lead/;" + field + "?" + field, "lead,co-rate?" + field} {
		s.request("POST", "/v1/authorize/"+path, body, nil)
	}
	s.request("POST", "/v1/check?limit=lead&"+field, nil, nil)
	s.command("TOKENRING.CHECK lead %s 0 PAUSE_MS %d", s.key(), hourMS)
	if !s.trusted {
		s.request("GET", "/v1/check?limit=lead&"+field, nil, nil)
	}
	if b.state().paused {
		t.Errorf("%s has paused its key", s.name)
	}
}
