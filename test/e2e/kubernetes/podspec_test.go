package kubernetes

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"

	"github.com/tokenring/tokenring/test/support/repo"
)

// needRestricted applies the checks with which Kubernetes enforces the restricted Pod Security Standard.
func needRestricted(t *testing.T, o objects) {
	t.Helper()
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		t.Fatal(err)
	}
	level := api.LevelVersion{Level: api.LevelRestricted, Version: api.LatestVersion()}
	if result := policy.AggregateCheckResults(checks.EvaluatePod(level, &o.pod.ObjectMeta, &o.pod.Spec)); !result.Allowed {
		t.Errorf("pods are refused: %s", result.ForbiddenDetail())
	}
}

func TestPodSecurity(t *testing.T) { eachWorkload(t, needRestricted) }

// documented returns the first example of the manual's page that has this text.
func documented(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/kubernetes/README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("the manual has no example with %q", text)
	return ""
}

// With the values of the manual, pods leave their IDs to OpenShift. Those of ratelimit.yaml always do.
func TestOpenShift(t *testing.T) {
	needNoIDs(t, decode(t, rendered(t, parse(t, documented(t, "runAsUser")))))
	needNoIDs(t, rateLimitService(t))
}

func needNoIDs(t *testing.T, o objects) {
	t.Helper()
	needRestricted(t, o)
	if ids := o.pod.Spec.SecurityContext; ids.RunAsUser != nil || ids.RunAsGroup != nil || ids.FSGroup != nil {
		t.Errorf("pods of %s run with %v", o.name, ids)
	}
}

// A node takes its memory budget from the limit, and draining machines stops only one node at a time.
func TestMemoryAndDisruptions(t *testing.T) {
	eachWorkload(t, func(t *testing.T, o objects) {
		if r := o.pod.Spec.Containers[0].Resources; r.Limits.Memory().IsZero() || r.Requests.Cpu().IsZero() {
			t.Errorf("pods have the resources %v", &r)
		}
		if most := o.budget.Spec.MaxUnavailable; most.String() != "1" {
			t.Errorf("%v pods may be away", most)
		}
	})
}

// avoidsOwnHosts reports whether pods prefer a host without another of them, whether machines have a zone label or not.
func avoidsOwnHosts(o objects) bool {
	affinity := o.pod.Spec.Affinity
	return affinity != nil && affinity.PodAntiAffinity != nil &&
		slices.ContainsFunc(affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution, func(w core.WeightedPodAffinityTerm) bool {
			term := w.PodAffinityTerm
			return term.TopologyKey == core.LabelHostname && maps.Equal(term.LabelSelector.MatchLabels, o.selector)
		})
}

func TestSpreadByHost(t *testing.T) {
	eachWorkload(t, func(t *testing.T, o objects) {
		if !avoidsOwnHosts(o) {
			t.Errorf("pods have the affinity %v", o.pod.Spec.Affinity)
		}
	})
}

// Users' own rules for placement stay as they are. The chart adds its own only where they leave spreading open.
func TestOwnPlacement(t *testing.T) {
	const machines = "nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: []}}"
	for spec, want := range map[string]bool{
		"affinity: null":                  true,
		"affinity: {" + machines + "}":    true,
		"affinity: {podAntiAffinity: {}}": false,
		"topologySpreadConstraints: []":   false,
	} {
		o := decode(t, rendered(t, parse(t, "podSpec: {"+spec+"}")))
		if avoidsOwnHosts(o) != want || strings.Contains(spec, machines) && o.pod.Spec.Affinity.NodeAffinity == nil {
			t.Errorf("%s: pods have the affinity %v", spec, o.pod.Spec.Affinity)
		}
	}
}
