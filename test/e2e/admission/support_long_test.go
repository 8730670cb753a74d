//go:build long

package admission

import (
	"net/url"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// testSupport bans, unlocks and grants through the admin port, and expects each front end of named limits to follow.
func testSupport(t *testing.T, anonymous bool, nodes []*harness.Node) {
	operators, cells := connectAll(t, withKey, nodes), 0
	for _, who := range []caller{untrusted, withKey} {
		sessions := connectAll(t, who, nodes)
		for _, front := range namedFrontEnds(who) {
			if !(cell{front: front, caller: who, anonymous: anonymous}).admitted() || front.namesKeys && !who.trusted {
				continue
			}
			cells++
			// An edit applies at once only on the node that receives it.
			operator, s := operators[cells%len(nodes)], sessions[cells%len(nodes)]
			edit := func(method, limit, what, body string) {
				s.node.Operate(method, "/v1/keys/"+limit+"/"+what+"?key="+url.QueryEscape(s.key()), body)
			}
			expect := func(when, limit string, allowed bool, after state) {
				t.Helper()
				r := front.check(s, call{Limit: limit, Cost: cost(1)})
				if when == "banned" {
					edit("DELETE", limit, "ban", "")
				}
				if got := (target{operator, call{Limit: limit, Key: s.key()}}).state(); r.allowed != allowed || got != after {
					t.Errorf("%s, %s over %s by %s: allowed %t and %+v, expected %t and %+v", when, limit, front.name, s.name, r.allowed, got, allowed, after)
				}
			}
			begin := func(limit string, from state) { target{operator, call{Limit: limit, Key: s.key()}}.set(from) }

			for _, limit := range slices.Concat(kinds, lockingKinds, []string{"trial"}) {
				begin(limit, state{used: 1})
				edit("PUT", limit, "ban", `{"for":"1h"}`)
				expect("banned", limit, false, state{used: 1})
				expect("unbanned", limit, true, state{used: 2})
			}
			for _, limit := range lockingKinds {
				begin(limit, lockedOut)
				edit("DELETE", limit, "lock", "")
				if limit != "locking-quota" {
					expect("unlocked", limit, true, state{used: 1})
					continue
				}
				edit("PUT", limit, "grant", `{"amount":1}`)
				expect("unlocked with a grant", limit, true, exhausted)
				expect("after the grant", limit, false, lockedOut)
				edit("DELETE", limit, "grant", "")
			}
		}
	}
}
