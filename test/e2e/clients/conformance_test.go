//go:build linux

package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// No period ends during a test. The quotas last a century, and the billing day is two weeks away.
const limits = `limits:
  - {name: default, rate: 1/h, burst: 3}
  - {name: large, rate: 1000000/s}
  - {name: twenty, rate: 0, burst: 20}
  - {name: rps, rate: 1/h, burst: 5, plans: {pro: {rate: 1/h, burst: 50}}}
  - {name: monthly, quota: 1000/month, anchor_day: 1, plans: {pro: {quota: 100000/month}}}
  - {name: tokens, quota: 1000/876000h}
  - {name: quota, quota: 20/876000h}
  - {name: window, window: 20/24h}
  - {name: locking, rate: 1/h, burst: 20, lockout: 1h}
  - {name: slots, concurrent: 40, hold: 1h}
  - {name: one, concurrent: 1, hold: 1h}
  - {name: brief, concurrent: 1, hold: 4s}
  - {name: paced, rate: 10/s, burst: 1, max_wait: 1m}
  - {name: polled, rate: 10/s, burst: 1}
`

type check = harness.Check

func cost(n int64) *int64 { return &n }

// count returns how many replies are allowed and how many are degraded. None may have failed.
func count(t *testing.T, replies []reply) (allowed, degraded int) {
	t.Helper()
	for _, r := range replies {
		if r.Failure != "" {
			t.Errorf("a call has failed: %s", r.Failure)
		}
		if r.Allowed {
			allowed++
		}
		if r.Degraded {
			degraded++
		}
	}
	return allowed, degraded
}

// A scenario uses a client of a healthy cluster, and one of its nodes.
type scenario func(t *testing.T, c client, n *harness.Node)

func TestTokens(t *testing.T) {
	const token = "asks-for-others-0002"
	file := filepath.Join(t.TempDir(), "tokens.yaml")
	must(t, os.WriteFile(file, []byte("tokens: [{name: service, token: "+token+", may: [key]}]"), 0o600))
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits, Flags: []string{"--tokens", file, "--trusted-callers", "192.0.2.1"}}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		for sent, failure := range map[string]string{"": "permission_denied", "some-other-token-0003": "unauthenticated", token: "", token + "\n": ""} {
			c := d.connectWith(command{URLs: d.urls(n), Policy: "allow", TimeoutMS: patient.Milliseconds(), Token: sent})
			if r := c.call("check", check{Limit: "twenty", Key: "k"}); r.Failure != failure || r.Degraded {
				t.Errorf("token %q: %+v, expected the failure %q", sent, r, failure)
			}
		}
	})
}
