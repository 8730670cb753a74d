package kubernetes

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tokenring/tokenring/test/support/repo"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func conventional(t *testing.T) map[string]any {
	t.Helper()
	return parse(t, readFile(t, "testdata/conventional.yaml"))
}

func TestConventionalValues(t *testing.T) {
	o := decode(t, rendered(t, conventional(t)))
	pod, c, service, scrape := o.pod.Spec, o.pod.Spec.Containers[0], o.clients.Spec, o.monitor.Spec.Endpoints[0]
	for _, field := range []struct {
		got  any
		want string
	}{
		{[]string{o.name, o.clients.Name, o.nodes.Name, o.account.Name, pod.ServiceAccountName}, "[limiter limiter limiter-nodes limiter limiter]"},
		{slices.Contains(c.Args, "--join=limiter-nodes:7946"), "true"},
		{[]string{o.pod.Labels["owner"], o.pod.Labels["team"]}, "[platform shop]"},
		{o.selector, "map[app.kubernetes.io/instance:tokenring app.kubernetes.io/name:tokenring]"},
		{o.set.Spec.VolumeClaimTemplates[0].Labels, "map[]"},
		{[]any{c.Image, c.ImagePullPolicy, pod.ImagePullSecrets}, "[a.example/team/tokenring:1.10 Always [{second} {first}]]"},
		{c.EnvFrom[0].SecretRef.Name, "settings"},
		{pod.Volumes[len(pod.Volumes)-1].Secret.SecretName, "redis-ca"},
		{c.VolumeMounts[len(c.VolumeMounts)-1].MountPath, "/etc/redis-ca"},
		{o.account.Annotations, "map[example.com/role:limiter]"},
		{[]any{service.Ports[0].Port, service.Ports[0].NodePort, service.LoadBalancerSourceRanges}, "[80 30080 [10.0.0.0/8]]"},
		{[]string{scrape.RelabelConfigs[0].TargetLabel, scrape.MetricRelabelConfigs[0].Regex}, "[region go_.*]"},
		{o.alerts.Spec.Groups[0].Rules[0].Alert, "TokenringDown"},
		{o.dashboard.Labels["grafana_dashboard"], "1"},
		{o.dashboard.Data["tokenring.json"] == strings.TrimSpace(readFile(t, repo.Path("docs/monitoring/dashboard.json"))), "true"},
		{o.budget == nil, "true"},
		{[]any{pod.NodeSelector, pod.Tolerations[0].Key, pod.Affinity.NodeAffinity != nil, avoidsOwnHosts(o)}, "[map[disk:ssd] edge true true]"},
	} {
		if got := fmt.Sprint(field.got); got != field.want {
			t.Errorf("got %s, want %s", got, field.want)
		}
	}
}

// Every object has the common labels, and the namespace unless that is left to kubectl.
func TestMetadata(t *testing.T) {
	for namespace, want := range map[string]string{"007": "007", "default": ""} {
		text, hooks, err := renderAll(load(t), "tokenring", namespace, variants(t)["all options"])
		if err != nil {
			t.Fatal(err)
		}
		for _, object := range documents(t, text+"---\n"+hooks) {
			m := object.(meta.Object)
			global := strings.HasPrefix(object.GetObjectKind().GroupVersionKind().Kind, "Cluster")
			if m.GetLabels()["owner"] != "platform" || !global && m.GetNamespace() != want {
				t.Errorf("%T %s has the labels %v in the namespace %q, want %q", object, m.GetName(), m.GetLabels(), m.GetNamespace(), want)
			}
		}
	}
}

func TestImageInParts(t *testing.T) {
	version := strings.TrimSpace(readFile(t, repo.Path("cmd/tokenring/version.txt"))) // the appVersion of Chart.yaml
	for values, want := range map[string]string{
		"{}":                                     "tokenring",
		"image: {tag: v1}":                       "tokenring:v1",
		"image: {repository: a.example/limiter}": "a.example/limiter:" + version,
		"image: {digest: 'sha256:0a'}":           "tokenring@sha256:0a",
		"image: {tag: v1, digest: 'sha256:0a'}":  "tokenring:v1@sha256:0a",
		"{image: {tag: v1}, global: {imageRegistry: a.example}}": "a.example/tokenring:v1",
	} {
		if got := decode(t, rendered(t, parse(t, values))).pod.Spec.Containers[0].Image; got != want {
			t.Errorf("%s: the image is %s, want %s", values, got, want)
		}
	}
}

func TestWrongConventionalValues(t *testing.T) {
	for values, want := range map[string]string{
		"image: {tag: 1.10}":                                            "/image/tag",
		"image: {name: a}":                                              "name",
		"fullnameOverride: My.Limiter":                                  "/fullnameOverride",
		"commonLabels: {app.kubernetes.io/name: a}":                     "commonLabels cannot have",
		"service: {nodePort: 30080}":                                    "set service.type",
		"service: {loadBalancerSourceRanges: [10.0.0.0/8]}":             "set service.type to LoadBalancer",
		"service: {port: 8081}":                                         "another protocol",
		"podSpec: {volumes: []}":                                        "use extraVolumes",
		"{nodeSelector: {a: b}, podSpec: {nodeSelector: {c: d}}}":       "both set",
		"{serviceAccount: {name: a}, podSpec: {serviceAccountName: b}}": "differ",
		"admin: {enabled: true}":                                        "needs clients.tokensSecret",
		"{admin: {enabled: true}, settings: {admin: 'localhost:9000'}}": "other pods cannot reach",
	} {
		needRefusal(t, values, want)
	}
}

// The admin port gets a Service and a rule of the NetworkPolicy exactly if it is not on loopback. No load balancer has it.
func TestAdminPort(t *testing.T) {
	for values, want := range map[string]int32{
		"resp: false":                                    0,
		"settings: {admin: '127.0.0.1:9000'}":            0,
		"settings: {admin: '[::1]:9000'}":                0,
		"admin: {enabled: true}":                         8082,
		"settings: {admin: ':8082'}":                     8082,
		"settings: {admin: '[::]:9000'}":                 9000,
		"env: [{name: TOKENRING_ADMIN, value: ':9000'}]": 9000,
	} {
		const base = "service: {type: LoadBalancer}, clients: {tokensSecret: a}, networkPolicy: {clients: [{ipBlock: {cidr: 10.0.0.0/8}}]}"
		o := decode(t, rendered(t, parse(t, "{"+base+", "+values+"}")))
		rules := o.firewall.Spec.Ingress
		if len(o.clients.Spec.Ports) != 2 || (o.admin != nil) != (want != 0) || (len(rules) == 4) != (want != 0) {
			t.Fatalf("%s: the admin Service is %v, and the open ports are %v", values, o.admin, openPorts(o.firewall))
		}
		if want == 0 {
			continue
		}
		port, rule := o.admin.Spec.Ports[0], rules[3]
		if o.admin.Spec.Type != "" || port.Port != want || portOf(t, o.pod.Spec.Containers[0], port.TargetPort) != want {
			t.Errorf("%s: the admin Service is %v", values, o.admin)
		}
		if rule.Ports[0].Port.IntVal != want || len(rule.From) != 1 {
			t.Errorf("%s: the rule is %v, want the port for the clients", values, rule)
		}
	}
}

// The flag does not depend on replicas: scaling to one would replace the only pod that has the buckets.
func TestUnreadyAlone(t *testing.T) {
	for values, want := range map[string]bool{
		"{}": true, "replicas: 1": true, "image: tokenring:v0.5.0": true,
		"image: tokenring:v0.4.0": false, "settings: {unready-alone: false}": false,
	} {
		if got := slices.Contains(decode(t, rendered(t, parse(t, values))).pod.Spec.Containers[0].Args, "--unready-alone"); got != want {
			t.Errorf("%s: pods have --unready-alone: %t", values, got)
		}
	}
}
