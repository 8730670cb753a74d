package admin

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// oneEnvoyRule has a rule called shop.
type oneEnvoyRule struct{}

func (oneEnvoyRule) WriteRules(io.Writer) error { return nil }

func (oneEnvoyRule) CheckOf(limit, key string, cost int64) (node.Check, bool, error) {
	return node.Check{Limit: "api", Key: key, Cost: cost}, limit == "shop", nil
}

func TestKeysWithPlans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it is midnight on January 1
		set, err := limits.Parse([]byte(`limits: [{name: api, rate: 1/s}, {name: monthly, quota: 10/month, anchor_day: 1,
  plans: {pro: {quota: 100/month}, vip: {unlimited: true}}, overrides: [{key: big, plan: vip}]}]`), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		n := node.New(node.Config{ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{Read: set}), Limiter: n, Envoy: oneEnvoyRule{}})
		n.Check(t.Context(), 0, []node.Check{
			{Limit: "monthly", Key: "k", Cost: 40, Plan: "pro"}, {Limit: "monthly", Key: "big", Cost: 500}, {Limit: "monthly", Key: "2001:db8::1", Cost: 7, Plan: "vip"},
		}, make([]node.Answer, 3))
		for _, c := range []struct {
			request string
			status  int
			parts   string // of the body, separated by spaces; ! in front of one that must be missing
		}{
			{"GET monthly?key=k", 200, `"burst":100, "remaining":60, "used":40, "plan":"pro"`},
			{"GET monthly?key=k&plan=pro", 200, `"burst":100, "remaining":60, "used":40, "plan":"pro"`},
			{"GET monthly?key=k&plan=gold", 200, `"burst":10, "used":40, !"plan"`},
			{"GET monthly?key=k&plan=", 200, `"burst":100, "plan":"pro"`},
			{"GET monthly?key=big&plan=pro", 200, `"burst":-1, "used":500, "plan":"vip" "override":"big"`},
			{"GET monthly?key=2001:db8::1&plan=vip", 200, `"key":"2001:db8::1" "used":7,`},
			{"GET monthly?key=k&anchor_day=17", 200, `"reset_after_ms":2678400000,`}, // a period with usage keeps its end
			{"DELETE monthly?key=k&plan=pro", 200, `"remaining":100, "used":0, "plan":"pro"`},
			{"DELETE monthly?key=big", 200, `"burst":-1, "used":0,`},
			{"GET monthly?key=k", 200, `"remaining":100, "used":0,`},
			{"GET monthly?key=big", 200, `"used":0,`},

			{"GET monthly?plan=pro", 400, `"key:`},
			{"GET monthly?key=k&plan=a&plan=b", 400, `plan twice`},
			{"GET monthly?key=k&plan=%ff", 400, `"plan:`},
			{"GET monthly?key=k&tier=pro", 400, `tier anchor_day`},
			{"GET monthly?key=k&anchor_day=0", 400, `"anchor_day:`},
			{"GET monthly?key=k&anchor_day=x", 400, `"anchor_day:`},
			{"GET api?key=k&anchor_day=17", 400, `"anchor_day:`},
			{"GET shop?key=k&plan=pro", 400, `plan Envoy`},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(method, here+"/v1/keys/"+path, nil))
			for part := range strings.FieldsSeq(c.parts) {
				if text, missing := strings.CutPrefix(part, "!"); w.Code != c.status || strings.Contains(w.Body.String(), text) == missing {
					t.Errorf("%s: %d %s, expected %d and %s", c.request, w.Code, w.Body, c.status, part)
				}
			}
		}
	})
}
