//go:build linux

package monitoring

import (
	"strings"
	"testing"
)

// Equal releases in two namespaces have the same job, and no panel may add them up.
func TestMonitoringNamespace(t *testing.T) {
	d := readDashboard(t)
	queries := map[string]string{}
	for _, v := range d.Templating.List {
		queries[v.Name] = v.Query
	}
	if !strings.HasSuffix(queries["namespace"], ", namespace)") {
		t.Errorf("the variable namespace has the query %q", queries["namespace"])
	}
	check := func(of, expr string) {
		for _, s := range selectors.FindAllString(expr, -1) {
			if !strings.Contains(s, `namespace="$namespace"`) {
				t.Errorf("%s selects all namespaces: %s", of, s)
			}
		}
	}
	check("the variable instance", queries["instance"])
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			check(p.Title, target.Expr)
		}
	}
}
