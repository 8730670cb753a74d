package main

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

// A fakeNode answers every request with the same status and body, and keeps the last request.
type fakeNode struct {
	status int
	body   string
	got    string // method, path and body of the last request
	kind   string // its Content-Type
}

func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	n.got, n.kind = r.Method+" "+r.URL.String()+" "+string(body), r.Header.Get("Content-Type")
	w.WriteHeader(n.status)
	_, _ = io.WriteString(w, n.body)
}

func (n *fakeNode) start(t *testing.T) (addr string) {
	t.Helper()
	s := httptest.NewServer(n)
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// runAt runs a command with the address of a node in a flag, and returns its exit code and output.
func runAt(t *testing.T, addr, flag string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = run(t.Context(), append(args, flag, addr), &out, &errs)
	return code, out.String(), errs.String()
}

func TestCheck(t *testing.T) {
	const end = `,"limit":"api","key":"k","degraded":false,"node":"node-2"}`
	for _, c := range []struct {
		status int
		body   string
		code   int
		want   string
	}{
		{200, `{"allowed":true,"burst":20,"remaining":19,"retry_after_ms":0,"reset_after_ms":600` + end, 0,
			"allowed, 19 of 20 left, full in 600ms (limit api, node node-2)"},
		{200, `{"allowed":true,"burst":20,"remaining":20,"retry_after_ms":0,"reset_after_ms":0` + end, 0,
			"allowed, 20 of 20 left (limit api, node node-2)"},
		{200, `{"allowed":true,"burst":20,"remaining":3,"retry_after_ms":0,"reset_after_ms":-1` + end, 0,
			"allowed, 3 of 20 left (limit api, node node-2)"},
		{200, `{"allowed":true,"burst":-1,"remaining":-1,"retry_after_ms":0,"reset_after_ms":0` + end, 0,
			"allowed, unlimited (limit api, node node-2)"},
		{429, `{"allowed":false,"burst":20,"remaining":0,"retry_after_ms":1500,"reset_after_ms":60000` + end, 1,
			"denied, 0 of 20 left, again in 1.5s (limit api, node node-2)"},
		{429, `{"allowed":false,"burst":20,"remaining":20,"retry_after_ms":-1,"reset_after_ms":0` + end, 1,
			"denied, 20 of 20 left, …never… (limit api, node node-2)"},
		{200, `{"allowed":true,"burst":20,"remaining":0,"limit":"api","degraded":true,"node":"node-1"}`, 0,
			"allowed, …policy (limit api, node node-1)"},
		{429, `{"allowed":false,"burst":20,"retry_after_ms":1000,"limit":"api","degraded":true,"node":"node-1"}`, 1,
			"denied, …replica…, again in 1s (limit api, node node-1)"},
		{200, `{"allowed":true,"burst":20,"remaining":0,"reset_after_ms":60000,"shadow_denied":true` + end, 0,
			"allowed (shadow mode would deny), 0 of 20 left, full in 1m0s (limit api, node node-2)"},
	} {
		n := &fakeNode{status: c.status, body: c.body + "\n"}
		addr := n.start(t)
		code, out, errs := runAt(t, addr, "--addr", "check", "k")
		if code != c.code || errs != "" {
			t.Errorf("%s: exit code %d, want %d; errors %q", c.body, code, c.code, errs)
		}
		expectText(t, c.want, out, c.want+"\n")
		if code, out, errs := runAt(t, addr, "--addr", "check", "k", "-o", "json"); code != c.code || out != c.body+"\n" || errs != "" {
			t.Errorf("JSON: exit code %d, output %q, errors %q, want %d and %q", code, out, errs, c.code, c.body)
		}
	}
}

func TestCheckSends(t *testing.T) {
	n := &fakeNode{status: 200, body: `{"allowed":true}`}
	addr := n.start(t)
	for _, c := range []struct {
		args []string
		want map[string]any
	}{
		{[]string{"user:1"}, map[string]any{"key": "user:1", "cost": 1.}},
		{[]string{`<"ü"> & co`, "--limit", "api", "--cost=-3"}, map[string]any{"key": `<"ü"> & co`, "limit": "api", "cost": -3.}},
		{[]string{"--cost", "0", "--", "--limit"}, map[string]any{"key": "--limit", "cost": 0.}},
		{[]string{""}, map[string]any{"key": "", "cost": 1.}},
	} {
		args := append([]string{"check", "--addr", addr}, c.args...)
		if code := run(t.Context(), args, io.Discard, io.Discard); code != 0 {
			t.Errorf("%q: exit code %d", args, code)
		}
		body, found := strings.CutPrefix(n.got, "POST /v1/check ")
		var got map[string]any
		if err := json.Unmarshal([]byte(body), &got); !found || err != nil || n.kind != "application/json" || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%q: the node got %q of type %q, want %v", args, n.got, n.kind, c.want)
		}
	}
}

func TestRefusals(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
		want   string // "" accepts any error
	}{
		{404, `{"error":{"code":"unknown_limit","message":"limit \"apo\" is not defined"}}`, `limit "apo" is not defined: tokenring limits get …`},
		{403, `{"error":{"code":"permission_denied","message":"no"}}`, "no"},
		{404, `{"error":{"code":"not_found","message":"there is no \"/v1/members\""}}`, "ADDR … PORT … --FLAG"},
		{500, `boom`, ""},
		{200, `{}`, ""},
		{200, `{"members":null,"allowed":null}`, ""},
		{200, `[]`, ""},
		{200, ``, ""},
		{301, ``, ""},
		{502, "<html>\n" + strings.Repeat("x", 1<<16), ""},
	} {
		addr := (&fakeNode{status: c.status, body: c.body}).start(t)
		for _, cmd := range []struct {
			code int
			flag string
			args []string
		}{{2, "--addr", []string{"check", "k"}}, {1, "--admin", []string{"members"}}, {1, "--admin", []string{"members", "-o", "json"}}, {1, "--admin", []string{"ring"}}} {
			code, out, errs := runAt(t, addr, cmd.flag, cmd.args...)
			port := map[string]string{"--addr": "HTTP", "--admin": "admin"}[cmd.flag]
			want := strings.NewReplacer("ADDR", addr, "PORT", port, "--FLAG", cmd.flag).Replace(c.want)
			errs = strings.Replace(errs, "limits get --admin "+addr, "limits get", 1)
			if code != cmd.code || out != "" || strings.Count(errs, "\n") != 1 || len(errs) > 500 {
				t.Errorf("%q at %d %.60q: exit code %d, output %q, errors %q", cmd.args, c.status, c.body, code, out, errs)
			}
			if want != "" {
				expectText(t, cmd.flag+": "+c.want, errs, "tokenring: "+want+"\n", addr, "ADDR")
			}
		}
	}
}

// If the token or the authority is wrong, the error names the variable that has it.
func TestVariablesThatAreWrong(t *testing.T) {
	stranger := &fakeNode{status: 401, body: `{"error":{"code":"unauthenticated","message":"expected Authorization"}}`}
	secured := httptest.NewUnstartedServer(stranger)
	secured.Config.ErrorLog = log.New(io.Discard, "", 0)
	secured.StartTLS()
	defer secured.Close()
	addr, plain := secured.Listener.Addr().String(), stranger.start(t)
	_, port, _ := net.SplitHostPort(addr)
	t.Chdir(t.TempDir())
	file(t, "ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secured.Certificate().Raw})))
	issueInto(t, "other")
	for _, c := range []struct{ name, command, flag, addr, ca, token, fault string }{
		{"no token", "check k", "--addr", plain, "", "", tokenVariable},
		{"wrong token", "check k", "--addr", addr, "ca.crt", "x", tokenVariable},
		{"wrong token", "members", "--admin", plain, "", "x", tokenVariable},
		{"wrong token", "bench", "--addr", addr, "ca.crt", "x", tokenVariable},
		{"wrong CA", "check k", "--addr", addr, "other/ca.crt", "", caVariable},
		{"wrong host", "check k", "--addr", "localhost:" + port, "ca.crt", "", "--addr"},
	} {
		t.Setenv(caVariable, c.ca)
		t.Setenv(tokenVariable, c.token)
		code, _, errs := runAt(t, c.addr, c.flag, strings.Fields(c.command)...)
		if code == 0 || !strings.Contains(errs, c.fault) {
			t.Errorf("%+v: exit code %d, %s", c, code, errs)
		}
		errs = regexp.MustCompile(`tls: .*localhost`).ReplaceAllString(errs, "TLS ERROR") // depends on the version of Go
		golden.Text(t, c.command+", "+c.name, errs, c.addr, "ADDR")
	}
}

func TestNobodyAnswers(t *testing.T) {
	addr := unusedAddr(t)
	for _, cmd := range []struct {
		code int
		flag string
		args []string
	}{{2, "--addr", []string{"check", "k"}}, {1, "--admin", []string{"members"}}, {1, "--admin", []string{"ring"}}, {1, "--addr", []string{"health"}}, {1, "--admin", []string{"limits", "get"}}} {
		code, out, errs := runAt(t, addr, cmd.flag, cmd.args...)
		if code != cmd.code || out != "" || strings.Count(errs, "\n") != 1 {
			t.Errorf("%q: exit code %d, output %q, errors %q", cmd.args, code, out, errs)
		}
		expectPart(t, cmd.args[0], errs, addr+"…"+cmd.flag, addr, "ADDR")
	}
}

func TestHealth(t *testing.T) {
	for _, c := range []struct {
		status       int
		body         string
		code         int
		stdout, errs string
	}{
		{200, "ok\n", 0, "ready\n", ""},
		{503, "joining the cluster\n", 1, "", "tokenring: not ready: joining the cluster\n"},
		{503, "", 1, "", "tokenring: not ready: Service Unavailable\n"},
		{404, "", 1, "", "tokenring: not ready: Not Found\n"},
	} {
		n := &fakeNode{status: c.status, body: c.body}
		code, out, errs := runAt(t, n.start(t), "--addr", "health")
		if code != c.code || out != c.stdout || errs != c.errs {
			t.Errorf("%d %q: exit code %d, output %q, errors %q", c.status, c.body, code, out, errs)
		}
		if n.got != "GET /readyz " {
			t.Errorf("the node got %q", n.got)
		}
		var answer struct {
			Ready  *bool
			Reason string
		}
		code, out, errs = runAt(t, n.start(t), "--addr", "health", "-o", "json")
		if err := json.Unmarshal([]byte(out), &answer); err != nil || code != c.code || errs != "" || *answer.Ready != (code == 0) || (answer.Reason == "") != (code == 0) {
			t.Errorf("%d %q: exit code %d, output %q, errors %q", c.status, c.body, code, out, errs)
		}
	}
}

func TestMembers(t *testing.T) {
	const body = `{"members":[{"id":"node-1","state":"active","addr":"127.0.0.1:7947","partitions":1365,"self":true},` +
		`{"id":"a-longer-name","state":"suspect","addr":"127.0.0.1:7957","partitions":0,"self":false},` +
		`{"id":"node-3","state":"active","addr":"127.0.0.1:7967","partitions":7,"self":false}]}`
	n := &fakeNode{status: 200, body: body}
	addr := n.start(t)
	const table = "" +
		"ID             STATE    ADDR            PARTITIONS  SELF\n" +
		"node-1         active   127.0.0.1:7947        1365  self\n" +
		"node-3         active   127.0.0.1:7967           7\n" +
		"a-longer-name  suspect  127.0.0.1:7957           0\n"
	if code, out, errs := runAt(t, addr, "--admin", "members"); code != 0 || out != table || errs != "" {
		t.Errorf("exit code %d, output\n%s\nerrors %q, want\n%s", code, out, errs, table)
	}
	if code, out, errs := runAt(t, addr, "--admin", "members", "--output=json"); code != 0 || out != body+"\n" || errs != "" {
		t.Errorf("exit code %d, output %s, errors %q", code, out, errs)
	}
	if n.got != "GET /v1/members?links=all " {
		t.Errorf("the node got %q", n.got)
	}
}

func TestMembersWithBrokenLinks(t *testing.T) {
	n := &fakeNode{status: 200, body: `{"members":[],"broken_links":[` +
		`{"from":"a","to":"b","port":"peer","addr":"10.0.0.2:7947","relayed":true,"via":["c","d"]},` +
		`{"from":"a","to":"c","port":"gossip","addr":"10.0.0.3:7946","relayed":true},` +
		`{"from":"b","to":"e","port":"peer","addr":"10.0.0.5:7947","relayed":false}]}`}
	code, out, errs := runAt(t, n.start(t), "--admin", "members")
	if code != 0 || errs != "" {
		t.Errorf("exit code %d, errors %q", code, errs)
	}
	expectText(t, "", out, "…10.0.0.2:7947…c, d\n…10.0.0.3:7946…10.0.0.5:7947  no\n")
}

func TestMembersWithSlowLinksAndMembers(t *testing.T) {
	n := &fakeNode{status: 200, body: `{"members":[],"slow_members":[{"id":"d","slow_for":["a","b"]}],"broken_links":[` +
		`{"from":"a","to":"b","port":"peer","addr":"10.0.0.2:7947","relayed":true,"via":["c"],"slow":true},` +
		`{"from":"b","to":"e","port":"peer","addr":"10.0.0.5:7947","relayed":false}]}`}
	const tables = "\nBroken links:\n" +
		"FROM  TO  PORT  ADDR           RELAYED    FAULT\n" +
		"a     b   peer  10.0.0.2:7947  through c  slow\n" +
		"b     e   peer  10.0.0.5:7947  no         no connection\n" +
		"\nSlow members:\n" +
		"ID  RESPONDS LATE TO\n" +
		"d   a, b\n"
	if code, out, errs := runAt(t, n.start(t), "--admin", "members"); code != 0 || !strings.HasSuffix(out, tables) || errs != "" {
		t.Errorf("exit code %d, output\n%s\nerrors %q, want\n%s", code, out, errs, tables)
	}
}

// A key that was removed from the running nodes is still in their files, and the command says so.
func TestRemoveKey(t *testing.T) {
	n := &fakeNode{status: 200, body: `{"keys":[{"name":"1f2e3d4c","in_use":true}]}`}
	code, out, errs := runAt(t, n.start(t), "--admin", "keyring", "remove", "5b6a7988")
	if code != 0 || n.got != `POST /v1/keyring/remove {"key":"5b6a7988"}` || !strings.Contains(out, "1f2e3d4c") {
		t.Errorf("exit code %d, output %q, errors %q; the node got %q", code, out, errs, n.got)
	}
	expectPart(t, "", errs, "--gossip-keys…")
}

func TestRing(t *testing.T) {
	const some = `{"node":"node-1","ready":false,"not_ready":"waiting for 1 of 2 partitions","partitions":[` +
		`{"partition":0,"owner":"node-1","holder":"node-1","epoch":4,"role":"holding","heir":"node-2","copied":true,"copy":"none","buckets":7},` +
		`{"partition":1,"owner":"node-2","holder":"node-2","epoch":2,"role":"none","heir":"","copied":false,"copy":"complete","buckets":2},` +
		`{"partition":2,"owner":"node-1","holder":"","epoch":0,"role":"claiming","heir":"","copied":false,"copy":"partial","buckets":1},` +
		`{"partition":3,"owner":"node-2","holder":"node-1","epoch":3,"role":"frozen","heir":"node-2","copied":false,"copy":"none","buckets":1}]}`
	const summary = "" +
		"ID         ASSIGNED  OWNED\n" +
		"node-1            2      2\n" +
		"node-2            2      1\n" +
		"(no node)         0      1\n\n" +
		"node-1 is not ready: waiting for 1 of 2 partitions\n" +
		"  owns 1 partitions with 8 buckets, 1 replicated\n" +
		"  replicas of 1 partitions with 3 buckets, and 1 incomplete\n" +
		"  claiming 1, frozen 1, paused 0\n"
	const list = "" +
		"PART  ASSIGNED  OWNER   EPOCH  ROLE      REPLICA        BUCKETS\n" +
		"   0  node-1    node-1      4  holding   at node-2            7\n" +
		"   1  node-2    node-2      2  none      here                 2\n" +
		"   2  node-1                0  claiming  here, partial        1\n" +
		"   3  node-2    node-1      3  frozen    to node-2            1\n"
	for _, c := range []struct {
		body string
		args []string
		want string
	}{
		{some, nil, summary},
		{some, []string{"--partitions"}, list},
		{some, []string{"-o", "json"}, some + "\n"},
		{`{"node":"a","ready":true,"partitions":[]}`, nil, "a is ready\n…Redis…\n"},
	} {
		n := &fakeNode{status: 200, body: c.body}
		code, out, errs := runAt(t, n.start(t), "--admin", append([]string{"ring"}, c.args...)...)
		if code != 0 || errs != "" {
			t.Errorf("%q: exit code %d, errors %q", c.args, code, errs)
		}
		expectText(t, strings.Join(c.args, " "), out, c.want)
		if n.got != "GET /v1/ring " {
			t.Errorf("the node got %q", n.got)
		}
	}
}

func TestVersion(t *testing.T) {
	defer func(v string) { version = v }(version)
	version = "v1.2.3"
	var out bytes.Buffer
	if code := run(t.Context(), []string{"version"}, &out, io.Discard); code != 0 || !strings.HasPrefix(out.String(), "tokenring v1.2.3, commit ") ||
		!strings.HasSuffix(out.String(), buildInfo().Go+"\n") {
		t.Errorf("exit code %d, output %q", code, &out)
	}
	version = ""
	if b := buildInfo(); b.Version == "" || b.Commit == "" || !strings.HasPrefix(b.Go, "go") {
		t.Errorf("build info %+v", b)
	}
}

// The command bench refuses wrong flags before it sends a check.
func TestBenchRefuses(t *testing.T) {
	for _, line := range []string{
		"--callers 0",
		"--keys 10000001",
		"--batch 1001",
		"--duration 0s",
		"--warmup -1s",
		"--rate 0",
		"--rate -5/s",
		"--rate 2.5/s",
		"--rate 100000001",
		"--rate 30/m --batch 6",
		"--protocol udp",
		"--spread even",
		"--addr 127.0.0.1",
		"hot",
	} {
		args := strings.Fields(line)
		code, out, errs := runAt(t, unusedAddr(t), "--addr", append([]string{"bench"}, args...)...)
		if code != 1 || out != "" || !strings.Contains(errs, args[0]) {
			t.Errorf("bench %s: exit code %d, printed %q and %q", line, code, out, errs)
		}
		golden.Text(t, line, errs)
	}
	if code, _, errs := runAt(t, unusedAddr(t), "--addr", "bench"); code != 1 || !strings.Contains(errs, "nothing listens") {
		t.Errorf("nobody there: exit code %d, %q", code, errs)
	}
}
