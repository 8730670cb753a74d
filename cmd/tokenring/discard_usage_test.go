package main

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

const unbilledAPI = "limits:\n- name: api\n  quota: 1000/" + century + "\n"

// A billedNode has the billed quota api, of which the key acme has used 700.
type billedNode struct {
	*testing.T
	*embedded.Node
	addr, auditFile string
}

func startBilledNode(t *testing.T, protect bool) billedNode {
	listen := func() net.Listener { return succeeds(net.Listen("tcp", "127.0.0.1:0")) }
	ports := embedded.Ports{Peer: listen(), Admin: listen()}
	log := succeeds(os.Create(filepath.Join(t.TempDir(), "audit")))
	t.Cleanup(func() { log.Close() })
	n := succeeds(embedded.Run(t.Context(), embedded.Config{
		ID: "a", Gossip: "127.0.0.1:0", Ports: ports, ProtectUsage: protect,
		Limits: succeeds(limits.Parse([]byte(unbilledAPI+"  keep_usage: 2d"), limits.Allow)),
		Logger: slog.New(slog.DiscardHandler), Audit: slog.New(slog.NewTextHandler(log, nil)),
	}))
	t.Cleanup(func() { _ = n.Stop(context.Background()) })
	succeeds(n.Client().Check(t.Context(), client.Check{Limit: "api", Key: "acme", Cost: 700}))
	return billedNode{t, n, ports.Admin.Addr().String(), log.Name()}
}

// args splits a command line, in which FILE stands for a limits file without keep_usage.
func (n billedNode) args(command string) []string {
	path := filepath.Join(n.TempDir(), "limits.yaml")
	if err := os.WriteFile(path, []byte(unbilledAPI), 0o600); err != nil {
		n.Fatal(err)
	}
	return strings.Fields(strings.ReplaceAll(command, "FILE", path))
}

// expect runs a command, and returns the part of its output that matches a pattern.
func (n billedNode) expect(command string, want int, pattern string) string {
	n.Helper()
	code, out, errs := runAt(n.T, n.addr, "--admin", n.args(command)...)
	match := regexp.MustCompile(pattern).FindStringSubmatch(out + errs)
	if code != want || match == nil {
		n.Fatalf("%s: exit code %d, want %d and %q:\n%s%s", command, code, want, pattern, out, errs)
	}
	return match[0]
}

func (n billedNode) expectDiscards(want int) {
	n.Helper()
	log := string(succeeds(os.ReadFile(n.auditFile)))
	if strings.Count(log, "action=usage.discard limit=api") != want {
		n.Errorf("want %d discards in the audit log:\n%s", want, log)
	}
}

func (n billedNode) expectIntact() {
	n.Helper()
	n.expect("usage api -o json", 0, `(?s)"used":700,.*"gaps":\[\]`)
	n.expectDiscards(0)
}

var erasingCommands = []string{
	"limits set api --quota 1000/m", "limits set api --keep-usage 1d", "limits rm api", "limits apply FILE", "key reset api acme",
}

func TestProtectedUsageIsOnlyDiscardedOnRequest(t *testing.T) {
	for _, command := range append([]string{"key reset api --all --yes"}, erasingCommands...) {
		t.Run(command, func(t *testing.T) {
			n := startBilledNode(t, true)
			n.expect(command, 1, `"api" has billed usage.*--discard-usage`)
			n.expectIntact()
			n.expect(command+" --discard-usage", 0, "api")
			n.expectDiscards(1)
			n.expect("gaps", 0, "No open gaps")
		})
	}
}

func TestHarmlessCommandsDiscardNothing(t *testing.T) {
	n := startBilledNode(t, true)
	n.expect("limits apply --dry-run FILE", 1, "billed usage: keep_usage")
	n.expect("limits apply --dry-run FILE --discard-usage", 0, "1 to change")
	n.expect("limits set api --key other --unlimited --discard-usage", 0, "unlimited")
	n.expect("key reset api nobody", 0, "nothing has changed")
	n.expect("key reset api nobody --discard-usage", 0, "nothing has changed")
	n.expect("doctor --ignore data", 0, "ok +protect-usage")
	n.expectIntact()
}

func TestUsageOfABlockedKeyIsProtected(t *testing.T) {
	for _, block := range []string{"key ban api acme --for 1h", "limits set api --key acme --burst 0"} {
		n := startBilledNode(t, true)
		n.expect(block, 0, "acme")
		n.expect("key reset api acme", 1, "key grant.*refund")
	}
}

func TestResetIsAnAcceptedGap(t *testing.T) {
	n := startBilledNode(t, false)
	n.expect("key reset api acme", 0, "erased its usage of 700")
	n.expect("usage api", 0, "accepted: a key was reset")
	n.expect("usage api -o csv", 0, "accepted: a key was reset")
	n.expect("usage api -o json", 0, `"accepted_for":"a key was reset"`)
	n.expect("doctor --ignore data", 0, "Action: .*--protect-usage")
}

func TestUsageAtRiskFailsDoctorUntilItIsAccepted(t *testing.T) {
	for _, command := range []string{"limits rm api", "limits apply FILE", "limits set api --rate 1/s --unset keep-usage"} {
		n := startBilledNode(t, false)
		n.expect(command, 0, "api")
		n.expect("doctor --ignore data", 2, `Action is needed: gaps\.`)
		id := n.expect("gaps", 0, "^[0-9a-f]{10}")
		n.expect("gaps accept --reason intended "+id, 0, "Accepted")
		n.expect("doctor --ignore data", 0, "ok +gaps")
	}
}

func TestDiscardUsageWithReleasedNodes(t *testing.T) {
	for _, message := range []string{
		"a limit has no parameters: expected /v1/limits/NAME", `"discard_usage" is not a parameter: expected prune=true or prune=false`,
		`unknown parameter "discard_usage": expected key`, "all: expected ?all=true without any other parameter",
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body := `{"deleted":true}`
			if r.URL.RawQuery != "" {
				w.WriteHeader(http.StatusBadRequest)
				body = `{"error":{"code":"invalid_argument","message":` + string(succeeds(json.Marshal(message))) + "}}"
			}
			_, _ = io.WriteString(w, body)
		}))
		t.Cleanup(s.Close)
		billedNode{T: t, addr: s.Listener.Addr().String()}.expect("limits rm api --discard-usage", 0, "api is deleted")
	}
}

func TestCountedSince(t *testing.T) {
	n := startBilledNode(t, false)
	since := strings.TrimPrefix(n.expect("usage api", 0, `counted since \S+Z`), "counted since ")
	at := succeeds(time.Parse(time.RFC3339, since))
	n.expect("usage api -o json", 0, `"counted_since":"`+since)
	for _, format := range []string{"text", "json", "csv"} {
		command := "usage api -o " + format + " --counted-since="
		n.expect(command+since, 0, "acme")
		n.expect(command+at.Format(time.DateOnly), 0, "acme")
		n.expect(command+at.Add(-time.Second).Format(time.RFC3339), 2, "later than --counted-since")
		n.expect(command+at.AddDate(0, 0, -1).Format(time.DateOnly), 2, "later than --counted-since")
	}
	for _, invalid := range []string{"", "yesterday", "2027-02-30"} {
		golden.Text(t, invalid, n.expect("usage api --counted-since="+invalid, 1, ".*--counted-since.*"))
	}
	n.addr = (&fakeNode{status: 200, body: `{"usage":[],"complete":true}`}).start(t)
	n.expect("usage api --counted-since 2099-01-01", 2, "cannot be checked")
}
