package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// A protectedPort is the admin port of a node with --protect-usage and the billed quota api.
type protectedPort struct {
	*node.Node
	t         *testing.T
	handler   http.Handler
	isolated  bool
	afterNext func(*node.Answer) // runs once, after the port's next call of the limiter
	recorded  []int64            // the usage of the key k at each RecordReset
	saveError error
}

func (p *protectedPort) Protects() bool       { return true }
func (p *protectedPort) IsBilled(string) bool { return true }

func (p *protectedPort) RecordReset(_, _ string) error {
	p.recorded = append(p.recorded, p.spend(0).Used)
	return p.saveError
}

func (p *protectedPort) Check(ctx context.Context, waited time.Duration, checks []node.Check, responses []node.Answer) {
	p.Node.Check(ctx, waited, checks, responses)
	if p.afterNext != nil {
		p.afterNext(&responses[0])
		p.afterNext = nil
	}
}

func (p *protectedPort) spend(cost int64) node.Answer {
	responses := make([]node.Answer, 1)
	p.Node.Check(p.t.Context(), 0, []node.Check{{Limit: "api", Key: "k", Cost: cost}}, responses)
	return responses[0]
}

func (p *protectedPort) reset(query string, status int, text string) (body string) {
	p.t.Helper()
	w := httptest.NewRecorder()
	p.handler.ServeHTTP(w, httptest.NewRequest(http.MethodDelete, here+"/v1/keys/api?key=k"+query, nil))
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		p.t.Errorf("%q: %d %s, expected %d and %s", query, w.Code, w.Body, status, text)
	}
	return w.Body.String()
}

func TestResetOfABilledQuota(t *testing.T) {
	for name, c := range map[string]struct {
		run      func(*protectedPort)
		used     int64
		recorded []int64
	}{
		"a check overtakes it": {used: 3, run: func(p *protectedPort) {
			p.afterNext = func(*node.Answer) { p.spend(3) }
			p.reset("", 200, `"erased":0`)
		}},
		"degraded": {run: func(p *protectedPort) {
			p.afterNext = func(a *node.Answer) { a.Degraded = true }
			p.reset("", 409, `"billed_usage"`)
		}},
		"isolated": {run: func(p *protectedPort) {
			p.isolated = true
			p.reset("", 409, `"billed_usage"`)
		}},
		"only a lockout": {used: 1, run: func(p *protectedPort) {
			for _, cost := range []int64{10, 1, -10} {
				p.spend(cost)
			}
			p.reset("", 200, `"unlocked":1`)
			p.spend(1)
		}},
		"not discarded": {used: 3, run: func(p *protectedPort) {
			p.spend(3)
			p.reset("&discard_usage=false", 409, "key grant")
			p.reset("&discard_usage", 400, "expected true or false")
			p.reset("&discard_usage=yes", 400, "expected true or false")
			p.reset("&discard_usage=true&discard_usage=false", 400, "expected it once")
		}},
		"discarded": {recorded: []int64{3, 0}, run: func(p *protectedPort) {
			p.spend(3)
			p.saveError = errors.New("disk full")
			body := p.reset("&discard_usage=true", 200, "disk full")
			golden.Text(p.t, "", regexp.MustCompile(`"warnings":\[.*?\]`).FindString(body))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				set, err := limits.Parse([]byte("limits: [{name: api, quota: 10/month, keep_usage: 1d, lockout: 1h}]"), limits.Allow)
				if err != nil {
					t.Fatal(err)
				}
				store := node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))
				p := &protectedPort{t: t, Node: node.New(node.Config{ID: "a", Limits: set, Store: store})}
				registry := limits.NewRegistry(limits.RegistryConfig{Read: set, Isolated: func() bool { return p.isolated }})
				p.handler = Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry, Limiter: p, Billing: p})
				c.run(p)
				if used := p.spend(0).Used; used != c.used || !slices.Equal(p.recorded, c.recorded) {
					t.Errorf("used %d and recorded at %v, expected %d and %v", used, p.recorded, c.used, c.recorded)
				}
			})
		})
	}
}

func TestRefusedEditNamesItsField(t *testing.T) {
	w := httptest.NewRecorder()
	respondError(w, &limits.BilledUsageError{Limit: "api", Field: "secret"})
	if w.Code != http.StatusConflict || !strings.Contains(w.Body.String(), `"fields":["secret"]`) {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestNodesThatDifferInProtection(t *testing.T) {
	found := checkup.OfSetups(checkup.Setups{
		{Node: "a", Reply: checkup.Setup{ProtectUsage: new(true)}}, {Node: "b", Reply: checkup.Setup{ProtectUsage: new(false)}},
	}, false)
	result := evaluate(checkup.Check{Name: checkup.Protection}, found, nil)
	if result.Status != statusFailed || !strings.Contains(fmt.Sprint(result), "set on a, but not on b") {
		t.Errorf("%+v", result)
	}
}

func TestOnlyAnAdminOverridesProtection(t *testing.T) {
	tokens, err := identity.ParseTokens([]byte("tokens: [{name: helpdesk, token: helps-the-customers, may: [support]}]"))
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("DELETE /v1/keys/{limit}", func(http.ResponseWriter, *http.Request) {})
	for protects, status := range map[bool]int{true: http.StatusForbidden, false: http.StatusOK} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodDelete, here+"/v1/keys/api?key=k&discard_usage=true", nil)
		r.Header.Set("Authorization", "Bearer helps-the-customers")
		authorize(tokens, protects, mux).ServeHTTP(w, r)
		if w.Code != status {
			t.Errorf("with protection %t: %d %s, expected %d", protects, w.Code, w.Body, status)
		}
	}
}
