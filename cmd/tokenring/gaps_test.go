package main

import (
	"fmt"
	"strings"
	"testing"
)

const (
	silentGap   = `"reason":"silent","from":"2027-01-17T12:00:00Z","partitions":3,"node":"n","id":"g1"`
	acceptedGap = `{` + silentGap + `,"to":"2027-01-17T13:00:00Z","accepted":true,"accepted_for":"it is gone"}`
	acceptedIs  = "silent from 2027-01-17T12:00:00Z to 2027-01-17T13:00:00Z (partitions: 3, node n)"
)

func TestGaps(t *testing.T) {
	const list = `{"gaps":[{` + silentGap + `,"limits":["api","plan"],"message":"why","remedy":"do\u001b[2J"}]}`
	const pending = `{"reason":"pending","from":"2027-01-17T12:00:00Z","partitions":3,"id":"g2","limits":["api"],"message":"why","remedy":"wait"}`
	const pendingIs = "g2  pending from 2027-01-17T12:00:00Z to now (partitions: 3)\n  Limits:    api\n  In doubt:  why\n  To close:  wait\n"
	for _, c := range []struct{ body, format, want string }{
		{`{"gaps":[]}`, "text", "No open gaps.\n"},
		{list, "json", list + "\n"},
		{list, "text", `g1  silent …(partitions: 3, node n)…api, plan…why…"do\x1b[2J"…tokenring gaps accept…`},
		{`{"gaps":[` + pending + `,` + pending + `]}`, "text", pendingIs + "\n" + pendingIs}, // neither can be accepted
	} {
		n := &fakeNode{status: 200, body: c.body + "\n"}
		code, out, errs := runAt(t, n.start(t), "--admin", "gaps", "-o", c.format)
		if code != 0 || n.got != "GET /v1/gaps " {
			t.Errorf("after %q: exit code %d, %s", n.got, code, errs)
		}
		expectText(t, c.format, out, c.want)
	}
}

func TestHelpSaysThatGapsWorksByItself(t *testing.T) {
	_, out, _ := runAt(t, "127.0.0.1:1", "--admin", "gaps", "--help")
	for _, want := range []string{"Usage:\n  tokenring gaps [flags]\n  tokenring gaps [command]\n", "\nExit codes:\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("the help lacks %q:\n%s", want, out)
		}
	}
}

func TestGapsAccept(t *testing.T) {
	for _, c := range []struct{ reason, sent, remark string }{
		{"it is gone ", `"it is gone "`, ""},
		{`it is "gone"`, `"it is \"gone\""`, "…: it is gone\n"},
	} {
		n := &fakeNode{status: 200, body: acceptedGap}
		code, out, errs := runAt(t, n.start(t), "--admin", "gaps", "accept", "g/1", "--reason", c.reason)
		if code != 0 || n.got != `PUT /v1/gaps/g%2F1/accepted {"reason":`+c.sent+"}" {
			t.Errorf("after %q: exit code %d, %s%s", n.got, code, errs, out)
		}
		expectText(t, c.reason, out, "Accepted: "+acceptedIs+"\n"+c.remark)
	}
}

func TestGapsFails(t *testing.T) {
	const (
		noRoute = `{"error":{"code":"not_found","message":"there is nothing at \"/v1/gaps\""}}`
		noGap   = `{"error":{"code":"not_found","message":"accept gap \"g1\": there is no such gap"}}`
		foreign = "…admin port"
	)
	for _, c := range []struct {
		args    string
		status  int // 0 if no request may be sent
		body    string
		problem string
	}{
		{"gaps", 404, noRoute, "…upgrade"},
		{"gaps", 200, "{}", foreign},
		{"gaps acept", 0, "", "did you mean accept"},
		{"gaps accept --reason why", 0, "", "expected tokenring gaps accept ID"},
		{"gaps accept g1", 0, "", "--reason is missing"},
		{"gaps accept .. --reason why", 0, "", `ID: ".." …`},
		{"gaps accept g1 --reason why", 404, noGap, "there is no such gap"},
		{"gaps accept g1 --reason why", 200, "{" + silentGap + "}", foreign},
	} {
		n := &fakeNode{status: max(c.status, 200), body: c.body}
		addr := n.start(t)
		code, out, errs := runAt(t, addr, "--admin", strings.Fields(c.args)...)
		if code != 1 || out != "" || (n.got == "") != (c.status == 0) {
			t.Errorf("%s, after the request %q: exit code %d, %q and %q", c.args, n.got, code, out, errs)
		}
		expectPart(t, fmt.Sprintf("%s, status %d", c.args, c.status), errs, c.problem, addr, "ADDR")
	}
}

func TestUsageWithOpenAndAcceptedGaps(t *testing.T) {
	const empty = `{"usage":[],"next_cursor":"",`
	for _, c := range []struct {
		status string
		code   int
		said   string
	}{
		{`"complete":false,"incomplete":[{"reason":"silent","message":"why"}],"gaps":[{` + silentGap + `}]}`, 2, "…tokenring gaps"},
		// An accepted gap, such as that of a reset, does not hide an open one with the same start.
		{`"complete":false,"incomplete":[{"reason":"not_kept"}],"gaps":[{"reason":"not_kept","id":"g2"},{"reason":"not_kept","accepted":true}]}`, 2, ", id g2\n"},
		{`"complete":true,"gaps":[` + acceptedGap + `]}`, 0, "gap: " + acceptedIs + ", accepted: it is gone\n"},
	} {
		n := &fakeNode{status: 200, body: empty + c.status}
		addr := n.start(t)
		code, out, errs := runAt(t, addr, "--admin", "usage", "api")
		if code != c.code {
			t.Errorf("exit code %d, %q and %q, want %d", code, out, errs, c.code)
		}
		expectPart(t, "", out+errs, c.said, addr, "ADDR")
	}
}
