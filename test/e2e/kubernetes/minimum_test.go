package kubernetes

import (
	"strings"
	"testing"
)

// Evictions never take the cluster below its minimum.
func TestMinimum(t *testing.T) {
	for _, c := range []struct{ values, flag, evictions string }{
		{"{}", "", "1"},
		{documented(t, "minNodes"), "4", "1"},
		{"minNodes: 2", "2", "1"},
		{"minNodes: 3", "3", "0"},
		{"{replicas: 1, minNodes: 1}", "1", "1"},
		{"{replicas: 0, minNodes: 2}", "2", "1"},
		{"settings: {backend: redis}", "", "1"},
		{"{minNodes: 2, settings: {backend: cluster}, env: [{name: TOKENRING_BACKEND, value: redis}]}", "2", "1"},
	} {
		o := decode(t, rendered(t, parse(t, c.values)))
		_, rest, _ := strings.Cut(strings.Join(o.pod.Spec.Containers[0].Args, " "), "--min-nodes=")
		flag, _, _ := strings.Cut(rest, " ")
		if most := o.budget.Spec.MaxUnavailable.String(); flag != c.flag || most != c.evictions {
			t.Errorf("%s: the minimum is %q with %s evictions, want %q with %s", c.values, flag, most, c.flag, c.evictions)
		}
	}
}

func TestWrongMinimum(t *testing.T) {
	for values, want := range map[string]string{
		"minNodes: -1":               "/minNodes",
		"minNodes: 4":                "minNodes (4) is above replicas (3)",
		"minNodes: 1":                "minNodes (1) is not above half of replicas (3)",
		"{replicas: 6, minNodes: 3}": "set minNodes to 4",
		"{minNodes: 2, settings: {backend: redis}}":                     "backend redis",
		"{minNodes: 2, env: [{name: TOKENRING_BACKEND, value: redis}]}": "backend redis",
	} {
		needRefusal(t, values, want)
	}
}
