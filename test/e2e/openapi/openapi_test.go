package openapi

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/embedded"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/identity"
)

const (
	limitsFile = `limits:
  - {name: api, rate: 1/h, burst: 2, overrides: [{key: vip, unlimited: true}]}
  - {name: daily, quota: 5/876000h}
  - {name: slots, concurrent: 1, hold: 1h}
  - {name: trial, burst: 0, shadow: true}
  - {name: tiers, quota: 5/month, anchor_day: 1, notify_at: [1], plans: {pro: {quota: 50/month}, top: {unlimited: true}}}
  - {name: paced, rate: 1/h, burst: 1, max_wait: 2h}
  - {name: tokens, rate: 1/h, burst: 1, max_wait: 2h, max_pause: 1h}
  - {name: requests, rate: 1/h, burst: 1, max_wait: 2h, colocate_with: tokens}
  - {name: login, window: 1/1h, lockout: 1h}
  - {name: banned, burst: 0}`
	rulesFile  = "domain: shop\ndescriptors: [{key: user, rate_limit: {name: users, unit: year, requests_per_unit: 2}}]"
	tokensFile = `anonymous: false
tokens: [{name: ann, token: ` + adminToken + `, may: [admin]}, {name: bob, token: ` + checkToken + `, may: [check]}]`
	adminToken, checkToken = "may-administer-0001", "only-own-address-0002"
	oldKey, newKey         = "YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE=", "YmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmI="
	envoyCall              = `{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"ann"}]}]}`
)

func withLimits() embedded.Config {
	return embedded.Config{Limits: must(limits.Parse([]byte(limitsFile), limits.Allow))}
}

func TestDocument(t *testing.T) {
	t.Parallel()
	s := start(t, withLimits())
	document := s.client.load()
	if err := document.Validate(t.Context(), openapi3.EnableSchemaFormatValidation()); err != nil {
		t.Error(err)
	}
	if !reflect.DeepEqual(s.client.valid(200, "GET /openapi.json", ""), s.admin.valid(200, "GET /openapi.json", "")) {
		t.Error("the ports serve different documents")
	}
	for path, item := range document.Paths.Map() {
		for method, op := range item.Operations() {
			if op.OperationID == "" || op.Summary == "" || len(op.Tags) == 0 {
				t.Errorf("%s %s lacks an operationId, a summary or a tag", method, path)
			}
			for status, response := range op.Responses.Map() {
				if content := response.Value.Content["application/json"]; content != nil && isClosed(content.Schema.Value) {
					t.Errorf("%s %s %s: a client would reject a field that a later release adds", method, path, status)
				}
			}
		}
	}
}

func isClosed(s *openapi3.Schema) bool {
	for _, property := range s.Properties {
		if isClosed(property.Value) {
			return true
		}
	}
	return s.AdditionalProperties.Has != nil && !*s.AdditionalProperties.Has || s.Items != nil && isClosed(s.Items.Value)
}

// The other tests rely on the validation being strict.
func TestValidationFindsDifferences(t *testing.T) {
	t.Parallel()
	s := start(t, withLimits())
	for _, c := range []struct {
		status             int
		header, body, want string
	}{
		{200, "Date", `{"results":[{"error":{"code":"internal","message":"","added":1}}]}`, `"added"`},
		{200, "Date", `{"results":[{"allowed":"yes"}]}`, "boolean"},
		{200, "Date", `{}`, `"results"`},
		{200, "X-Added", `{"results":[]}`, "X-Added"},
		{418, "Date", `{"error":{"code":"internal","message":""}}`, "status"},
	} {
		header := http.Header{"Content-Type": {"application/json"}, c.header: {"1"}}
		got := s.problems(s.client.input("POST /v1/checks", ""), c.status, header, []byte(c.body))
		if len(got) != 1 || !strings.Contains(got[0], c.want) {
			t.Errorf("%d %s %s: %q, want one problem with %s", c.status, c.header, c.body, got, c.want)
		}
	}
}

func (s *session) waitReady() {
	wait.For(s.t, harness.Slow, "the node to be ready", func() bool { return s.node.Ready() == "" })
}

// startWithAllRoutes returns a ready node that has each optional feature of the document.
func startWithAllRoutes(t *testing.T, file string) *session {
	c := embedded.Config{Limits: must(limits.Parse([]byte(file), limits.Allow))}
	headers := envoy.Headers{Limit: "RateLimit-Limit", Remaining: "RateLimit-Remaining", Reset: "RateLimit-Reset"}
	c.Envoy = &envoy.Config{ResponseHeaders: headers, RequestHeaders: headers, Metadata: true}
	c.Keyring = must(members.ParseKeyring([]byte(oldKey)))
	c.Tokens = must(identity.ParseTokens([]byte(strings.Replace(tokensFile, "anonymous: false", "anonymous: true", 1))))
	s := start(t, c)
	s.node.Envoy().SetRules(must(rules.New([]*rules.Domain{must(rules.Parse("shop.yaml", []byte(rulesFile)))}, false)))
	s.waitReady()
	s.admin.token = adminToken
	return s
}

func TestEveryOperation(t *testing.T) {
	t.Parallel()
	s := startWithAllRoutes(t, limitsFile)
	checks(s.client)
	pauses(s.client)
	badChecks(s.client)
	gateways(s.client)
	leases(s.client)
	edits(s.admin)
	state(s.admin)
	gaps(s.admin, s.client)
	diagnostics(s.admin)
	for _, path := range []string{"/healthz", "/readyz", "/healthcheck", "/openapi.json"} {
		s.client.valid(200, "GET "+path, "")
	}
	for path, item := range s.document.Paths.Map() {
		for method, op := range item.Operations() {
			if !s.succeeded[op.OperationID] {
				t.Errorf("%s %s is documented, but no request of this test has succeeded there", method, path)
			}
		}
	}
}

// field returns a string in a JSON object.
func (p port) field(name string, object []byte) string {
	p.t.Helper()
	var fields map[string]json.RawMessage
	var value string
	if json.Unmarshal(object, &fields) != nil || json.Unmarshal(fields[name], &value) != nil {
		p.t.Fatalf("%s has no string %s", object, name)
	}
	return value
}

func checks(p port) {
	p.valid(200, "POST /v1/check", "")
	p.valid(200, "GET /v1/check?limit=api&key=ann&cost=2", "")
	p.valid(429, "GET /v1/check?limit=api&key=ann", "")
	p.valid(200, "GET /v1/check?limit=api&key=ann&charge=true", "")
	p.valid(200, "GET /v1/check?limits=api,daily&key=bob", "")
	p.valid(200, "GET /v1/check?rate=10/s&burst=20", "")
	p.valid(200, "GET /v1/check?quota=5/day&timezone=Europe/Berlin", "")
	p.valid(200, "GET /v1/check?concurrent=2&hold=1m", "")
	p.valid(200, "GET /v1/check?window=5/15m&dry_run=true", "")
	p.valid(200, "POST /v1/check", `{"window":"5/15m","dry_run":true}`)
	p.valid(200, "GET /v1/check?limit=paced&key=ann&max_wait_ms=1", "")
	p.valid(200, "POST /v1/check", `{"limit":"paced","key":"ann","max_wait_ms":3600000}`)
	p.invalid(400, "POST /v1/check", `{"limit":"paced","max_wait_ms":-1}`)
	p.valid(200, "GET /v1/check?limit=login", "")
	p.valid(429, "GET /v1/check?limit=login", "")
	p.valid(200, "POST /v1/check", `{"limit":"api","key":"vip"}`)
	p.valid(200, "POST /v1/check", `{"limit":"trial"}`)
	p.valid(429, "POST /v1/check", `{"limit":"banned"}`)
	p.valid(200, "POST /v1/check", `{"limits":["daily","slots"],"keys":["a","b"]}`)
	period := p.field("period", p.valid(200, "POST /v1/check", `{"limit":"daily","key":"ann","cost":5}`))
	p.valid(429, "POST /v1/check", `{"limit":"daily","key":"ann"}`)
	p.valid(200, "POST /v1/check", `{"limit":"daily","key":"ann","cost":-1,"period":"`+period+`"}`)
	p.valid(200, "GET /v1/check?limit=daily&key=ann&cost=-1&period="+period, "")
	p.valid(200, "GET /v1/check?limits=tiers,daily&key=eve&costs=2,1&plan=pro&anchor_day=17", "")
	p.valid(200, "POST /v1/check", `{"limit":"tiers","key":"eve","plan":"top","anchor_day":17}`)
	p.valid(429, "POST /v1/check", `{"limits":["tiers","daily"],"key":"eve","costs":[1,6],"plan":"pro"}`)
	p.valid(200, "POST /v1/checks", `{"checks":[{"limits":["tiers","trial","slots"],"key":"eve","costs":[2,1,1],"plan":"pro"}]}`)
	p.valid(200, "POST /v1/checks", `{"checks":[]}`)
	p.valid(200, "POST /v1/checks", `{"checks":[{"limit":"daily"},{"limit":"banned"},{"limit":"trial"},{"limit":"nobody"},
		{"concurrent":1,"hold":"1s"},{"quota":"1/day","timezone":"UTC","charge":true},{"rate":"1/s","burst":2},{"burst":1}]}`)
}

func pauses(p port) {
	p.valid(200, "GET /v1/check?limit=tokens&key=ann&pause_ms=60000", "")
	p.valid(200, "POST /v1/checks", `{"checks":[{"limits":["tokens","requests"],"key":"ann","pause_ms":60000}]}`)
	p.valid(429, "POST /v1/check", `{"limits":["tokens","requests"],"key":"ann"}`)
	p.valid(200, "POST /v1/check", `{"limits":["tokens","requests"],"key":"ann","max_wait_ms":3600000}`)
	p.valid(400, "POST /v1/check", `{"limit":"requests","pause_ms":1}`)
	p.invalid(400, "POST /v1/check", `{"limit":"tokens","pause_ms":-1}`)
	p.valid(200, "GET /v1/authorize/tokens,requests;max_wait_ms=1", "")
}

func badChecks(p port) {
	p.valid(404, "GET /v1/check?limit=nobody", "")
	p.valid(400, "POST /v1/check", `{"limit":"slots","cost":2}`)
	p.valid(431, "GET /v1/check", "", "Cookie", strings.Repeat("c", 17<<10))
	p.invalid(400, "GET /v1/check?cost=many", "")
	p.invalid(400, "POST /v1/check", `{"cost":1000000001}`)
	p.invalid(400, "POST /v1/check", `{"limt":"api"}`)
	p.invalid(400, "POST /v1/check", `{"key":""}`)
	p.invalid(400, "POST /v1/check", `{"limit":"tiers","anchor_day":32}`)
	p.invalid(400, "POST /v1/check", `{"limit":"tiers","plan":"`+strings.Repeat("p", 65)+`"}`)
	p.invalid(400, "POST /v1/check", `{"limits":["api"],"costs":[1000000001]}`)
	p.invalid(413, "POST /v1/check", `{"key":"`+strings.Repeat("k", 65<<10)+`"}`)
	p.invalid(415, "POST /v1/check", "limit=api", "Content-Type", "text/plain")
	p.invalid(400, "POST /v1/checks", `{}`)
	p.invalid(400, "POST /v1/checks", `{"checks":[`+strings.Repeat("{},", 1000)+`{}]}`)
	p.invalid(415, "POST /v1/checks", "limit=api", "Content-Type", "text/plain")
}

func gateways(p port) {
	p.valid(200, "GET /v1/authorize/api,trial", "")
	p.valid(200, "POST /v1/authorize/slots", "")
	p.valid(429, "GET /v1/authorize/slots", "")
	p.valid(403, "GET /v1/authorize/slots?deny_status=403", "")
	p.valid(200, "GET /v1/authorize/paced?max_wait_ms=1", "")
	p.valid(429, "GET /v1/authorize/paced;dry_run=true", "")
	p.valid(429, "GET /v1/authorize/api%2Cslots%3Bdry_run%3Dtrue", "")
	p.valid(401, "GET /v1/authorize/slots?deny_status=401", "")
	p.valid(404, "GET /v1/authorize/nobody", "")
	p.invalid(400, "GET /v1/authorize/api?deny_status=200", "")

	p.valid(200, "POST /json", envoyCall)
	p.valid(429, "POST /json", strings.Replace(envoyCall, "{", `{"hitsAddend":3,`, 1))
	p.valid(200, "POST /json", `{"domain":"shop","descriptors":[{"entries":[{"key":"other"}]},
		{"entries":[{"key":"a","value":"b"}],"limit":{"requestsPerUnit":5,"unit":"MINUTE","unitMultiplier":2},"hitsAddend":1,"isNegativeHits":true}]}`)
	p.invalid(400, "POST /json", `{"domain":"shop"}`)
}

func leases(p port) {
	lease := p.field("lease", p.valid(200, "POST /v1/check", `{"limit":"slots","key":"ann"}`))
	p.valid(429, "POST /v1/check", `{"limit":"slots","key":"ann"}`)
	p.valid(200, "PUT /v1/leases/"+lease, "")
	p.valid(200, "DELETE /v1/leases/"+lease, "")
	p.valid(404, "DELETE /v1/leases/"+lease, "")
	p.valid(404, "PUT /v1/leases/malformed", "")
}

func edits(p port) {
	p.valid(200, "PUT /v1/limits/new", `{"rate":"10/h","burst":15,"on_failure":"deny","identify":"header:X-Api-Key","secret":true,"shadow":true}`)
	p.valid(200, "PUT /v1/limits/monthly", `{"quota":"5/month","timezone":"Europe/Berlin","overrides":[{"key":"a","quota":"9/month"}]}`)
	p.valid(200, "PUT /v1/limits/jobs", `{"concurrent":2,"hold":"1h"}`)
	p.valid(200, "PUT /v1/limits/images", `{"rate":"5/m","max_pause":"1m","colocate_with":"tokens"}`)
	p.valid(200, "PUT /v1/limits/free", `{"unlimited":true}`)
	p.valid(200, "PUT /v1/limits/doubtful", `{"quota":"5/24h","timezone":"Europe/Berlin"}`)
	p.valid(200, "PUT /v1/limits/paid", `{"quota":"5/month","plans":{"pro":{"quota":"50/month"},"top":{"unlimited":true}},
		"plan_from":"header:X-Plan","anchor_day":1,"keep_usage":"7d","overrides":[{"key":"a","anchor_day":17}]}`)
	p.valid(200, "PUT /v1/limits/paid/overrides?key=b", `{"plan":"pro","anchor_day":31,"expires":"2200-03-01T00:00:00Z"}`)
	p.valid(200, "GET /v1/limits/paid", "")
	p.valid(200, "GET /v1/keys/paid?key=c&plan=pro&anchor_day=17", "")
	p.valid(200, "GET /v1/usage/paid?period=previous", "")
	p.invalid(400, "PUT /v1/limits/new", `{"rat":"1/s"}`)
	p.valid(200, "PUT /v1/limits/new/overrides?key=k", `{"rate":"20/h","burst":30}`)
	p.valid(404, "PUT /v1/limits/nobody/overrides?key=k", `{"unlimited":true}`)
	p.valid(200, "GET /v1/limits/new/overrides?key=k", "")
	p.valid(404, "GET /v1/limits/new/overrides?key=other", "")
	p.invalid(400, "GET /v1/limits/new/overrides", "")
	p.valid(200, "GET /v1/limits/new", "")
	p.valid(404, "GET /v1/limits/nobody", "")
	p.valid(200, "GET /v1/limits", "")
	p.valid(200, "POST /v1/limits/diff?prune=true", `{"limits":[{"name":"new","rate":"1/s"},{"name":"added","quota":"1/day"}]}`)
	p.valid(200, "PUT /v1/limits?prune=false", "limits: [{name: applied, rate: 1/s}]", "Content-Type", "application/yaml")
	p.invalid(400, "PUT /v1/limits?prune=maybe", `{"limits":[]}`)
	p.valid(200, "DELETE /v1/limits/new/overrides?key=k", "")
	p.valid(200, "DELETE /v1/limits/new", "")
	p.valid(404, "DELETE /v1/limits/new", "")

	p.valid(200, "POST /v1/keyring/install", `{"key":"`+newKey+`"}`)
	p.valid(200, "POST /v1/keyring/use", `{"key":"`+newKey+`"}`)
	p.valid(200, "POST /v1/keyring/remove", `{"key":"`+oldKey+`"}`)
	p.invalid(400, "POST /v1/keyring/use", `{}`)
}

func state(p port) {
	for _, limit := range []string{"api", "daily", "slots", "trial"} {
		p.valid(200, "GET /v1/top?limit="+limit, "")
		p.valid(200, "GET /v1/top?by=checks&limit="+limit, "")
		p.valid(200, "GET /v1/limits/"+limit+"?most=0", "")
		p.valid(200, "GET /v1/limits/"+limit+"/suggest?rate=5/m&burst=2", "")
		p.valid(200, "GET /v1/keys/"+limit+"?key=ann", "")
		p.valid(200, "DELETE /v1/keys/"+limit+"?key=ann", "")
	}
	p.valid(200, "PUT /v1/keys/tiers/ban?key=ann", `{"for":"7d"}`)
	p.valid(200, "PUT /v1/keys/tiers/ban?key=ann", `{"for":"1h"}`)
	p.valid(200, "PUT /v1/keys/tiers/grant?key=ann", `{"amount":5}`)
	p.invalid(400, "PUT /v1/keys/tiers/grant?key=ann", `{"amount":0}`)
	p.valid(200, "PATCH /v1/limits/tiers/overrides?key=ann", `{"plan":"top","expires":"2200-01-01"}`)
	p.valid(200, "PATCH /v1/limits/tiers/overrides?key=ann", `{"plan":"pro","expires":"2199-01-01"}`)
	p.valid(412, "PATCH /v1/limits/tiers/overrides?key=ann", `{"plan":"pro"}`, "If-Match", `"stale"`)
	p.valid(200, "GET /v1/limits/tiers", "")
	p.valid(200, "GET /v1/keys/tiers?key=ann", "")
	p.valid(200, "GET /v1/keys?key=ann", "")
	p.valid(200, "GET /v1/keys?key=nobody", "")
	p.invalid(400, "GET /v1/keys", "")
	p.valid(200, "PATCH /v1/limits/tiers/overrides?key=ann", `{"plan":null}`)
	p.valid(200, "DELETE /v1/keys/tiers/ban?key=ann", "")
	p.valid(200, "DELETE /v1/keys/tiers/grant?key=ann", "")
	p.valid(200, "GET /v1/keys/tokens?key=ann", "")
	p.valid(200, "DELETE /v1/keys/tokens/lock?key=ann", "")
	p.valid(200, "DELETE /v1/keys/login/lock?key=ann", "")
	p.valid(200, "DELETE /v1/keys/login/lock?all=true", "")
	p.valid(200, "DELETE /v1/keys/login?all=true", "")
	p.valid(200, "GET /v1/keys/api?key=vip", "")
	p.valid(404, "GET /v1/keys/nobody?key=ann", "")
	p.valid(200, "GET /v1/usage/daily?period=current", "")
	p.valid(400, "GET /v1/usage/daily?period=previous", "")
	p.valid(404, "GET /v1/top?limit=nobody", "")
	p.valid(200, "GET /v1/events?since=1h&type=denied,locked,paused,threshold", "")
	p.valid(200, "GET /v1/events?limit=api&order=newest&page_size=1", "")
	p.valid(400, "GET /v1/events?cursor=x", "")
	p.valid(404, "GET /v1/limits/nobody/suggest", "")
	p.invalid(400, "GET /v1/top", "")
	for _, path := range []string{"/v1/overview", "/v1/doctor", "/v1/members", "/v1/ring", "/v1/access", "/v1/keyring", "/rlconfig"} {
		p.valid(200, "GET "+path, "")
	}
}

// gaps causes a gap, by taking keep_usage from a quota for a moment, and accepts it.
func gaps(p, client port) {
	const billed = `{"quota":"5/876000h","keep_usage":"35d"}`
	for _, limit := range []string{billed, `{"unlimited":true}`, billed} {
		p.valid(200, "PUT /v1/limits/billed", limit)
		client.valid(200, "GET /v1/check?limit=billed", "")
	}
	var list struct{ Gaps []json.RawMessage }
	if body := p.valid(200, "GET /v1/gaps", ""); json.Unmarshal(body, &list) != nil || len(list.Gaps) == 0 {
		p.t.Fatalf("%s has no gap", body)
	}
	accept := "PUT /v1/gaps/" + p.field("id", list.Gaps[0]) + "/accepted"
	p.invalid(400, accept, `{}`)
	p.invalid(400, accept, `{"reason":"why","dry_run":true}`)
	p.valid(404, "PUT /v1/gaps/none/accepted", `{"reason":"why"}`)
	p.valid(200, accept, `{"reason":"why"}`)
	p.valid(200, "GET /v1/usage/billed", "")
}

func diagnostics(p port) {
	for _, path := range []string{"/metrics", "/", "/page.css", "/page.js", "/scripts/api.js", "/favicon.ico"} {
		p.valid(200, "GET "+path, "")
	}
	for _, profile := range []string{"", "heap?gc=1", "goroutine?debug=1", "cmdline", "symbol", "profile?seconds=1", "trace?seconds=0.01"} {
		p.valid(200, "GET /debug/pprof/"+profile, "")
	}
	p.valid(404, "GET /debug/pprof/nothing", "")
	p.invalid(400, "GET /debug/pprof/heap?seconds=long", "")
}

func TestTokens(t *testing.T) {
	t.Parallel()
	c := withLimits()
	c.Tokens, c.Envoy = must(identity.ParseTokens([]byte(tokensFile))), &envoy.Config{}
	c.Ports.HTTP, c.Ports.Admin = harness.RemoteListener{Listener: listen(t)}, harness.RemoteListener{Listener: listen(t)}
	s := start(t, c)
	s.client.valid(200, "GET /openapi.json", "")
	s.client.valid(200, "GET /healthz", "")
	s.client.valid(401, "GET /v1/check", "")
	s.client.valid(401, "POST /v1/checks", `{"checks":[]}`)
	s.client.valid(401, "GET /v1/authorize/api", "")
	s.client.valid(401, "POST /json", envoyCall)
	s.admin.valid(401, "GET /openapi.json", "")
	s.admin.valid(401, "GET /v1/limits", "")

	s.client.token, s.admin.token = checkToken, checkToken
	s.client.valid(403, "GET /v1/check?key=ann", "")
	s.client.valid(403, "POST /json", envoyCall)
	s.admin.valid(403, "DELETE /v1/limits/api", "")

	s.admin.token = adminToken
	s.admin.valid(200, "GET /openapi.json", "")
	s.admin.valid(400, "GET /v1/keyring", "")
}

// The node is in Redis mode, and its Redis never responds. It also lacks the rules that it needs to be ready.
func TestFailures(t *testing.T) {
	t.Parallel()
	s := start(t, embedded.Config{
		Backend: embedded.BackendRedis, RedisURL: "redis://" + listen(t).Addr().String(), ForwardTimeout: 10 * time.Millisecond,
		Limits: must(limits.Parse([]byte("limits: [{name: closed, rate: 1/s, on_failure: deny}]"), limits.Allow)),
		Envoy:  &envoy.Config{UnreadyWithoutRules: true},
	})
	if answer := s.client.valid(200, "GET /v1/check", ""); !strings.Contains(string(answer), `"degraded":true`) {
		t.Errorf("%s is not degraded", answer)
	}
	s.client.valid(429, "GET /v1/check?limit=closed", "")
	s.client.valid(429, "GET /v1/authorize/closed", "")
	s.client.valid(503, "GET /readyz", "")
	s.client.valid(500, "GET /healthcheck", "")
	s.admin.valid(503, "DELETE /v1/keys/closed?key=ann", "")
	s.admin.valid(200, "GET /v1/ring", "")
	s.admin.valid(200, "GET /v1/overview", "")
}
