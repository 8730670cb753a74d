package kubernetes

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	helm "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"

	"github.com/tokenring/tokenring/test/support/released"
)

// A release of a released chart can be upgraded, also with --reuse-values, which keeps the old chart's defaults in place
// of today's. Kubernetes refuses an upgrade that changes a name, a selector or the volumes of a StatefulSet. The objects of
// v0.4.0 stay as they are, except for --unready-alone.
func TestUpgradeOfChart(t *testing.T) {
	today, reusing, charts := load(t), load(t), 0
	for _, commit := range released.All(t) {
		dir := filepath.Join(released.Source(t, commit), "docs/kubernetes/chart")
		if _, err := os.Stat(dir); os.IsNotExist(err) {
			continue // released before there was a chart
		}
		charts++
		old, err := loader.Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		all, err := os.ReadFile(filepath.Join(dir, "../../../test/e2e/kubernetes/testdata/all.yaml"))
		if os.IsNotExist(err) { // up to v0.5.0
			all, err = os.ReadFile(filepath.Join(dir, "../../../test/kubernetes/testdata/all.yaml"))
		}
		if err != nil {
			t.Fatal(err)
		}
		reusing.Values = old.Values
		for _, values := range []string{"{}", string(all), "settings: {envoy-config: /data/rules}"} {
			before := withoutUnreadyAlone(releaseOf(t, old, values))
			for _, chart := range []*helm.Chart{today, reusing} {
				after := withoutUnreadyAlone(releaseOf(t, chart, values))
				if !reflect.DeepEqual(fixedParts(after), fixedParts(before)) || commit == "72a1f5d" && !reflect.DeepEqual(after, before) {
					t.Errorf("from %s with %s: %+v becomes %+v", commit, values, before, after)
				}
			}
		}
	}
	if charts == 0 {
		t.Error("no release has a chart")
	}
}

func releaseOf(t *testing.T, chart *helm.Chart, values string) objects {
	t.Helper()
	text, err := renderChart(chart, "tokenring", "default", parse(t, values))
	if err != nil {
		t.Fatal(err)
	}
	return decode(t, text)
}

func withoutUnreadyAlone(o objects) objects {
	container := &o.pod.Spec.Containers[0] // shared with o.set
	container.Args = slices.DeleteFunc(container.Args, func(arg string) bool { return arg == "--unready-alone" })
	return o
}

// fixedParts returns what an upgrade must leave as it is.
func fixedParts(o objects) []any {
	spec, container := o.set.Spec, o.pod.Spec.Containers[0]
	return []any{
		o.name, o.clients.Name, o.selector, spec.ServiceName, spec.PodManagementPolicy, spec.VolumeClaimTemplates,
		container.Image, container.Args,
	}
}
