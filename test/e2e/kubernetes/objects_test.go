package kubernetes

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
)

// objects are those of one release, or of ratelimit.yaml.
type objects struct {
	set        *apps.StatefulSet // of a release
	deployment *apps.Deployment  // of ratelimit.yaml
	// Of either of the two.
	name     string
	selector map[string]string
	pod      core.PodTemplateSpec

	clients  *core.Service
	nodes    *core.Service
	limits   *core.ConfigMap
	rules    *core.ConfigMap // for Envoy
	budget   *policy.PodDisruptionBudget
	firewall *networking.NetworkPolicy
	monitor  *monitoring.ServiceMonitor // nil by default

	// Nil by default.
	admin     *core.Service
	alerts    *monitoring.PrometheusRule
	dashboard *core.ConfigMap

	// With zone.from: node.
	account *core.ServiceAccount
	role    *rbac.ClusterRole
	binding *rbac.ClusterRoleBinding
}

// decode reads rendered documents into the types that Kubernetes publishes. A field that they do not have is
// an error, and so is one that is given twice.
func decode(t *testing.T, text string) (o objects) {
	t.Helper()
	for _, object := range documents(t, text) {
		o.add(t, object)
	}
	return o
}

func documents(t *testing.T, text string) (all []runtime.Object) {
	t.Helper()
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		apps.AddToScheme, core.AddToScheme, networking.AddToScheme, policy.AddToScheme, rbac.AddToScheme, monitoring.AddToScheme,
		batch.AddToScheme,
	} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for document := range bytes.SplitSeq([]byte(text), []byte("\n---\n")) {
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			t.Fatalf("%v in:\n%s", err, document)
		}
		all = append(all, object)
	}
	return all
}

func (o *objects) add(t *testing.T, object runtime.Object) {
	t.Helper()
	switch object := object.(type) {
	case *apps.StatefulSet:
		o.set, o.name, o.selector, o.pod = object, object.Name, object.Spec.Selector.MatchLabels, object.Spec.Template
	case *apps.Deployment:
		o.deployment, o.name, o.selector, o.pod = object, object.Name, object.Spec.Selector.MatchLabels, object.Spec.Template
	case *core.Service:
		if object.Spec.ClusterIP == core.ClusterIPNone {
			o.nodes = object
		} else if strings.HasSuffix(object.Name, "-admin") {
			o.admin = object
		} else {
			o.clients = object
		}
	case *core.ConfigMap:
		if strings.HasSuffix(object.Name, "-limits") {
			o.limits = object
		} else if strings.HasSuffix(object.Name, "-dashboard") {
			o.dashboard = object
		} else {
			o.rules = object
		}
	case *policy.PodDisruptionBudget:
		o.budget = object
	case *networking.NetworkPolicy:
		o.firewall = object
	case *monitoring.ServiceMonitor:
		o.monitor = object
	case *monitoring.PrometheusRule:
		o.alerts = object
	case *core.ServiceAccount:
		o.account = object
	case *rbac.ClusterRole:
		o.role = object
	case *rbac.ClusterRoleBinding:
		o.binding = object
	default:
		t.Errorf("the chart has a %T, which nothing checks", object)
	}
}

func eachVariant(t *testing.T, check func(*testing.T, objects)) {
	for name, values := range variants(t) {
		t.Run(name, func(t *testing.T) { check(t, decode(t, rendered(t, values))) })
	}
}

// eachWorkload checks the variants of the chart, and ratelimit.yaml.
func eachWorkload(t *testing.T, check func(*testing.T, objects)) {
	eachVariant(t, check)
	t.Run("ratelimit.yaml", func(t *testing.T) { check(t, rateLimitService(t)) })
}

// Every pod selector matches the pods of the workload, and the ServiceMonitor matches only the Service for
// nodes.
func TestSelectors(t *testing.T) {
	eachWorkload(t, func(t *testing.T, o objects) {
		pod := o.pod
		selectors := map[string]map[string]string{
			"workload": o.selector, "Service for clients": o.clients.Spec.Selector,
			"Service for nodes": o.nodes.Spec.Selector, "PodDisruptionBudget": o.budget.Spec.Selector.MatchLabels,
			"NetworkPolicy":         o.firewall.Spec.PodSelector.MatchLabels,
			"NetworkPolicy's nodes": o.firewall.Spec.Ingress[0].From[0].PodSelector.MatchLabels,
		}
		for _, c := range pod.Spec.TopologySpreadConstraints {
			selectors[c.TopologyKey] = c.LabelSelector.MatchLabels
		}
		for what, selector := range selectors {
			if len(selector) == 0 || !labels.SelectorFromSet(selector).Matches(labels.Set(pod.Labels)) {
				t.Errorf("%s selects %v, and pods have %v", what, selector, pod.Labels)
			}
		}
		if o.monitor != nil {
			found := labels.SelectorFromSet(o.monitor.Spec.Selector.MatchLabels)
			if !found.Matches(labels.Set(o.nodes.Labels)) || found.Matches(labels.Set(o.clients.Labels)) {
				t.Errorf("the ServiceMonitor selects %v", found)
			}
		}
		if o.set != nil && o.set.Spec.ServiceName != o.nodes.Name {
			t.Errorf("the StatefulSet names the Service %s, want %s", o.set.Spec.ServiceName, o.nodes.Name)
		}
	})
}

// Services, probes and the ServiceMonitor name ports that the container has, and the NetworkPolicy lets them
// in.
func TestPorts(t *testing.T) {
	eachWorkload(t, func(t *testing.T, o objects) {
		c, open := o.pod.Spec.Containers[0], openPorts(o.firewall)
		for _, p := range c.Ports {
			if wrong := validation.IsValidPortName(p.Name); wrong != nil {
				t.Errorf("port %s: %v", p.Name, wrong)
			}
			if !slices.Contains(open, fmt.Sprint("TCP ", p.ContainerPort)) {
				t.Errorf("the NetworkPolicy shuts port %s: it opens %v", p.Name, open)
			}
		}
		if !slices.Contains(open, "UDP 7946") {
			t.Errorf("the NetworkPolicy shuts gossip over UDP: it opens %v", open)
		}
		for _, p := range slices.Concat(o.clients.Spec.Ports, o.nodes.Spec.Ports) {
			if number := portOf(t, c, p.TargetPort); number != p.Port {
				t.Errorf("port %d of a Service leads to %d", p.Port, number)
			}
		}
		named := func(p core.ServicePort) bool { return p.Name == o.monitor.Spec.Endpoints[0].Port }
		if o.monitor != nil && !slices.ContainsFunc(o.nodes.Spec.Ports, named) {
			t.Error("the ServiceMonitor names a port that the Service does not have")
		}
	})
}

// The ports between nodes have no authentication by default, so only the nodes may reach them.
func TestPortsBetweenNodes(t *testing.T) {
	eachWorkload(t, func(t *testing.T, o objects) {
		nodes := []networking.NetworkPolicyPeer{{PodSelector: &meta.LabelSelector{MatchLabels: o.selector}}}
		between := func(p networking.NetworkPolicyPort) bool { return p.Port.IntVal == 7946 || p.Port.IntVal == 7947 }
		for _, rule := range o.firewall.Spec.Ingress {
			if (len(rule.Ports) == 0 || slices.ContainsFunc(rule.Ports, between)) && !reflect.DeepEqual(rule.From, nodes) {
				t.Errorf("the NetworkPolicy opens %v to %v", rule.Ports, rule.From)
			}
		}
	})
}

// portOf returns the number of a container's port that is given by name or by number.
func portOf(t *testing.T, c core.Container, name intstr.IntOrString) int32 {
	t.Helper()
	for _, p := range c.Ports {
		if name == intstr.FromString(p.Name) || name == intstr.FromInt32(p.ContainerPort) {
			return p.ContainerPort
		}
	}
	t.Fatalf("the container has no port %s", &name)
	return 0
}

func openPorts(firewall *networking.NetworkPolicy) (open []string) {
	for _, rule := range firewall.Spec.Ingress {
		for _, p := range rule.Ports {
			open = append(open, fmt.Sprintf("%s %d", *p.Protocol, p.Port.IntVal))
		}
	}
	return open
}

// A pod has more time to end than handing over (10 s) and --drain take.
func TestGracePeriod(t *testing.T) {
	eachVariant(t, func(t *testing.T, o objects) {
		pod := o.pod.Spec
		_, flag, _ := strings.Cut(strings.Join(pod.Containers[0].Args, " "), "--drain=")
		drain, err := time.ParseDuration(strings.Fields(flag + " missing")[0])
		grace := time.Duration(*pod.TerminationGracePeriodSeconds) * time.Second
		if err != nil || drain < 10*time.Second || grace < drain+15*time.Second {
			t.Errorf("a pod drains for %v (%v), and is killed after %v", drain, err, grace)
		}
	})
}
