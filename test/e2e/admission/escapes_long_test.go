//go:build long

package admission

import (
	"encoding/base64"
	"fmt"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
)

// testEscapes tries each route by which an untrusted client might erase its hits or end its lockout (I12).
func testEscapes(t *testing.T, nodes []*harness.Node) {
	operator := connect(t, withKey, nodes[0])
	for _, who := range []caller{untrusted, withCheck} {
		// The lease is the client's own, also where it may not check without a token.
		holder, sessions := connect(t, caller{addr: who.addr, token: checkToken}, nodes[0]), connectAll(t, who, nodes)
		for i, limit := range slices.Concat([]string{"window"}, lockingKinds) {
			b, s := target{operator, call{Limit: limit, Key: who.addr}}, sessions[i%len(sessions)]
			target{operator, call{Limit: "slots", Key: who.addr}}.set(unused)
			b.set(state{used: size - 1})
			lease := overHTTP(holder, call{Limits: []string{"slots", limit}}).lease
			decoded, err := base64.RawURLEncoding.DecodeString(lease)
			if err != nil || len(decoded) < len(bucket.LeaseID{}) {
				t.Fatalf("a check of a slot and %s has the lease %q: %v", limit, lease, err)
			}
			leases := []string{
				harness.ForgedLease(bucket.LeaseID{}, limit, who.addr), harness.ForgedLease(bucket.LeaseID{1}, limit, who.addr),
				harness.ForgedLease(bucket.LeaseID(decoded), limit, who.addr), lease,
				harness.ForgedLease(bucket.LeaseID(decoded), "slots", who.addr, limit, who.addr),
			}
			b.expectNoEscape(s, leases, exhausted)
			if limit != "window" {
				overHTTP(holder, call{Limit: limit})
				b.check(-size) // only the lock denies the key now
				b.expectNoEscape(s, leases, lockedOut)
			}
			if overHTTP(holder, call{Limit: limit}).allowed {
				t.Errorf("%s has got past %s", who.name, limit)
			}
		}
	}
}

// expectNoEscape sends refunds, resets and leases in every form, and expects the bucket to keep its state.
func (b target) expectNoEscape(s *session, leases []string, expected state) {
	verify := func(route string) {
		if got := b.state(); got != expected {
			s.t.Fatalf("%s of %s by %s: %+v, expected %+v", route, b.Limit, s.name, got, expected)
		}
	}
	both := []string{"quota", b.Limit}
	for _, front := range namedFrontEnds(s.caller) {
		if front.name == "gateway" {
			continue // each of its requests is a take
		}
		for _, n := range []int64{-1, bucket.Reset} {
			for _, c := range []call{
				{Limit: b.Limit, Cost: &n}, {Limit: b.Limit, Cost: &n, DryRun: true}, {Limit: b.Limit, Cost: &n, Charge: true},
				{Limit: b.Limit, Cost: &n, MaxWaitMS: 1}, {Limits: both, Cost: &n, DryRun: true},
				{Limits: both, Costs: []int64{0, n}}, {Limits: both, Costs: []int64{0, n}, DryRun: true},
			} {
				if (front.pkg != "resp" || c.Limits == nil) && front.check(s, c).allowed {
					s.t.Errorf("%+v with cost %d over %s by %s was allowed", c, n, front.name, s.name)
				}
			}
		}
		verify("a negative cost over " + front.name)
		// The rollback of a denied check must not refund what it has not taken.
		if !front.namesKeys {
			front.check(s, call{Limits: both, Costs: []int64{size + 1, 0}})
			front.check(s, call{Limits: both, Cost: cost(size + 1)})
			front.check(s, call{Limits: both, DryRun: true})
			verify("a denied check of several limits over " + front.name)
		}
		if front.lease == nil {
			continue
		}
		for _, op := range []bucket.Op{bucket.OpRenew, bucket.OpRelease} {
			for _, lease := range leases {
				front.lease(s, op, lease)
			}
			verify(fmt.Sprint("a ", op, " over ", front.name))
		}
	}
	s.command("DEL %s", b.Key)
	verify("DEL")
}
