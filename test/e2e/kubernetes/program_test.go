package kubernetes

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// The value settings takes every flag of serve, except those that the chart sets itself, and --check, which starts no node.
func TestSettings(t *testing.T) {
	help, err := exec.Command(harness.Binary(t), "serve", "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	own := strings.Fields("config id cluster http grpc resp metrics gossip peer advertise join limits data drain gossip-keys " +
		"peer-cert peer-key peer-ca tls-cert tls-key tls-client-ca tokens min-nodes default-data check protect-usage")
	flags := regexp.MustCompile(`(?m)^ {1,6}--([a-z-]+)`).FindAllStringSubmatch(string(help), -1) // descriptions are indented further
	if len(flags) <= len(own) {
		t.Fatalf("serve --help names %d flags", len(flags))
	}
	for _, flag := range flags {
		_, err := render(t, "default", map[string]any{"settings": map[string]any{flag[1]: "1"}})
		if refused := err != nil; refused != slices.Contains(own, flag[1]) {
			t.Errorf("settings with %s: error is %v", flag[1], err)
		}
	}
}

// Cluster clients are sent to the Service, unless they can call the owners.
func TestAddressForRedisClusterClients(t *testing.T) {
	for settings, want := range map[string]bool{"{}": true, "{resp-placement: hash}": true, "{resp-placement: slot}": false} {
		if got := strings.Contains(rendered(t, parse(t, "{resp: true, settings: "+settings+"}")), "--resp-advertise="); got != want {
			t.Errorf("with the settings %s, the Service is advertised: %v", settings, got)
		}
	}
}
