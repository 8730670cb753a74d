package kubernetes

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/engine"
	core "k8s.io/api/core/v1"
	rbac "k8s.io/api/rbac/v1"
)

const zoneField = "metadata.labels['" + core.LabelTopologyZone + "']"

// zoneSources returns everything that gives the pods a zone.
func zoneSources(o objects) (all []string) {
	c := o.pod.Spec.Containers[0]
	for _, v := range c.Env {
		if v.Name == "TOKENRING_ZONE" && v.ValueFrom != nil {
			all = append(all, v.ValueFrom.FieldRef.FieldPath)
		} else if v.Name == "TOKENRING_ZONE" {
			all = append(all, v.Value)
		}
	}
	for _, arg := range c.Args {
		if strings.HasPrefix(arg, "--zone=") {
			all = append(all, arg)
		}
	}
	if o.role != nil || len(o.pod.Spec.InitContainers) > 0 {
		all = append(all, "node")
	}
	return all
}

// Pods have at most one source for their zone. Server-side apply refuses a variable that is there twice.
func TestSourceOfZone(t *testing.T) {
	for values, want := range map[string]string{
		"{}":                           zoneField,
		"settings: null":               zoneField,
		"zone: {from: none, image: k}": "",
		documented(t, "from: node"):    "node",
		"env: [{name: TOKENRING_ZONE, value: a}]":             "a",
		"{settings: {zone: a}, zone: {from: node, image: k}}": "--zone=a",
	} {
		if got := strings.Join(zoneSources(decode(t, rendered(t, parse(t, values)))), " "); got != want {
			t.Errorf("%s: the zone comes from %q, want %q", values, got, want)
		}
	}
	if got := zoneSources(rateLimitService(t)); !slices.Equal(got, []string{zoneField}) {
		t.Errorf("ratelimit.yaml: the zone comes from %q", got)
	}
}

// With --reuse-values, the defaults of new values are missing, and the image may be one that refuses TOKENRING_ZONE.
func TestZoneWithReusedValues(t *testing.T) {
	chart := load(t)
	delete(chart.Values, "zone")
	delete(chart.Values, "minNodes")
	for values, want := range map[string]string{"{}": "", "zone: {from: pod}": zoneField, "zone: {from: node, image: k}": "node"} {
		text, err := renderChart(chart, "tokenring", "default", parse(t, values))
		if err != nil {
			t.Fatalf("%s: %v", values, err)
		}
		if got := strings.Join(zoneSources(decode(t, text)), " "); got != want {
			t.Errorf("%s: the zone comes from %q, want %q", values, got, want)
		}
	}
}

func TestWrongZones(t *testing.T) {
	for values, want := range map[string]string{
		"zone: eu-west-1a":    "/zone",
		"zone: {from: label}": "/zone/from",
		"zone: {from: node}":  "needs zone.image",
		"{zone: {from: node, image: k}, env: [{name: TOKENRING_CONFIG, value: /a}]}": "cannot have TOKENRING_CONFIG",
		"{zone: {requireSpread: true}, podSpec: {topologySpreadConstraints: []}}":    "set only one",
	} {
		needRefusal(t, values, want)
	}
}

// The account of the pods may get Nodes and nothing else, and only the init container has its token.
func TestAccessToNodes(t *testing.T) {
	roles := map[string]bool{}
	for namespace, own := range map[string]string{"shop": "", "007": "mine"} {
		values := fmt.Sprintf("{zone: {from: node, image: k}, global: {imageRegistry: a.example}, "+
			"podSpec: {serviceAccountName: %q, initContainers: [{name: first}]}}", own)
		text, err := render(t, namespace, parse(t, values))
		if err != nil {
			t.Fatal(err)
		}
		o := decode(t, text)
		pod, account := o.pod.Spec, own
		if o.account != nil {
			account += o.account.Name
		}
		subjects := []rbac.Subject{{Kind: rbac.ServiceAccountKind, Name: account, Namespace: namespace}}
		if pod.ServiceAccountName != account || !slices.Equal(o.binding.Subjects, subjects) || o.binding.RoleRef.Name != o.role.Name {
			t.Errorf("pods run as %s, want %s, and the binding is %v", pod.ServiceAccountName, account, o.binding)
		}
		rules := []rbac.PolicyRule{{APIGroups: []string{""}, Resources: []string{"nodes"}, Verbs: []string{"get"}}}
		if !reflect.DeepEqual(o.role.Rules, rules) {
			t.Errorf("pods may %v", o.role.Rules)
		}
		if len(pod.InitContainers) != 2 || pod.InitContainers[1].Image != "a.example/k" {
			t.Fatalf("pods have the init containers %v", pod.InitContainers)
		}
		if *pod.AutomountServiceAccountToken || mountsToken(pod, pod.Containers[0]) || !mountsToken(pod, pod.InitContainers[1]) {
			t.Errorf("the wrong containers have a token in:\n%s", text)
		}
		roles[o.role.Name] = true
	}
	if len(roles) != 2 {
		t.Errorf("releases in two namespaces share the ClusterRole %v", roles)
	}
}

func mountsToken(pod core.PodSpec, c core.Container) bool {
	return slices.ContainsFunc(pod.Volumes, func(v core.Volume) bool {
		return v.Projected != nil && v.Projected.Sources[0].ServiceAccountToken != nil &&
			slices.ContainsFunc(c.VolumeMounts, func(m core.VolumeMount) bool { return m.Name == v.Name })
	})
}

// Only on request does spreading keep a pod from running, and then only that by zone.
func TestSpreadByZone(t *testing.T) {
	const zone, host = core.LabelTopologyZone + " 1 ", ", " + core.LabelHostname + " 1 ScheduleAnyway"
	for want, o := range map[string]objects{
		zone + "ScheduleAnyway" + host: decode(t, rendered(t, nil)),
		zone + "DoNotSchedule" + host:  decode(t, rendered(t, parse(t, "zone: {requireSpread: true}"))),
		zone + "ScheduleAnyway":        rateLimitService(t),
	} {
		var all []string
		for _, c := range o.pod.Spec.TopologySpreadConstraints {
			all = append(all, fmt.Sprint(c.TopologyKey, " ", c.MaxSkew, " ", c.WhenUnsatisfiable))
		}
		if got := strings.Join(all, ", "); got != want {
			t.Errorf("pods of %s are spread by %s, want %s", o.name, got, want)
		}
	}
}

func TestNotes(t *testing.T) {
	for _, c := range []struct{ version, values, want string }{
		{"v1.35.0-gke.1", "{}", "one zone, set zone.from=none"},
		{"v1.34.2-eks-1", "{}", "set zone.from=node"},
		{"v1.27.0", "zone: {from: node, image: k}", "one zone, set zone.from=none"},
		{"v1.35.0", "zone: {from: none}", "Pods have no zone"},
		{"v1.35.0", "minNodes: 3", "WARNING: minNodes equals replicas"},
	} {
		chart, cluster := load(t), common.DefaultCapabilities.Copy()
		cluster.KubeVersion = common.KubeVersion{Version: c.version}
		full, err := util.ToRenderValues(chart, parse(t, c.values), common.ReleaseOptions{Name: "tokenring"}, cluster)
		if err != nil {
			t.Fatal(err)
		}
		files, err := engine.Render(chart, full)
		notes := files["tokenring/templates/NOTES.txt"]
		if err != nil || !strings.Contains(notes, c.want) || strings.Contains(notes, "WARNING") != strings.Contains(c.want, "WARNING") {
			t.Errorf("%s with %s: error is %v, want %q in:\n%s", c.version, c.values, err, c.want, notes)
		}
	}
}
