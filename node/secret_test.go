package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

func setSecret(t *testing.T, n *Node, secret bool) {
	t.Helper()
	const file = "limits: [{name: jobs, concurrent: 1, secret: %t, overrides: [{key: vip, concurrent: 5}]}]"
	set, err := limits.Parse(fmt.Appendf(nil, file, secret), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n.SetLimits(set)
}

// A lease is released once after secret was switched. Turning secret on also clears the readable keys from top.
func TestLeaseOutlivesASwitchOfSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, secret := range []bool{false, true} {
			n, c := cluster(t, Config{}), Check{Limit: "jobs", Key: "made-up", Cost: 1}
			setSecret(t, n, !secret)
			lease := n.one(t.Context(), c).Lease
			n.one(t.Context(), c) // denied
			setSecret(t, n, secret)
			if first, again := n.Release(t.Context(), lease), n.Release(t.Context(), lease); first != nil || !errors.Is(again, ErrNoLease) {
				t.Errorf("secret %t: released with %v, and again with %v", secret, first, again)
			}
			if top := fmt.Sprint(n.TopDenied("jobs")); strings.Contains(top, c.Key) {
				t.Errorf("secret %t: top has %s", secret, top)
			}
		}
	})
}

func TestOverrideWhileFilesDisagreeOnSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, secret := range []bool{false, true} {
			n, peers := pair(t, Config{})
			owner := cluster(t, Config{})
			peers.set("other", owner.Take)
			setSecret(t, n, secret)
			setSecret(t, owner, !secret)
			for _, key := range []string{"vip", bucket.Digest("vip")} {
				n.owners.(*holders).move(ring.Partition("jobs", key), ownership.Epoch{Counter: 1, Boot: bootOf("other")})
			}
			if a := n.one(t.Context(), Check{Limit: "jobs", Key: "vip", Cost: 1}); a.Node != "other" || a.Burst != 5 {
				t.Errorf("secret %t at the sender: %+v, want the override of 5 from the owner", secret, a)
			}
		}
	})
}
