package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	helm "helm.sh/helm/v4/pkg/chart/v2"
	"sigs.k8s.io/yaml"
)

// parentOf returns a chart that has these dependencies and this values.yaml.
func parentOf(t *testing.T, dependencies, values string) *helm.Chart {
	t.Helper()
	parent := &helm.Chart{Metadata: &helm.Metadata{APIVersion: "v2", Name: "shop", Version: "1.0.0"}, Values: parse(t, values)}
	if err := yaml.UnmarshalStrict([]byte(dependencies), parent.Metadata); err != nil {
		t.Fatal(err)
	}
	parent.AddDependency(load(t))
	return parent
}

// inParent renders such a chart as the release shop.
func inParent(t *testing.T, dependencies, values string) string {
	t.Helper()
	text, hooks, err := renderAll(parentOf(t, dependencies, values), "shop", "default", nil)
	if err != nil {
		t.Fatalf("%s: %v", values, err)
	}
	if (text == "") != (hooks == "") || strings.Contains(hooks, "pre-install") { // the parent's Secrets do not exist before
		t.Errorf("%s: the hooks are:\n%s", values, hooks)
	}
	return text
}

func TestSubchart(t *testing.T) {
	o := decode(t, inParent(t, documented(t, "dependencies:"), documented(t, "global:")))
	if image := o.pod.Spec.Containers[0].Image; image != "REGISTRY/tokenring:v1" || o.clients.Name != "shop-tokenring" {
		t.Errorf("the image is %s, and the Service %s", image, o.clients.Name)
	}
}

func TestDisabled(t *testing.T) {
	const off = "tokenring: {enabled: false, serviceMonitor: {enabled: true}}"
	for dependencies, values := range map[string]string{
		documented(t, "dependencies:"):                                                                  off,
		"dependencies: [{name: tokenring, version: 0.1.0}]":                                             off,
		"dependencies: [{name: tokenring, version: 0.1.0, condition: tokenring.enabled, tags: [edge]}]": "tags: {edge: false}",
	} {
		if text := inParent(t, dependencies, values); text != "" {
			t.Errorf("%s with %s renders:\n%s", dependencies, values, text)
		}
	}
}

// Other charts share the global values, so those that this one does not understand are no error.
func TestGlobalValues(t *testing.T) {
	for _, c := range []struct{ global, own, want string }{
		{"imageRegistry: a.example/", "image: team/tokenring:v1", "a.example/team/tokenring:v1 []"},
		{"imageRegistry: a.example", "image: b.example/tokenring", "b.example/tokenring []"},
		{"imageRegistry: a.example", "image: 'mirror:5000/tokenring'", "mirror:5000/tokenring []"},
		{"imageRegistry: a.example", "image: localhost/tokenring", "localhost/tokenring []"},
		{"imageRegistry: '', imagePullSecrets: []", "", "tokenring []"},
		{"imageRegistry: {host: a}, imagePullSecrets: {a: b}, team: shop", "", "tokenring []"},
		{"imagePullSecrets: [a, {name: b}, '007']", "podSpec: {imagePullSecrets: [{name: b}]}", "tokenring [{b} {a} {007}]"},
	} {
		values := fmt.Sprintf("{global: {%s}, tokenring: {%s}}", c.global, c.own)
		pod := decode(t, inParent(t, documented(t, "dependencies:"), values)).pod.Spec
		if got := fmt.Sprint(pod.Containers[0].Image, " ", pod.ImagePullSecrets); got != c.want {
			t.Errorf("%s: image and secrets are %s, want %s", values, got, c.want)
		}
	}
}

// The nulls for OpenShift reach a subchart from a file that is given with -f.
func TestNullsForSubchart(t *testing.T) {
	given := map[string]any{"tokenring": parse(t, documented(t, "runAsUser"))}
	text, err := renderChart(parentOf(t, documented(t, "dependencies:"), documented(t, "global:")), "shop", "default", given)
	if err != nil {
		t.Fatal(err)
	}
	needNoIDs(t, decode(t, text))
}
