//go:build linux

package clients

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A node that has stalled for its read timeout responds like this.
func TestRequestTimeoutFollowsThePolicy(t *testing.T) {
	stalled := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"error":{"code":"invalid_argument","message":"the request did not arrive within 10s"}}`, http.StatusRequestTimeout)
	}))
	t.Cleanup(stalled.Close)
	each(t, overHTTP, func(t *testing.T, d *driver) {
		r := d.connectAt("allow", patient, stalled.Listener.Addr().String()).call("check", check{Limit: "rps", Key: "k"})
		if !r.Allowed || !r.Degraded {
			t.Errorf("%+v, expected the failure policy", r)
		}
	})
}

func TestFailurePolicies(t *testing.T) {
	cluster := harness.Start(t, harness.Config{Nodes: 1, Limits: limits})
	live, down := cluster.Nodes()[0], []*harness.Node{cluster.Add(), cluster.Add()}
	each(t, all, func(t *testing.T, d *driver) {
		both := check{Limits: []string{"rps", "tokens"}, Key: "k"}
		for policy, failure := range map[string]string{"allow": "", "deny": "", "raise": "unavailable"} {
			r := d.connect(policy, patient, down...).call("check", both)
			if r.Failure != failure || r.Allowed != (policy == "allow") || failure == "" && (!r.Degraded || len(r.Results) != 2) {
				t.Errorf("%s: %+v", policy, r)
			}
		}
		d.log.await(t, "rate limit (check failed|not checked).*"+d.urls(down[0])[0])

		c, begin := d.connect("allow", patient, down...), time.Now()
		if allowed, _ := count(t, together(2, func(int) reply { return c.call("wait", check{Limit: "paced", Key: "k"}) })); allowed != 2 ||
			time.Since(begin) < 995*time.Millisecond {
			t.Errorf("%d waits were allowed in %v, expected one per second", allowed, time.Since(begin))
		}
		c = d.connect("raise", patient, down[0], live, down[1])
		if allowed, _ := count(t, together(30, func(int) reply { return c.call("check", check{Limit: "quota", Key: "k"}) })); allowed != 20 {
			t.Errorf("%d allowed through the only node that runs, expected 20", allowed)
		}
	})
}
