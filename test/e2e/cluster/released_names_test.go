package cluster

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

// A request is one that users may send, with the status of its answer.
type request struct {
	method, path, body string
	status             int
}

var checkRequests = []request{
	{"GET", "/healthz", "", 200},
	{"GET", "/readyz", "", 200},
	{"GET", "/v1/check?limit=api&key=k&cost=1", "", 200},
	{"POST", "/v1/check", `{"limit":"api","key":"k","cost":1}`, 200},
	{"POST", "/v1/check", `{"rate":"10/s","burst":20,"key":"k"}`, 200},
	{"POST", "/v1/check", `{"limits":["api","shadow"],"keys":["k","k"]}`, 200},
	{"POST", "/v1/check", `{"limit":"shadow","key":"k"}`, 200},
	{"POST", "/v1/check", `{"limit":"api","key":"k","cost":1000}`, 429},
	{"POST", "/v1/checks", `{"checks":[{"limit":"api","key":"k"},{"limit":"nobody"}]}`, 200},
	{"POST", "/v1/check", `{"quota":"5/day","timezone":"UTC","key":"k","cost":2,"charge":true}`, 200},
	{"POST", "/v1/check", `{"concurrent":2,"hold":"1m","key":"k"}`, 200},
	{"GET", "/v1/authorize/api", "", 200},
	{"GET", "/v1/authorize/none?deny_status=403", "", 403},
	{"POST", "/v1/check", `{"limit":"nobody"}`, 404},
	{"POST", "/v1/check", `{"limits":1}`, 400},
	{"DELETE", "/v1/check", "", 405},
	{"GET", "/nowhere", "", 404},
	{"POST", "/v1/check", `{"key":"` + strings.Repeat("k", 65<<10) + `"}`, 413},
}

var operatorRequests = []request{
	{"GET", "/metrics", "", 200},
	{"GET", "/debug/pprof/", "", 200},
	{"GET", "/debug/pprof/cmdline", "", 200},
	{"GET", "/v1/members", "", 200},
	{"GET", "/v1/doctor?ignore=data", "", 200},
	{"GET", "/v1/ring", "", 200},
	{"PUT", "/v1/limits/new", `{"rate":"10/h","burst":15,"on_failure":"deny","identify":"ip","shadow":true}`, 200},
	{"PUT", "/v1/limits/secret", `{"rate":"10/h","identify":"header:X-Api-Key","secret":true}`, 200},
	{"PUT", "/v1/limits/new/overrides?key=k", `{"rate":"20/h","burst":30}`, 200},
	{"PUT", "/v1/limits/daily", `{"quota":"5/day","timezone":"Europe/Berlin"}`, 200},
	{"PUT", "/v1/limits/slots", `{"concurrent":2,"hold":"1h"}`, 200},
	{"PUT", "/v1/limits/free", `{"unlimited":true}`, 200},
	{"GET", "/v1/limits/new/overrides?key=k", "", 200},
	{"GET", "/v1/limits/new", "", 200},
	{"GET", "/v1/limits", "", 200},
	{"POST", "/v1/limits/diff?prune=true", `{"limits":[{"name":"new","rate":"1/s"}]}`, 200},
	{"PUT", "/v1/limits", `{"limits":[{"name":"applied","rate":"1/s"}]}`, 200},
	{"DELETE", "/v1/limits/new/overrides?key=k", "", 200},
	{"DELETE", "/v1/limits/new", "", 200},
	{"GET", "/v1/keys/api?key=k", "", 200},
	{"DELETE", "/v1/keys/api?key=k", "", 200},
	{"GET", "/v1/gaps", "", 200},
	{"PUT", "/v1/gaps/none/accepted", `{"reason":"why"}`, 404},
	{"GET", "/v1/keyring", "", 200},
	{"POST", "/v1/keyring/install", `{"key":"YmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmI="}`, 200},
	{"POST", "/v1/keyring/use", `{"key":"YmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmJiYmI="}`, 200},
	{"POST", "/v1/keyring/remove", `{"key":"YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE="}`, 200},
	{"DELETE", "/v1/limits/nobody", "", 404},
}

// Programs, gateways and dashboards of users rely on the routes, fields, headers, codes and metrics of a
// node. None that was released may go.
func TestReleasedHTTP(t *testing.T) {
	flags := append(fixture.Secured(t, t.TempDir(), certs.New(t), "a"), "--on-failure", "local", "--zone", "a")
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: flags, Limits: `limits:
  - {name: api, rate: 100/h, burst: 20}
  - {name: shadow, rate: 1/m, burst: 1, shadow: true}
  - {name: none, burst: 0}
`}).Nodes()[0]
	var names []string
	for _, r := range checkRequests { // first, since the admin port shows some fields only for a key with usage
		names = append(names, sent(t, n.HTTP, r)...)
	}
	for _, r := range operatorRequests {
		names = append(names, sent(t, n.Admin, r)...)
	}
	released.Keep(t, "http", append(names, namesOfGaps(t)...))
	released.Keep(t, "metrics", metrics(n.Operate("GET", "/metrics", "")))
}

// namesOfGaps returns the names that users see only while a usage report has a gap.
func namesOfGaps(t *testing.T) (names []string) {
	n := startBilled(t, 1).Nodes()[0]
	fixture.ChargeKeys(t, n, 1, 1)
	n.Command("limits", "set", "api", "--unlimited", "--unset", "keep-usage")
	sent(t, n.HTTP, request{"POST", "/v1/check", `{"limit":"api","key":"k"}`, 200})
	n.Command("limits", "set", "api", "--quota", "5/876000h", "--keep-usage", "35d")
	open := openGapsOf(t, n)
	if len(open) != 1 {
		t.Fatalf("the open gaps are %+v, expected one", open)
	}
	for _, r := range []request{
		{"GET", "/v1/gaps", "", 200},
		{"GET", "/v1/usage/api", "", 200},
		{"PUT", "/v1/gaps/" + open[0].ID + "/accepted", `{"reason":"why"}`, 200},
	} {
		for _, name := range sent(t, n.Admin, r) {
			names = append(names, strings.Replace(name, open[0].ID, "ID", 1))
		}
	}
	return names
}

// sent sends a request and returns the names that users see in it and in its answer: the route, headers and
// fields.
func sent(t *testing.T, port string, r request) (names []string) {
	t.Helper()
	reply, err := harness.Do(fixture.InTime(t), r.method, "http://"+port+r.path, []byte(r.body), nil)
	if err != nil || reply.Status != r.status {
		t.Errorf("%s %s with %.100s is answered %d %s, %v, want %d",
			r.method, r.path, r.body, reply.Status, reply.Body, err, r.status)
		return nil
	}
	path, _, _ := strings.Cut(r.path, "?")
	route := r.method + " " + path
	names = append(names, fmt.Sprintf("%s is answered %d", route, r.status))
	for name := range reply.Header {
		if strings.Contains(name, "Ratelimit") || name == "Retry-After" || name == "Cache-Control" {
			names = append(names, fmt.Sprintf("%s %d has the header %s", route, r.status, name))
		}
	}
	for what, text := range map[string][]byte{"takes": []byte(r.body), "answers": reply.Body} {
		var body any
		if json.Unmarshal(text, &body) == nil {
			for _, field := range fields("", body) {
				names = append(names, fmt.Sprintf("%s %d %s %s", route, r.status, what, field))
			}
		}
	}
	return names
}

// fields returns the paths of all values in a JSON document, with their types. Error codes count as names,
// too.
func fields(path string, value any) (all []string) {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			all = append(all, fields(path+"."+name, field)...)
		}
	case []any:
		for _, item := range v {
			all = append(all, fields(path+"[]", item)...)
		}
	default:
		all = append(all, fmt.Sprintf("%s %T", path, v))
		if strings.HasSuffix(path, "error.code") {
			all = append(all, fmt.Sprintf("%s %v", path, v))
		}
	}
	return all
}

var labels = regexp.MustCompile(`([a-z_]+)="`)

// metrics returns the names, types and labels of Tokenring's metrics. Metrics of the process come from
// libraries and differ between systems, so they are left out.
func metrics(text string) (names []string) {
	for line := range strings.Lines(text) {
		if !strings.Contains(line, "tokenring_") {
			continue
		}
		if rest, ok := strings.CutPrefix(line, "# TYPE "); ok {
			name, kind, _ := strings.Cut(strings.TrimSpace(rest), " ")
			names = append(names, name+" "+kind)
		}
		name, rest, ok := strings.Cut(line, "{")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		var has []string
		for _, label := range labels.FindAllStringSubmatch(rest, -1) {
			has = append(has, label[1])
		}
		slices.Sort(has)
		names = append(names, name+" by "+strings.Join(has, ", "))
	}
	return names
}
