package kubernetes

import (
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The rules of the manual hold for the callers that are named, and a change of them needs no restart.
func TestEnvoyRules(t *testing.T) {
	example := documented(t, "envoyRules:")
	t.Run("another caller", func(t *testing.T) {
		c := newCloud(t, parse(t, example))
		p := c.start(0)
		c.waitReady(p)
		if status := c.call(p, "shop", "user", "ann"); status != http.StatusForbidden {
			t.Errorf("a private address outside envoy-callers gets %d", status)
		}
	})
	t.Run("a change", func(t *testing.T) {
		example := strings.Replace(example, "10.244.0.0/16", outside, 1)
		c := newCloud(t, parse(t, example))
		p := c.start(0)
		c.waitReady(p)
		allowed := func(domain string) bool { return c.call(p, domain, "user", "ann") == http.StatusOK }
		if !allowed("shop") {
			t.Fatal("the first call is not allowed")
		}
		wait.For(t, harness.Slow, "a denial", func() bool { return c.call(p, "shop", "user", "ann") == http.StatusTooManyRequests })

		more := "unlimited: true}}\n  - {domain: blog, descriptors: [{key: user, rate_limit: {unit: day}}]}"
		changed := decode(t, rendered(t, parse(t, strings.Replace(example, "unit: hour, requests_per_unit: 20}}", more, 1))))
		if !reflect.DeepEqual(changed.pod, c.objects.pod) {
			t.Error("a change of the rules would replace the pods")
		}
		c.project(p, "/etc/tokenring/envoy", changed.rules.Data, 0o644)
		wait.For(t, harness.Slow, "the changed rule and the new domain", func() bool { return allowed("shop") && !allowed("blog") })
	})
}
