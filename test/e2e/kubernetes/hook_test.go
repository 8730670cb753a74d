package kubernetes

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A hook is the Job that validates the limits, with its ConfigMaps by name.
type hook struct {
	job   *batch.Job
	files map[string]*core.ConfigMap
}

func hookOf(t *testing.T, values map[string]any) hook {
	t.Helper()
	_, text, err := renderAll(load(t), "tokenring", "default", values)
	if err != nil {
		t.Fatal(err)
	}
	h := hook{files: map[string]*core.ConfigMap{}}
	for _, object := range documents(t, text) {
		if files, ok := object.(*core.ConfigMap); ok {
			h.files[files.Name] = files
		} else {
			h.job = object.(*batch.Job)
		}
	}
	return h
}

// runHook runs the containers of the Job on their volumes, and returns what they print and whether all succeed.
func runHook(t *testing.T, h hook) (out string, ok bool) {
	t.Helper()
	pod, ok := h.job.Spec.Template.Spec, true
	for _, c := range pod.Containers {
		rooted := strings.NewReplacer("/etc/tokenring", t.TempDir()).Replace
		for _, m := range c.VolumeMounts {
			volume := pod.Volumes[slices.IndexFunc(pod.Volumes, func(v core.Volume) bool { return v.Name == m.Name })]
			dir := rooted(m.MountPath)
			for name, text := range h.files[volume.ConfigMap.Name].Data {
				if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), []byte(rooted(text)), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
		}
		printed, err := exec.Command(harness.Binary(t), c.Args[0], rooted(c.Args[1])).CombinedOutput()
		out, ok = out+string(printed), ok && err == nil
	}
	return out, ok
}

func needInvalid(t *testing.T, values, want string) {
	t.Helper()
	if out, ok := runHook(t, hookOf(t, parse(t, values))); ok || !strings.Contains(out, want) {
		t.Errorf("%s: the hook passes: %t, want a failure with %q in:\n%s", values, ok, want, out)
	}
}

func TestHookRefusesInvalidLimits(t *testing.T) {
	for fields, want := range map[string]string{
		"rat: 5/s":                       "rat",
		"rate: 5":                        "rate",
		"rate: 5 a s":                    "rate",
		"quota: 1000/day, burst: 10":     "burst",
		"rate: 1/s, identify: X-Api-Key": "identify",
		"rate: 1/s, overrides: [{key: a, plan: por}]": "por",
		"rate: 1/s, on_failure: redis":                "needs --redis-url",
	} {
		needInvalid(t, "limits: [{name: api, "+fields+"}]", want)
	}
	needInvalid(t, "{limits: [{name: a, rate: 1/s, on_failure: redis}], settings: {backend: redis, redis-url: 'redis://a'}}", "fallback")
	// Helm has made the number 7 of it, which would be valid.
	needRefusal(t, "limits: [{name: api, rate: 1/s, overrides: [{key: 007, burst: 1}]}]", "want string")
}

func TestHookAcceptsValidLimits(t *testing.T) {
	all := variants(t)
	for _, redis := range []string{
		"settings: {redis-url: 'redis://:hunter2@a'}",
		"env: [{name: TOKENRING_REDIS_URL, valueFrom: {secretKeyRef: {name: redis, key: url}}}]",
		"envFrom: [{secretRef: {name: redis}}]",
	} {
		all[redis] = parse(t, "{limits: [{name: a, rate: 1/s, on_failure: redis}], "+redis+"}")
	}
	all["Redis mode"] = parse(t, "settings: {backend: redis, redis-url: 'redis://a'}")
	for name, values := range all {
		h := hookOf(t, values)
		if out, ok := runHook(t, h); !ok {
			t.Errorf("%s: the hook fails:\n%s", name, out)
		}
		for _, files := range h.files {
			if strings.Contains(files.String(), "hunter2") {
				t.Errorf("%s has the password of Redis", files.Name)
			}
		}
	}
	if _, hooks, err := renderAll(load(t), "tokenring", "default", parse(t, "validation: {enabled: false}")); err != nil || hooks != "" {
		t.Errorf("without validation, the error is %v and the hooks are:\n%s", err, hooks)
	}
}

// The pod runs where and as the nodes do, but nothing takes it for a node.
func TestPodOfHook(t *testing.T) {
	values := conventional(t)
	values["fullnameOverride"] = strings.Repeat("n", 50)
	values["podLabels"] = map[string]any{"sidecar.istio.io/inject": "true"}
	o, h := decode(t, rendered(t, values)), hookOf(t, values)
	pod := h.job.Spec.Template
	needRestricted(t, objects{pod: pod})
	shared := func(s core.PodSpec) []any {
		c := s.Containers[0]
		return []any{
			s.SecurityContext, s.ImagePullSecrets, s.NodeSelector, s.Tolerations, s.Affinity.NodeAffinity,
			c.Image, c.ImagePullPolicy, c.SecurityContext, c.Resources,
		}
	}
	if got, want := shared(pod.Spec), shared(o.pod.Spec); !reflect.DeepEqual(got, want) {
		t.Errorf("the pod has %v, want %v", got, want)
	}
	if labels.SelectorFromSet(o.selector).Matches(labels.Set(pod.Labels)) || pod.Spec.Affinity.PodAntiAffinity != nil {
		t.Errorf("the pod counts as a node, with the labels %v and the affinity %v", pod.Labels, pod.Spec.Affinity)
	}
	if pod.Labels["sidecar.istio.io/inject"] != "false" || pod.Annotations["linkerd.io/inject"] != "disabled" {
		t.Errorf("a mesh would add a sidecar to %v", pod.ObjectMeta)
	}
	if pod.Spec.ServiceAccountName != "" {
		t.Errorf("the pod needs the account %s, which does not exist before the install", pod.Spec.ServiceAccountName)
	}
	if own := hookOf(t, parse(t, "serviceAccount: {name: mine}")).job.Spec.Template.Spec; own.ServiceAccountName != "mine" {
		t.Errorf("the pod has the account %q, so it lacks the pull secrets of the nodes' one", own.ServiceAccountName)
	}
	if wrong := validation.IsDNS1123Label(h.job.Name); wrong != nil {
		t.Errorf("the Job has the name %s: %v", h.job.Name, wrong)
	}
	events := h.job.Annotations["helm.sh/hook"]
	for _, files := range h.files {
		if events != "pre-install,pre-upgrade" || files.Annotations["helm.sh/hook"] != events || files.Annotations["helm.sh/hook-weight"] != "-1" {
			t.Errorf("the Job runs at %s, and its files have %v", events, files.Annotations)
		}
	}
}
