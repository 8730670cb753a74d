// Package kubernetes checks the Helm chart and the manifest in docs/kubernetes, without a cluster.
package kubernetes

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	helm "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/lint"
	"helm.sh/helm/v4/pkg/chart/v2/lint/support"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	chartutil "helm.sh/helm/v4/pkg/chart/v2/util"
	"helm.sh/helm/v4/pkg/engine"

	"github.com/tokenring/tokenring/test/support/repo"
)

var (
	chartDir = repo.Path("docs/kubernetes/chart")
	manifest = repo.Path("docs/kubernetes/tokenring.yaml")
)

// variants are the values with which the chart is checked.
func variants(t *testing.T) map[string]map[string]any {
	t.Helper()
	f, err := os.Open("testdata/all.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	all, err := loader.LoadValues(f)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]map[string]any{"defaults": {}, "all options": all}
}

// render returns what `helm template --no-hooks tokenring` prints, without the notes.
func render(t *testing.T, namespace string, values map[string]any) (string, error) {
	t.Helper()
	return renderChart(load(t), "tokenring", namespace, values)
}

func load(t *testing.T) *helm.Chart {
	t.Helper()
	chart, err := loader.Load(chartDir)
	if err != nil {
		t.Fatal(err)
	}
	return chart
}

func renderChart(chart *helm.Chart, name, namespace string, values map[string]any) (string, error) {
	release, _, err := renderAll(chart, name, namespace, values)
	return release, err
}

// renderAll returns the objects of a release, and those of its hooks.
func renderAll(chart *helm.Chart, name, namespace string, values map[string]any) (objects, hooks string, err error) {
	if err := chartutil.ProcessDependencies(chart, values); err != nil {
		return "", "", err
	}
	release := common.ReleaseOptions{Name: name, Namespace: namespace, IsInstall: true, Revision: 1}
	full, err := util.ToRenderValues(chart, values, release, nil)
	if err != nil {
		return "", "", err
	}
	files, err := engine.Render(chart, full)
	if err != nil {
		return "", "", err
	}
	isHook := map[bool][]string{}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text := strings.TrimSpace(files[name])
		if filepath.Ext(name) == ".yaml" && text != "" {
			hook := strings.Contains(text, "helm.sh/hook:")
			isHook[hook] = append(isHook[hook], text+"\n")
		}
	}
	return strings.Join(isHook[false], "---\n"), strings.Join(isHook[true], "---\n"), nil
}

func rendered(t *testing.T, values map[string]any) string {
	t.Helper()
	text, err := render(t, "default", values)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestLint(t *testing.T) {
	for name, values := range variants(t) {
		for _, m := range lint.RunAll(chartDir, values, "default").Messages {
			if m.Severity > support.InfoSev {
				t.Errorf("%s: %v", name, m)
			}
		}
	}
}

// The manifest for people without Helm is what the chart renders with its defaults. MANIFEST=write writes it.
func TestManifest(t *testing.T) {
	const head = "# What the chart beside this file renders with its defaults, written by:\n" +
		"#\n#   make kubernetes MANIFEST=write\n\n"
	needGenerated(t, manifest, head+rendered(t, nil))
}

// A chart can read only its own files, and links would break when it is copied.
func TestCopiesOfMonitoringFiles(t *testing.T) {
	for _, name := range []string{"alerts.yaml", "dashboard.json"} {
		text, err := os.ReadFile(repo.Path("docs/monitoring", name))
		if err != nil {
			t.Fatal(err)
		}
		needGenerated(t, filepath.Join(chartDir, "files", name), string(text))
	}
}

func needGenerated(t *testing.T, path, want string) {
	t.Helper()
	if os.Getenv("MANIFEST") == "write" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v): run make kubernetes MANIFEST=write", path, err)
	}
}

// A mistake in the values is refused with a reason, and not left for the pods to find.
func TestWrongValues(t *testing.T) {
	long := strings.Repeat("n", 60)
	if _, err := render(t, long, nil); err == nil || !strings.Contains(err.Error(), "set the value cluster") {
		t.Errorf("a long name: error is %v", err)
	}
	if _, err := render(t, long, map[string]any{"cluster": "shop"}); err != nil {
		t.Errorf("a long name with a value for cluster: %v", err)
	}
	for values, want := range map[string]string{
		"enabled: 'no'":                               "/enabled",
		"replica: 5":                                  "replica",
		"drainSeconds: 10s":                           "drainSeconds",
		"nodes: {gossipKeysSecret: keys}":             "certificateSecret",
		"nodes:":                                      "nodes",
		"settings: {max-key: 5}":                      "max-key",
		"settings: {drain: 60s}":                      "drain",
		"persistence: {size: 10GB}":                   "/persistence/size",
		"podAnnotations: {a: true}":                   "/podAnnotations/a",
		"podLabels: {app.kubernetes.io/name: shop}":   "podLabels cannot have app.kubernetes.io/name",
		"podSpec: {containers: [{name: log}]}":        "podSpec cannot have containers",
		"podSpec: {terminationGracePeriodSeconds: 5}": "podSpec cannot have terminationGracePeriodSeconds",
		"serviceMonitor: {enabled: true, labels: {app.kubernetes.io/name: a}}": "labels cannot have app.kubernetes.io/name",
	} {
		needRefusal(t, values, want)
	}
}

func needRefusal(t *testing.T, values, want string) {
	t.Helper()
	if _, err := render(t, "default", parse(t, values)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: error is %v, want one with %q", values, err, want)
	}
}

// Fields of the pods' spec that the chart has as well can be changed. Decode refuses those that are there twice.
func TestPodSpec(t *testing.T) {
	pod := decode(t, rendered(t, parse(t, `
podSpec:
  securityContext: {runAsUser: null, supplementalGroups: [7]}
  topologySpreadConstraints: [{topologyKey: rack, maxSkew: 2, whenUnsatisfiable: DoNotSchedule}]
  automountServiceAccountToken: true
`))).pod.Spec
	own := pod.SecurityContext
	if own.RunAsUser != nil || !*own.RunAsNonRoot || len(own.SupplementalGroups) != 1 {
		t.Errorf("pods run with %+v", own)
	}
	if !*pod.AutomountServiceAccountToken {
		t.Error("pods get no token")
	}
	if spread := pod.TopologySpreadConstraints; len(spread) != 1 || spread[0].TopologyKey != "rack" {
		t.Errorf("pods are spread by %+v", spread)
	}
}

// awkwardTexts mean something to Helm, YAML or Kubernetes.
var awkwardTexts = []string{
	`"Jörg" {{ .Values.x }}`, "a: b # c", "two\nlines\n", "$(POD_NAMESPACE)", "007", "yes", "1e3", " ", "---",
}

// Users' text reaches the limits file as it was written.
func TestTextInLimits(t *testing.T) {
	for _, key := range awkwardTexts {
		values := map[string]any{"limits": []any{map[string]any{
			"name": "api", "rate": "1/s", "overrides": []any{map[string]any{"key": key, "burst": 5}},
		}}}
		file := parse(t, decode(t, rendered(t, values)).limits.Data["limits.yaml"])
		if fmt.Sprint(file) != fmt.Sprint(values) {
			t.Errorf("%q becomes %v", key, file)
		}
	}
}

func parse(t *testing.T, text string) map[string]any {
	t.Helper()
	values, err := loader.LoadValues(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return values
}
