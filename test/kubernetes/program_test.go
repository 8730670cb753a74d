package kubernetes

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// The value settings takes every flag of serve, except those that the chart sets itself.
func TestSettings(t *testing.T) {
	help, err := exec.Command(harness.Binary(t), "serve", "--help").Output()
	if err != nil {
		t.Fatal(err)
	}
	own := strings.Fields("config id cluster http grpc resp metrics gossip peer advertise join limits data drain gossip-keys " +
		"peer-cert peer-key peer-ca tls-cert tls-key tls-client-ca tokens min-nodes")
	flags := regexp.MustCompile(`(?m)^ +--([a-z-]+)`).FindAllStringSubmatch(string(help), -1)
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

// The schema of the values has the fields that the program reads in a limits file.
func TestFieldsOfLimits(t *testing.T) {
	type object struct {
		Properties map[string]struct{ Items object }
	}
	var schema object
	text, err := os.ReadFile(filepath.Join(chartDir, "values.schema.json"))
	if err == nil {
		err = json.Unmarshal(text, &schema)
	}
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "limits.yaml")
	const wrong = "limits: [{name: a, rate: 1/s, wrong: 1, overrides: [{key: b, rate: 1/s, wrong: 1}]}]"
	if err := os.WriteFile(path, []byte(wrong), 0o600); err != nil {
		t.Fatal(err)
	}
	// It fails, and names the fields that it wants.
	answer, _ := exec.Command(harness.Binary(t), "validate", path).CombinedOutput()
	wanted := regexp.MustCompile(`"wrong" is not a field: expected (.+)`).FindAllStringSubmatch(string(answer), -1)
	if len(wanted) != 2 {
		t.Fatalf("tokenring validate says:\n%s", answer)
	}
	limit := schema.Properties["limits"].Items
	for _, fields := range []object{limit, limit.Properties["overrides"].Items} {
		got := slices.Sorted(maps.Keys(fields.Properties))
		if !slices.ContainsFunc(wanted, func(w []string) bool {
			return slices.Equal(got, slices.Sorted(slices.Values(strings.Split(w[1], ", "))))
		}) {
			t.Errorf("the schema has the fields %v, and tokenring validate says:\n%s", got, answer)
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
