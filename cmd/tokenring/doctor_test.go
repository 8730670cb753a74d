package main

import (
	"strings"
	"testing"
)

func TestDoctorPrints(t *testing.T) {
	const checks = `"checks":[{"name":"data","status":"failed","findings":[{"text":"No\u001b data.","do":"Start every node with --data ` +
		`on a persistent disk, and keep a backup of that directory."}]},{"name":"gaps","status":"ok","summary":"none"}]}`
	n := &fakeNode{status: 200, body: `{"ok":false,` + checks}
	addr := n.start(t)
	code, out, errs := runAt(t, addr, "--admin", "doctor", "--ignore", "a,b", "--ignore", "c")
	if code != 2 || errs != "" {
		t.Errorf("exit code %d, errors %q, output\n%s", code, errs, out)
	}
	expectText(t, "", out, `ok … gaps …FAILED … data…"No\x1b" data.…--ignore…`)
	if n.got != "GET /v1/doctor?ignore=a%2Cb%2Cc " {
		t.Errorf("the node got %q", n.got)
	}
}

func TestDoctorWithoutADiagnosis(t *testing.T) {
	for want, n := range map[string]*fakeNode{
		"is too old":         {status: 404, body: `{"error":{"code":"not_found","message":"there is nothing at \"/v1/doctor\""}}`},
		"does not look like": {status: 200, body: `{"ok":true}`},
	} {
		if code, out, errs := runAt(t, n.start(t), "--admin", "doctor"); code != 1 || out != "" || !strings.Contains(errs, want) {
			t.Errorf("exit code %d, output %q, errors %q, want %q", code, out, errs, want)
		}
	}
}

// An older node has the versions only in its overview. The fake one gives the same response to both requests.
func TestMembersShowsVersions(t *testing.T) {
	const want = "" +
		"ID  STATE   ADDR  PARTITIONS  SELF  VERSION\n" +
		"a   active                 0        v0.4.0\n" +
		"b   dead                   0        unknown\n"
	for _, body := range []string{
		`{"members":[{"id":"a","state":"active","version":"v0.4.0"},{"id":"b","state":"dead"}]}`,
		`{"members":[{"id":"a","state":"active"},{"id":"b","state":"dead"}],"nodes":[{"id":"a","version":"v0.4.0"}]}`,
	} {
		n := &fakeNode{status: 200, body: body}
		if code, out, errs := runAt(t, n.start(t), "--admin", "members"); code != 0 || out != want {
			t.Errorf("exit code %d, errors %q, output\n%s", code, errs, out)
		}
	}
}
