//go:build linux && current

package gateways

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// startReference starts envoyproxy/ratelimit with the rules below a directory, and returns its gRPC address.
func startReference(t *testing.T, root string) string {
	args := []string{
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=" + strings.TrimPrefix(redistest.Start(t).URL(), "redis://"), "USE_STATSD=false",
		"RUNTIME_ROOT=" + root, "RUNTIME_SUBDIRECTORY=ratelimit", "RUNTIME_WATCH_ROOT=false",
	}
	var addr string
	for _, server := range []string{"", "DEBUG_", "GRPC_"} {
		addr = harness.FreeAddr(t)
		host, port, _ := net.SplitHostPort(addr)
		args = append(args, server+"HOST="+host, server+"PORT="+port)
	}
	run(t, t.TempDir(), "env", append(args, repo.Path("bin/test/ratelimit")))
	waitListening(t, "the reference server", addr)
	return addr
}

// Two Envoys get the same requests, under the example rules of the migration guide. One calls the reference server.
func TestEnvoyGetsTheVerdictsOfTheReference(t *testing.T) {
	var actions strings.Builder
	for _, keys := range [][]string{{"user"}, {"tenant"}, {"tenant", "method"}, {"path"}, {"trial"}} {
		actions.WriteString("              - actions:\n")
		for _, key := range keys {
			fmt.Fprintf(&actions, "                - request_headers: {header_name: of-%s, descriptor_key: %[1]s}\n", key)
		}
	}
	examples := 0
	for _, block := range manual.Blocks(t, repo.Path("docs/envoy.md")) {
		if !strings.Contains(block.Text, "domain: shop") {
			continue
		}
		examples++
		root := t.TempDir()
		config := filepath.Join(root, "ratelimit/config")
		if err := os.MkdirAll(config, 0o755); err != nil {
			t.Fatal(err)
		}
		writeFile(t, config, "shop.yaml", regexp.MustCompile(`unit: (second|minute|hour|day)`).ReplaceAllString(block.Text, "unit: year"))
		c, reference := harness.Start(t, harness.Config{Nodes: 3, Flags: append([]string{"--envoy-config", config}, slowNodes...)}), startReference(t, root)
		changes := map[string]string{"rate_limits:\n": "rate_limits:\n" + actions.String()}
		ours := envoyRateLimit.inFrontOf(t, c.Nodes(), envoyRateLimit.patient, changes).gateway
		theirs := envoyRateLimit.start(t, []string{reference, reference, reference}, envoyRateLimit.patient, changes)
		visitor := newClient(t, exhausted)
		wait.For(t, harness.Slow, "a verdict of the reference server", func() bool {
			return visitor.get(theirs.url("/"), "of-user", "first", "of-tenant", "first").Header.Get("X-RateLimit-Limit") != ""
		})
		requests := [][]string{
			{"of-user", "ann"}, {"of-user", "vip"}, {"of-tenant", "acme", "of-method", "GET"}, {"of-tenant", "other", "of-method", "POST"},
			{"of-path", "/api/orders"}, {"of-path", "/about"}, {"of-path", "/api/users", "of-trial", "yes"}, {},
		}
		random, denied := testseed.Rand(t), 0
		for i := range 1000 {
			headers := requests[random.IntN(len(requests))]
			got, want := visitor.get(ours.url("/"), headers...), visitor.get(theirs.url("/"), headers...)
			for _, name := range []string{"X-RateLimit-Remaining", "X-Envoy-Ratelimited"} {
				if got.Status != want.Status || got.Header.Get(name) != want.Header.Get(name) {
					t.Fatalf("request %d with %q got %d %v, and from the reference %d %v", i, headers, got.Status, got.Header, want.Status, want.Header)
				}
			}
			denied += len(got.Header.Values("X-Envoy-Ratelimited"))
		}
		if t.Logf("1000 equal verdicts, %d of them denials", denied); denied == 0 {
			t.Error("no request was denied")
		}
	}
	if examples == 0 {
		t.Error("the guide has no rules")
	}
}
