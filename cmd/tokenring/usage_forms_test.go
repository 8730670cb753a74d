package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/admin"
)

const anyResponse = `{"allowed":true,"members":[],"limits":[],"keys":[]}`

func TestFormsAndAliases(t *testing.T) {
	n := &fakeNode{status: 200, body: anyResponse}
	addr := n.start(t)
	t.Setenv(httpVariable, addr)
	t.Setenv(adminVariable, addr)
	for want, lines := range map[string][]string{
		`POST /v1/check {"limit":"api","key":"k","cost":1}`:      {"check k --limit api", "check api k"},
		`POST /v1/check {"key":"k","cost":1,"limits":["a","b"]}`: {"check a,b k", "check k --limit a,b", "check k --limit c --limit a,b"},
		"GET /v1/keys/api?key=k ":                                {"key show api k", "key show k --limit api", "key get api k"},
		"DELETE /v1/keys/api?key=k ":                             {"key reset api k", "key reset k --limit api"},
		"GET /v1/limits ":                                        {"limits get", "limits show", "limits list", "limits ls"},
		"GET /v1/keyring ":                                       {"keyring list", "keyring get", "keyring show"},
	} {
		for _, line := range lines {
			var errs bytes.Buffer
			n.got = ""
			if code := run(t.Context(), strings.Fields(line), io.Discard, &errs); code != 0 || n.got != want {
				t.Errorf("%s: exit code %d, errors %q; the node got %q, want %q", line, code, &errs, n.got, want)
			}
		}
	}
}

// The variables of serve name the node, also as listen addresses, and a flag wins over them.
func TestAddressVariables(t *testing.T) {
	n := &fakeNode{status: 200, body: anyResponse}
	addr, unused := n.start(t), unusedAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	for _, c := range []struct {
		variable, value, line string
		want                  string // in the error; "" for success
	}{
		{adminVariable, addr, "members", ""},
		{adminVariable, ":" + port, "members", ""},
		{adminVariable, "0.0.0.0:" + port, "limits get", ""},
		{adminVariable, "[::]:" + port, "members", ""},
		{adminVariable, "nonsense", "members --admin " + addr, ""},
		{adminVariable, "nonsense", "members", `TOKENRING_ADMIN: "nonsense" is not an address`},
		{httpVariable, ":" + port, "check k", ""},
		{httpVariable, "http://" + addr, "check k", "TOKENRING_HTTP: "},
		{httpVariable, unused, "bench", "nothing listens at " + unused},
		{grpcVariable, unused, "bench --protocol grpc", "nothing listens at " + unused},
	} {
		t.Run(c.line, func(t *testing.T) {
			t.Setenv(c.variable, c.value)
			var errs bytes.Buffer
			n.got = ""
			code := run(t.Context(), strings.Fields(c.line), io.Discard, &errs)
			if succeeds := c.want == ""; (code == 0) != succeeds || (n.got != "") != succeeds || !strings.Contains(errs.String(), c.want) {
				t.Errorf("%s=%s: exit code %d, errors %q, want %q; the node got %q", c.variable, c.value, code, &errs, c.want, n.got)
			}
		})
	}
}

func TestLongWaitsAreDates(t *testing.T) {
	now := time.Date(2026, 12, 25, 1, 57, 28, 960e6, time.FixedZone("CET", 3600))
	for wait, want := range map[time.Duration]string{
		59 * time.Minute: "in 59m0s",
		166*time.Hour + 2*time.Minute + 31050*time.Millisecond: "at 2027-01-01 00:00:00 CET",
	} {
		if got := when(wait.Milliseconds(), now); got != want {
			t.Errorf("%v: %s, want %s", wait, got, want)
		}
	}
}

func TestLimitsTableKeepsNamesInTheirRows(t *testing.T) {
	changed := time.Now().Add(-10 * time.Minute).Format(time.RFC3339)
	terms := admin.Terms{Quota: "1000000/month", Origin: "command", Node: "tokenring-5d8f7c9b6-abcde", Changed: changed}
	for _, name := range []string{"api", "free-month", "enterprise-per-month"} {
		lines := strings.Split(strings.TrimSpace(listLimits([]admin.Limit{{Name: name, Terms: terms}})), "\n")
		if len(lines) != 2 || utf8.RuneCountInString(lines[1]) > columns {
			t.Errorf("the row of %s is broken:\n%s", name, strings.Join(lines, "\n"))
		}
	}
}

func TestUnreachableBucketNamesTheCause(t *testing.T) {
	for partitions, want := range map[string]string{"": "…Redis", "{}": "…owner"} {
		mux := http.NewServeMux()
		mux.Handle("GET /v1/ring", &fakeNode{status: 200, body: fmt.Sprintf(`{"node":"a","partitions":[%s]}`, partitions)})
		mux.Handle("GET /v1/keys/", &fakeNode{status: 200, body: `{"allowed":true,"degraded":true}`})
		mux.Handle("DELETE /v1/keys/", &fakeNode{status: 503, body: `{"error":{"code":"unavailable","message":"try again"}}`})
		s := httptest.NewServer(mux)
		for _, command := range []string{"show", "reset"} {
			addr := s.Listener.Addr().String()
			code, _, errs := runAt(t, addr, "--admin", "key", command, "api", "k")
			if code != 1 {
				t.Errorf("key %s: exit code %d, errors %q", command, code, errs)
			}
			expectPart(t, command+" ["+partitions+"]", errs, want, addr, "ADDR")
		}
		s.Close()
	}
}

func TestTopKeepsShadowDenialsApart(t *testing.T) {
	keys := func(key string, n int64) []node.DeniedKey {
		return []node.DeniedKey{{Limit: "api", Key: key, Denied: n}}
	}
	const shadow = "…:\nKEY     SHADOW DENIED\n\"a\\nb\"             49\n"
	for want, top := range map[string]admin.Top{
		shadow:                                  {ShadowKeys: keys("a\nb", 49)},
		"KEY  DENIED\nx         2\n\n" + shadow: {Keys: keys("x", 2), ShadowKeys: keys("a\nb", 49)},
		"api …\n…shadow…\n":                     {Limit: "api"},
	} {
		expectText(t, fmt.Sprintf("%d denied, %d in shadow mode", len(top.Keys), len(top.ShadowKeys)), describeTop(&top), want)
	}
}
