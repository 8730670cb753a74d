package main

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

func TestKeyCommandsSayWhatTheyDo(t *testing.T) {
	const file = `limits:
  - {name: api, quota: 1000/` + century + `, keep_usage: 1d, plans: {pro: {quota: 100000/` + century + `}}}
  - {name: login, window: 1/24h, lockout: 1h}
  - {name: gateway, rate: 1/s, identify: header:Authorization, secret: true}`
	ports := embedded.Ports{Peer: succeeds(net.Listen("tcp", "127.0.0.1:0")), Admin: succeeds(net.Listen("tcp", "127.0.0.1:0"))}
	n := succeeds(embedded.Run(t.Context(), embedded.Config{
		ID: "a", Gossip: "127.0.0.1:0", Ports: ports, Limits: succeeds(limits.Parse([]byte(file), limits.Allow)), Logger: slog.New(slog.DiscardHandler),
	}))
	defer n.Stop(context.Background())
	for _, check := range []client.Check{
		{Limit: "api", Key: "acme", Plan: "pro", Cost: 4200}, {Limit: "api", Key: "free", Cost: 1200, Charge: true},
		{Limit: "login", Key: "ann"}, {Limit: "login", Key: "ann"}, {Limit: "login", Key: "bob"}, {Limit: "login", Key: "bob"},
	} {
		succeeds(n.Client().Check(t.Context(), check))
	}
	others := filepath.Join(t.TempDir(), "others.yaml")
	if err := os.WriteFile(others, []byte("limits: [{name: other, rate: 1/s}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		command string
		code    int
		prints  []string
	}{
		{"key show api acme", 0, []string{"95800 of 100000", "pro"}},
		{"key show --all-limits free", 0, []string{"Out of quota in api until ", "key grant --admin ", " api free 300\n", "free in api: 0 of 1000 left"}},
		{"key show --all-limits api free", 1, []string{"--all-limits…"}},
		{"key show --all-limits free --limit api", 1, []string{"--all-limits…"}},
		{"usage api -o csv --wide", 0, []string{"period_end,plan,quota,overage", "Z,pro,100000,0", "Z,,1000,200"}},
		{"key grant api free 300", 0, []string{"300"}},
		{"usage api -o csv --wide", 0, []string{"Z,,1300,0"}},
		{"key grant api free 200", 0, []string{"dropped: grant of 300"}},
		{"key grant login ann 5", 1, []string{"quota"}},
		{"key ban api 10.0.0.0/8 --for 7d", 0, []string{"banned"}},
		{"key grant api 10.1.2.3 5 --for 1week", 0, []string{"the key is banned"}},
		{"key unban api 10.1.2.3", 1, []string{"10.0.0.0/8"}},
		{"key ban login anne", 0, []string{"banned", "warning: …"}},
		{"limits set gateway --key abc --burst 2", 0, []string{"write Bearer before it"}},
		{"key unlock api acme", 1, []string{"has no lockout"}},
		{"key unlock login ann", 0, []string{"ended its lockout"}},
		{"key unlock login --all", 0, []string{"unlocked 1 key"}},
		{"key reset api acme", 0, []string{"erased its usage of 4200", "key unlock … key grant", "--cost 4200 --plan pro"}},
		{"key reset api acne", 0, []string{"check its spelling"}},
		{"key reset api fr*", 0, []string{"patterns and networks", "--all"}},
		{"key reset api --all", 1, []string{"add --yes"}},
		{"key reset api --all --yes", 0, []string{"reset 1 key, erased a usage of 1200", "1200 billed tokens"}},
		{"limits apply --dry-run --prune " + others, 0, []string{"api: deleted", "1 ban, 2 grants"}},
		{"limits set api --unset plans", 0, []string{"checks that still name pro"}},
		{"limits rm api", 0, []string{"dropped", "10.0.0.0/8", "grant"}},
	} {
		code, out, errs := runAt(t, ports.Admin.Addr().String(), "--admin", strings.Fields(step.command)...)
		if code != step.code {
			t.Errorf("%s: %d %s%s, expected %d", step.command, code, out, errs, step.code)
		}
		for _, text := range step.prints {
			got := out + errs
			if strings.Contains(text, ellipsis) {
				got = errs // stdout has local times
			}
			expectPart(t, step.command, got, text)
		}
	}
}
