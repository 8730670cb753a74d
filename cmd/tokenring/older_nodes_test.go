package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

// refusingNode has a limit with max_wait, and responds to all requests but those that read limits with one error.
func refusingNode(t *testing.T, code, members string) (addr string) {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/v1/limits") {
			_, _ = io.WriteString(w, `{"limits":[],"name":"api","rate":"1/s","burst":1,"max_wait":"5s","origin":"file"}`)
			return
		}
		w.WriteHeader(map[string]int{"not_found": 404, "invalid_argument": 400}[code])
		_, _ = io.WriteString(w, `{"error":{"code":"`+code+`","message":`+members+`}}`)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// The advice depends on the reason and the fields of an error. The message matters only if there is no reason.
func TestAdviceDoesNotDependOnWording(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "l.yaml", "limits: [{name: api, rate: 1/s, lockout: 1m}]")
	for _, c := range []struct {
		args, code   string
		olderMessage string
		details      string // that a current node sends beside the message
		advice       string // a term that only the advice has
	}{
		{"doctor", "not_found", `"there is nothing at \"/v1/doctor\""`, `"reason":"unknown_admin_path"`, "too old"},
		{"key ban api k", "not_found", `"there is nothing at \"/v1/keys/api/ban\""`, `"reason":"unknown_admin_path"`, "too old"},
		{"members", "not_found", `"there is no \"/v1/members\""`, `"reason":"unknown_client_path"`, "wrong port"},
		{"doctor", "not_found", `"there is no \"/v1/doctor\""`, `"reason":"unknown_client_path"`, "wrong port"},
		{"limits set api --quota 5/day", "invalid_argument", `"quota: no; max_wait: the limit has a quota"`,
			`"reason":"invalid_fields","fields":["quota","max_wait"]`, "--unset max-wait"},
		{"limits set api --lockout 1m", "invalid_argument", `"\"lockout\" is not a field: expected name"`,
			`"reason":"invalid_fields","unknown_fields":["lockout"]`, "field lockout"},
		{"limits apply l.yaml", "invalid_argument", `"limits file:1: limits[0]: \"lockout\" is not a field: expected name"`,
			`"reason":"invalid_fields","unknown_fields":["limits[0].lockout"]`, "field lockout"},
		{"usage api k", "invalid_argument", `"unknown parameter \"key\": expected period"`,
			`"reason":"invalid_fields","unknown_fields":["key"]`, "too old"},
		{"key unlock api --all", "invalid_argument", `"key: expected one in the query"`,
			`"reason":"invalid_fields","fields":["key"]`, "too old"},
	} {
		for _, node := range []struct {
			name, members string
			advises       bool
		}{
			{"older node", c.olderMessage, true},
			{"reworded message", `"reworded",` + c.details, true},
			{"reworded message without a reason", `"reworded"`, false},
			{"same message with another reason", c.olderMessage + `,"reason":"of_a_later_release"`, false},
		} {
			addr := refusingNode(t, c.code, node.members)
			code, _, errs := runAt(t, addr, "--admin", strings.Fields(c.args)...)
			if code == 0 || strings.Contains(errs, c.advice) != node.advises {
				t.Errorf("%s, %s: exit code %d and %q, want the advice %q: %t", c.args, node.name, code, errs, c.advice, node.advises)
			}
			if node.advises {
				golden.Text(t, c.args+", "+c.advice+", "+node.name, errs, addr, "ADDR")
			}
		}
	}
}

// Users write the fields inside --plans themselves, so an unknown one does not show that the node is old.
func TestUnknownFieldOfAPlanIsTheUsersMistake(t *testing.T) {
	for _, members := range []string{
		`"plans.pro: \"shadow\" is not a field"`,
		`"reworded","reason":"invalid_fields","unknown_fields":["plans.pro.shadow"]`,
	} {
		code, got := limitsAt(t, refusingNode(t, "invalid_argument", members), `set api --plans {"pro":{"shadow":true}}`)
		if code != 1 || strings.Contains(got, "too old") {
			t.Errorf("%s: exit code %d, %s", members, code, got)
		}
	}
}

// A missing route is no missing override, although both have the code not_found.
func TestRemovalAdvisesOnlyOnAMissingOverride(t *testing.T) {
	for members, advises := range map[string]bool{`"no such override"`: true, `"no such path","reason":"unknown_admin_path"`: false} {
		code, _, errs := runAt(t, refusingNode(t, "not_found", members), "--admin", "limits", "rm", "api", "--key", "k")
		if code == 0 || strings.Contains(errs, "shows its overrides") != advises {
			t.Errorf("%s: exit code %d and %q, want the advice: %t", members, code, errs, advises)
		}
	}
}
