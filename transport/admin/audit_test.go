package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/identity"
)

// An audited is the admin port of a node, with its audit log.
type audited struct {
	node.Store
	t       *testing.T
	handler http.Handler
	node    *node.Node
	limits  *limits.Registry
	log     bytes.Buffer
	down    bool   // the store fails
	silent  string // the store fails for this key
	leaves  bool   // the caller disconnects after the store has applied its request
	cancel  context.CancelFunc
}

func newAudited(t *testing.T, level slog.Level, file string) *audited {
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	tokens, err := identity.ParseTokens([]byte("tokens: [{name: operator, token: administrates-all, may: [admin]}]"))
	if err != nil {
		t.Fatal(err)
	}
	a := &audited{t: t, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}
	a.node = node.New(node.Config{ID: "a", Store: a, Limits: set})
	a.limits = limits.NewRegistry(limits.RegistryConfig{Node: "a", Read: set, OnChange: a.node.SetLimits})
	a.handler = Handler(Config{
		Metrics: prometheus.NewRegistry(), Limits: a.limits, Limiter: a.node, Tokens: tokens, Keyring: &growingKeyring{"k1"},
		Audit: slog.New(slog.NewJSONHandler(&a.log, &slog.HandlerOptions{Level: level})),
	})
	return a
}

func (a *audited) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	a.Store.Take(ctx, takes, outs)
	if a.leaves {
		a.cancel()
	}
	for i := range outs {
		if a.down || a.silent != "" && takes[i].Key == a.silent {
			outs[i] = bucket.Outcome{Err: node.ErrLate}
		} else if ctx.Err() != nil {
			outs[i] = bucket.Outcome{Err: ctx.Err()}
		}
	}
}

type growingKeyring []string

func (k *growingKeyring) Keys() ([]string, error) { return *k, nil }
func (k *growingKeyring) ChangeKeys(members.KeyChange, string) error {
	*k = append(*k, "k2")
	return nil
}

// send sends "METHOD path body", and returns the audit lines as "action limit key: old -> new".
func (a *audited) send(request string) (lines []string) {
	a.t.Helper()
	a.log.Reset()
	parts := strings.SplitN(request+" ", " ", 3)
	ctx, cancel := context.WithCancel(a.t.Context())
	defer cancel()
	a.cancel = cancel
	r := httptest.NewRequestWithContext(ctx, parts[0], here+parts[1], strings.NewReader(parts[2]))
	r.Header.Set("Authorization", "Bearer administrates-all")
	a.handler.ServeHTTP(httptest.NewRecorder(), r)
	for line := range bytes.Lines(a.log.Bytes()) {
		var l struct {
			Msg, Via, Remote, Token, Action, Limit, Key, Old, New string
			Count, Changes                                        int
		}
		if err := json.Unmarshal(line, &l); err != nil || l.Msg != "audit" || l.Via != "admin" || l.Remote != r.RemoteAddr || l.Token != "operator" {
			a.t.Errorf("%s: line %s, error %v", request, line, err)
		}
		if l.Old == "" {
			lines = append(lines, fmt.Sprint(l.Action, " ", l.Count+l.Changes))
		} else {
			lines = append(lines, fmt.Sprintf("%s: %s -> %s", strings.TrimSpace(l.Action+" "+l.Limit+" "+l.Key), l.Old, l.New))
		}
	}
	return lines
}

func (a *audited) expect(request string, want ...string) {
	a.t.Helper()
	if got := a.send(request); !slices.Equal(got, want) {
		a.t.Errorf("%s logged\n%q, want\n%q", request, got, want)
	}
}

func TestAuditOfEdits(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, "limits: [{name: api, rate: 5/h}]")
	const api, override = "5/h, burst 5", "/v1/limits/api/overrides?key="
	a.expect("PUT /v1/limits/api {rate: 5/h, shadow: true}", "limit.set api: "+api+" -> "+api+", shadow")
	a.expect("PUT /v1/limits/api {rate: 5/h}", "limit.set api: "+api+", shadow -> "+api)
	a.expect("PUT "+override+"acme {unlimited: true}", "override.set api acme: none -> unlimited")
	a.expect("PUT "+override+"acme {burst: 9}", "override.set api acme: unlimited -> 5/h, burst 9")
	a.expect("PUT "+override+"a%0Ab {unlimited: true}", "override.set api a\nb: none -> unlimited")
	a.expect("DELETE "+override+"a%0Ab", "override.delete api a\nb: unlimited -> none")

	a.expect("DELETE " + override + "missing")
	a.expect("PUT /v1/limits/api {rate: x}")
	a.expect("PUT /v1/limits limits: [{name: api}]")
	a.expect("POST /v1/limits/diff limits: [{name: api, rate: 1/s}]")

	otherKind, err := limits.Parse([]byte("limits: [{name: api, concurrent: 2, hold: 5s}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	a.limits.Reload(otherKind)
	a.expect("DELETE "+override+"acme", "override.delete api acme: 5/h, burst 9 -> none") // it was dormant
	const file = "PUT /v1/limits?prune=true limits: [{name: b, quota: 3/day, overrides: [{key: k, unlimited: true}]}]"
	a.expect(file, "limit.delete api: concurrent 2, hold 5s -> none", "limit.set b: none -> quota 3/day",
		"override.set b k: none -> unlimited", "limits.apply 3")
	a.expect(file, "limits.apply 0")
	a.expect("DELETE /v1/limits/b", "limit.delete b: quota 3/day -> none", "override.delete b k: unlimited -> none")
	a.expect("PUT /v1/limits/default {unlimited: true}", "limit.set default: 1/s, burst 10 -> unlimited")
	a.expect("DELETE /v1/limits/default", "limit.delete default: unlimited -> 1/s, burst 10")
	a.expect(`POST /v1/keyring/install {"key":"MDEyMzQ1Njc4OWFiY2RlZg=="}`, "keyring.install: k1 -> k1,k2")
}

func TestAuditOfResets(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, `limits: [{name: rate, rate: 0, burst: 5}, {name: quota, quota: 5/year},
  {name: slots, concurrent: 5, hold: 1h}, {name: secret, rate: 0, burst: 5, secret: true}, {name: free, unlimited: true, secret: true}]`)
	digest := bucket.Digest("k")
	for limit, key := range map[string]string{"rate": "k", "quota": "k", "slots": "k", "secret": digest} {
		a.node.Check(t.Context(), 0, slices.Repeat([]node.Check{{Limit: limit, Key: "k", Cost: 1}}, 3), make([]node.Answer, 3))
		a.expect("GET /v1/keys/" + limit + "?key=k")
		a.expect("DELETE /v1/keys/"+limit+"?key=k", "key.reset "+limit+" "+key+": used 3 of 5 -> used 0 of 5")
	}
	a.expect("DELETE /v1/keys/free?key=k", "key.reset free "+digest+": unlimited -> unlimited")
	a.expect("DELETE /v1/keys/missing?key=k")
	a.leaves = true
	a.expect("DELETE /v1/keys/quota?key=k", "key.reset quota k: used 0 of 5 -> used 0 of 5")
	a.down = true
	a.expect("DELETE /v1/keys/secret?key=k", "key.reset secret "+digest+": unknown -> unknown")
}

func TestAuditHasOnlyDigestsOfSecretKeys(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, "limits: [{name: api, burst: 0, overrides: [{key: one, unlimited: true}, {key: two, unlimited: true}]}]")
	one, two := "api "+bucket.Digest("one"), "api "+bucket.Digest("two")
	a.expect("PUT /v1/limits?prune=true limits: [{name: api, burst: 0, secret: true, overrides: [{key: one, unlimited: true}]}]",
		"limit.set api: burst 0 -> burst 0, secret", "override.delete "+two+": unlimited -> none",
		"override.set "+one+": unlimited -> unlimited", "limits.apply 3")
	a.expect("PUT /v1/limits/api/overrides?key=two {burst: 0}", "override.set "+two+": none -> burst 0")
	a.expect("DELETE /v1/limits/api/overrides?key=two", "override.delete "+two+": burst 0 -> none")
	a.expect("PUT /v1/limits/api {burst: 0, overrides: [{key: one, burst: 0}]}",
		"limit.set api: burst 0, secret -> burst 0", "override.set "+one+": unlimited -> burst 0")
}

func TestAuditOfManyOverrides(t *testing.T) {
	var file strings.Builder
	for i := range 1005 {
		fmt.Fprintf(&file, "{key: k%d, unlimited: true},", i)
	}
	const last = "limit.set z: none -> unlimited" // the overrides must not hide a limit behind them
	for level, want := range map[slog.Level]struct {
		lines int
		end   []string
	}{
		slog.LevelInfo:  {1004, []string{last, "override.omitted 5", "limits.apply 1007"}},
		slog.LevelDebug: {1008, []string{last, "limits.apply 1007"}},
	} {
		lines := newAudited(t, level, "limits: []").send(
			"PUT /v1/limits limits: [{name: a, rate: 1/s, overrides: [" + file.String() + "]}, {name: z, unlimited: true}]")
		if len(lines) != want.lines || !slices.Equal(lines[len(lines)-len(want.end):], want.end) {
			t.Errorf("%v: %d lines that end with %q, want %v", level, len(lines), lines[max(0, len(lines)-3):], want)
		}
	}
}

// Limits from earlier releases have API keys as their keys, but are not secret.
func TestAuditHasOnlyDigestsOfCredentials(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, `limits: [{name: api, burst: 0, identify: "header:X-Api-Key"}, {name: b, burst: 0, identify: "header:X-Tenant"}]`)
	key := "api " + bucket.Digest("k")
	a.expect("PUT /v1/limits/b/overrides?key=k {unlimited: true}", "override.set b k: none -> unlimited")
	a.expect("PUT /v1/limits/api/overrides?key=k {unlimited: true}", "override.set "+key+": none -> unlimited")
	a.expect("DELETE /v1/keys/api?key=k", "key.reset "+key+": unlimited -> unlimited")
	a.limits.Reload(limits.Default(limits.Allow))
	a.expect("DELETE /v1/limits/api", "override.delete "+key+": unlimited -> none") // it was dormant
}
