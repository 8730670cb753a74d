package admin

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/node"
)

func TestEditsWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := handlerWithUsage(t, `limits: [{name: api, quota: 9/day, lockout: 1h, plans: {pro: {quota: 99/day}}},
  {name: paid, rate: 9/s, identify: header:Authorization, secret: true}]`, node.Check{Limit: "api", Key: "spent", Cost: 9})
		for _, c := range []struct{ request, body, warning string }{
			{"PUT limits/api/overrides?key=acme", `{"quota":"5/day"}`, ""},
			{"PUT limits/api/overrides?key=pro:*", `{"quota":"5/day"}`, "key: contains *"},
			{"PATCH limits/paid/overrides?key=abc", `{"burst":2}`, "write Bearer before it"},
			{"PUT limits/paid/overrides?key=Bearer+abc", `{"origin":"command","warnings":["as it was read"],"burst":2}`, ""},
			{"PUT keys/api/ban?key=10.0.0.0/8", "", ""},
			{"PUT limits/api/overrides?key=::ffff:10.0.0.1", `{"quota":"5/day"}`, "stays banned"},
			{"DELETE keys/api/lock?key=spent", "", "was not locked"},
			{"DELETE keys/api/lock?key=spent", "", "locks it again"},
			{"DELETE keys/api?key=spent", "", ""},
			{"DELETE keys/api?key=spelt", "", "check its spelling"},
			{"PUT limits/api", `{"quota":"9/day"}`, "plans: checks that still name pro"},
			{"PUT limits", "limits: [{name: other, quota: 9/hour, timezone: Europe/Berlin}]", "other: timezone: has no effect"},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			expectWarning(t, h, method, "/v1/"+path, c.body, c.warning)
		}
	})
}
