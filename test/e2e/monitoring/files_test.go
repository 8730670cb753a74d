//go:build linux

// Package monitoring checks the alerts and the dashboard in docs/monitoring with the programs of Prometheus,
// and with the metrics of real nodes.
package monitoring

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestMain(m *testing.M) { harness.Main(m) }

// folder has what is tested.
var folder = repo.Path("docs/monitoring")

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(folder, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A rule is one alert.
type rule struct {
	Alert, Expr, For    string
	Labels, Annotations map[string]string
}

func rules(t *testing.T) (all []rule) {
	t.Helper()
	var file struct {
		Groups []struct{ Rules []rule }
	}
	if err := yaml.Unmarshal([]byte(read(t, "alerts.yaml")), &file); err != nil {
		t.Fatal(err)
	}
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	if len(all) < 10 {
		t.Fatalf("there are %d alerts", len(all))
	}
	return all
}

// A panel is a chart of the dashboard, or the heading of a row.
type panel struct {
	ID                       int
	Type, Title, Description string
	FieldConfig              struct{ Defaults struct{ Unit string } }
	Targets                  []struct{ Expr, LegendFormat, Interval string }
}

type dashboard struct {
	Panels     []panel
	Templating struct {
		List []struct{ Name, Type, Query string }
	}
}

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	if err := json.Unmarshal([]byte(read(t, "dashboard.json")), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// Prometheus accepts the alerts, and they fire when they should and at no other time.
func TestMonitoringRules(t *testing.T) {
	testneed.Program(t, "promtool")
	for _, args := range [][]string{{"check", "rules", "alerts.yaml"}, {"test", "rules", "alerts_test.yaml"}} {
		cmd := exec.CommandContext(t.Context(), "promtool", args...)
		cmd.Dir = folder
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}

// Each alert has a test that raises it, a text for the person who is called, and a line in the manual. The manual
// names no others.
func TestMonitoringAlerts(t *testing.T) {
	tests, page := read(t, "alerts_test.yaml"), read(t, "README.md")
	var names []string
	for _, r := range rules(t) {
		names = append(names, r.Alert)
		if !strings.Contains(tests, `alertname="`+r.Alert+`"`) {
			t.Errorf("no test raises %s", r.Alert)
		}
		if !strings.Contains(page, "\n| `"+r.Alert+"` |") {
			t.Errorf("the manual does not explain %s", r.Alert)
		}
		if r.Annotations["summary"] == "" || r.Annotations["description"] == "" {
			t.Errorf("%s does not say what is wrong and what to do", r.Alert)
		}
		if s := r.Labels["severity"]; s != "critical" && s != "warning" {
			t.Errorf("%s has the severity %q", r.Alert, s)
		}
	}
	for _, name := range regexp.MustCompile(`\bTokenring[A-Z]\w+`).FindAllString(page+tests, -1) {
		if !slices.Contains(names, name) {
			t.Errorf("there is no alert %s", name)
		}
	}
}

// Each panel has a unit and an explanation.
func TestMonitoringPanels(t *testing.T) {
	ids := map[int]bool{}
	for _, p := range readDashboard(t).Panels {
		if p.ID == 0 || ids[p.ID] {
			t.Errorf("%q has the id %d, which is not its own", p.Title, p.ID)
		}
		ids[p.ID] = true
		if p.Type != "row" && (p.Description == "" || p.FieldConfig.Defaults.Unit == "" || len(p.Targets) == 0) {
			t.Errorf("%q lacks an explanation, a unit or a query", p.Title)
		}
	}
}

// selectors are the parts of an expression that choose series by name and labels.
var selectors = regexp.MustCompile(`\b(up|tokenring_\w+|process_\w+)\b(\{[^}]*\})?`)
