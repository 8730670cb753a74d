//go:build long

package admission

import (
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// The sizes of the limits for these tests.
const freeSize, proSize, tokensSize = 1000, 5000, 9000

var (
	// The trusted proxy forwards its request and its headers.
	proxied = caller{name: "client of the proxy", addr: unidentified.addr, forwardedFor: "192.0.2.9"}
	// It claims that its request has passed the trusted proxy.
	impostor = caller{name: "impostor", addr: "127.0.0.8", forwardedFor: unidentified.addr}
)

// key returns the key of a check that names none.
func (c caller) key() string {
	if c == proxied {
		return c.forwardedFor
	}
	return c.addr
}

// An effect is what a check does to the limits tiers and tokens. The zero value is that of a refusal.
type effect struct {
	burst         int64 // in the response
	tiers, tokens int64 // taken
}

// A fieldRow is a check that tries to choose its plan or its costs.
type fieldRow struct {
	name       string
	call       call
	header     []string // values of X-Plan
	needsTrust bool
	effect     effect
	// Gateways cannot send these fields, so they are ignored.
	gateway, fromProxy effect
}

var (
	asFree, asPro, oneEach = effect{freeSize, 1, 0}, effect{proSize, 1, 0}, effect{freeSize, 1, 1}

	ofTiers = call{Limit: "tiers", Cost: new(int64(1))}
	both    = []string{"tiers", "tokens"}
)

var fieldRows = []fieldRow{
	{name: "plan", call: call{Limit: "tiers", Cost: new(int64(1)), Plan: "pro"}, needsTrust: true,
		effect: asPro, gateway: asFree, fromProxy: asFree},
	{name: "plan of several limits", call: call{Limits: both, Plan: "pro"}, needsTrust: true,
		effect: effect{proSize, 1, 1}, gateway: oneEach, fromProxy: oneEach},
	{name: "header", call: ofTiers, header: []string{"pro"}, effect: asFree, gateway: asFree, fromProxy: asPro},
	{name: "repeated header", call: ofTiers, header: []string{"pro", "pro"}, effect: asFree, gateway: asFree, fromProxy: asFree},
	{name: "costs", call: call{Limits: both, Costs: []int64{2, 3}}, effect: effect{freeSize, 2, 3}, gateway: oneEach, fromProxy: oneEach},
	{name: "negative costs", call: call{Limits: both, Costs: []int64{0, -1}}, needsTrust: true,
		effect: effect{freeSize, 0, -1}, gateway: oneEach, fromProxy: oneEach},
	{name: "mixed costs", call: call{Limits: both, Costs: []int64{1, -1}}, gateway: oneEach, fromProxy: oneEach},
}

func (r fieldRow) expected(c cell) effect {
	switch {
	case !c.admitted():
		return effect{}
	case c.front.name == "gateway" && c.caller.addr == unidentified.addr:
		return r.fromProxy
	case c.front.name == "gateway":
		return r.gateway
	case !c.caller.trusted && (r.needsTrust || c.front.namesKeys):
		return effect{}
	}
	return r.effect
}

// testFields sends plans, billing days and costs through each front end and from each caller. Envoy's service and
// CL.THROTTLE have no named limits, and so none of these.
func testFields(t *testing.T, anonymous bool, nodes []*harness.Node) {
	operator, cells := connect(t, withKey, nodes[0]), 0
	for _, who := range []caller{untrusted, trusted, withKey, withCheck, unidentified, proxied, impostor} {
		sessions, before := connectAll(t, who, nodes), effect{}
		for _, front := range namedFrontEnds(who) {
			c := cell{front: front, caller: who, anonymous: anonymous}
			for _, row := range fieldRows {
				if front.pkg == "resp" && (row.header != nil || row.call.Limits != nil) {
					continue
				}
				cells++
				burst := front.check(sessions[cells%len(sessions)].withPlans(row.header), row.call).burst
				after := effect{
					tiers:  target{operator, call{Limit: "tiers", Key: who.key()}}.check(0).Used,
					tokens: tokensSize - inspectKey(operator, "GET", "tokens", who.key()),
				}
				if got, expected := (effect{burst, after.tiers - before.tiers, after.tokens - before.tokens}), row.expected(c); got != expected {
					t.Errorf("%s over %s by %s: %+v, expected %+v", row.name, front.name, who.name, got, expected)
				}
				before = after
			}
			c.testBillingDay(t, sessions[cells%len(sessions)])
		}
	}
}

func (c cell) testBillingDay(t *testing.T, s *session) {
	end := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 10)
	if end.Day() == 1 { // the limit's own
		end = end.AddDate(0, 0, 1)
	}
	check := call{Limit: "billed", Cost: new(int64(1)), AnchorDay: end.Day()}
	if c.caller.trusted {
		check.Key = s.addr + strings.ReplaceAll(c.front.name, " ", "-") // a period with usage would keep its end
	}
	r, gateway := c.front.check(s, check), c.front.name == "gateway"
	moved := time.Now().Add(time.Duration(r.reset)*time.Second).Sub(end).Abs() < time.Hour
	if r.allowed != (c.admitted() && (c.caller.trusted || gateway)) || moved != (r.allowed && !gateway) {
		t.Errorf("anchor_day over %s by %s: allowed %t, and the period ends on that day: %t", c.front.name, s.name, r.allowed, moved)
	}
}
