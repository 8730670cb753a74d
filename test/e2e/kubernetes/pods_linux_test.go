package kubernetes

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"

	"github.com/tokenring/tokenring/test/internal/netns"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// A cloud plays what Kubernetes does with the pods of a release. Each has a network namespace, a root
// directory with the program and the files that the chart mounts, and the arguments, variables and user of
// its container.
type cloud struct {
	t       *testing.T
	objects objects
	program string
	network netns.Namespace
	client  *http.Client
	secrets map[string]map[string]string // contents of files, by secret and key
	volumes string                       // directory of what outlives pods
	zones   []string                     // labels of the machines, by the ordinal of their pod; others have none

	mu     sync.Mutex
	made   int
	pods   map[string]*pod // by name, those that exist
	hidden bool            // DNS does not list pods yet
}

type pod struct {
	name, addr, root string
	host             netns.Namespace
	zone             string // the label of its machine
	process          *exec.Cmd
	ended            chan error
}

func newCloud(t *testing.T, values map[string]any) *cloud {
	t.Helper()
	return cloudOf(t, decode(t, rendered(t, values)))
}

func cloudOf(t *testing.T, o objects) *cloud {
	t.Helper()
	testneed.Namespaces(t)
	c := &cloud{t: t, objects: o, volumes: t.TempDir(), pods: map[string]*pod{}, secrets: secrets(t)}
	if o.set != nil && o.set.Spec.PodManagementPolicy != apps.ParallelPodManagement || !o.nodes.Spec.PublishNotReadyAddresses {
		t.Fatal("Kubernetes would start pods one by one, or list them only once they are ready")
	}
	c.program = harness.Binary(t)
	c.network = netns.NewBridge(t)
	c.network.IP(t, "addr add "+outside+"/24 dev bridge")
	c.client = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DialContext: c.network.Dial, MaxIdleConnsPerHost: 16,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // as kubelets do
	}}
	serveDNS(t, c.network, c.objects.nodes.Name+".default.svc.cluster.local.", c.listed)
	return c
}

// listed returns the addresses that DNS gives for the Service of the nodes: also those of pods that are not
// ready.
func (c *cloud) listed() (all []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.pods {
		if !c.hidden {
			all = append(all, p.addr)
		}
	}
	return all
}

func (c *cloud) hide(hidden bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hidden = hidden
}

// start starts a pod, at an address that no pod had before.
func (c *cloud) start(ordinal int) *pod {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.made++
	p := &pod{name: fmt.Sprintf("%s-%d", c.objects.name, ordinal), root: c.t.TempDir(), ended: make(chan error, 1)}
	p.addr = fmt.Sprint("10.78.0.", c.made)
	p.host = c.network.AddHost(c.t, p.addr)
	const search = "\nsearch default.svc.cluster.local svc.cluster.local\noptions ndots:5\n"
	c.write(p, "/etc/resolv.conf", "nameserver "+outside+search, 0o644)
	if err := os.Link(c.program, filepath.Join(p.root, "tokenring")); err != nil {
		c.t.Fatal(err)
	}
	if ordinal < len(c.zones) {
		p.zone = c.zones[ordinal]
	}
	c.mount(p)
	c.initialize(p)
	p.process = c.command(p, c.objects.pod.Spec.Containers[0].Args...)
	log, err := os.Create(filepath.Join(p.root, "log"))
	if err != nil {
		c.t.Fatal(err)
	}
	defer log.Close()
	p.process.Stdout, p.process.Stderr = log, log
	if err := p.host.Do(p.process.Start); err != nil {
		c.t.Fatal(err)
	}
	go func() { p.ended <- p.process.Wait() }()
	c.t.Cleanup(func() {
		_ = p.process.Process.Kill() // fails if it has ended
		if c.t.Failed() {
			c.t.Logf("%s at %s logged:\n%s", p.name, p.addr, p.log())
		}
	})
	c.pods[p.name] = p
	return p
}

func (p *pod) log() string {
	text, _ := os.ReadFile(filepath.Join(p.root, "log")) // at worst a failed test shows no log
	return string(text)
}

// command returns a command in the container of a pod.
func (c *cloud) command(p *pod, args ...string) *exec.Cmd {
	spec := c.objects.pod.Spec
	fields := map[string]string{"metadata.name": p.name, "metadata.namespace": "default", "status.podIP": p.addr, zoneField: p.zone}
	var env, replace []string
	for _, v := range spec.Containers[0].Env {
		value := v.Value
		if from := v.ValueFrom; from != nil && from.SecretKeyRef != nil {
			value = c.secrets[from.SecretKeyRef.Name][from.SecretKeyRef.Key]
		} else if from != nil {
			value = fields[from.FieldRef.FieldPath]
		}
		env, replace = append(env, v.Name+"="+value), append(replace, "$("+v.Name+")", value)
	}
	expand, full := strings.NewReplacer(replace...), []string{"/tokenring"}
	for _, a := range args {
		full = append(full, expand.Replace(a))
	}
	user, group := uint32(*spec.SecurityContext.RunAsUser), uint32(*spec.SecurityContext.RunAsGroup)
	return &exec.Cmd{Path: "/tokenring", Args: full, Env: env, Dir: "/", SysProcAttr: &syscall.SysProcAttr{
		Chroot: p.root, Credential: &syscall.Credential{Uid: user, Gid: group}, Pdeathsig: syscall.SIGKILL,
	}}
}

// run runs a command as `kubectl exec` does, and returns what it prints.
func (c *cloud) run(p *pod, args ...string) string {
	c.t.Helper()
	var out bytes.Buffer
	cmd := c.command(p, args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := p.host.Do(cmd.Run); err != nil {
		c.t.Errorf("%v in %s: %v", args, p.name, err)
	}
	return out.String()
}

// passes sends a probe as a kubelet does, and reports whether it passes.
func (c *cloud) passes(p *pod, probe *core.Probe) bool {
	c.t.Helper()
	port := portOf(c.t, c.objects.pod.Spec.Containers[0], probe.HTTPGet.Port)
	scheme := strings.ToLower(string(cmp.Or(probe.HTTPGet.Scheme, core.URISchemeHTTP)))
	status, _, _ := c.get(fmt.Sprintf("%s://%s:%d%s", scheme, p.addr, port, probe.HTTPGet.Path))
	return status == http.StatusOK
}

func (c *cloud) get(url string) (status int, body []byte, err error) {
	reply, err := c.client.Get(url)
	if err != nil {
		return 0, nil, err
	}
	defer reply.Body.Close()
	body, err = io.ReadAll(reply.Body)
	return reply.StatusCode, body, err
}

// waitReady waits until a pod is ready. It fails if the pod ends, or if the startup probe would end it.
func (c *cloud) waitReady(p *pod) {
	c.t.Helper()
	container, begun := c.objects.pod.Spec.Containers[0], time.Now()
	startup := container.StartupProbe
	allowed, started := time.Duration(startup.PeriodSeconds*startup.FailureThreshold)*time.Second, false
	for !c.passes(p, container.ReadinessProbe) {
		started = started || c.passes(p, startup)
		select {
		case err := <-p.ended:
			c.t.Fatalf("%s has ended: %v", p.name, err)
		case <-time.After(100 * time.Millisecond):
		}
		if waited := time.Since(begun); waited > 2*time.Minute || !started && waited > allowed {
			c.t.Fatalf("%s is not ready after %v; started: %t", p.name, waited, started)
		}
	}
}

// end sends SIGTERM to a pod.
func (p *pod) end() { _ = p.process.Process.Signal(syscall.SIGTERM) }

// waitEnd waits until a pod has ended, and fails if Kubernetes would have killed it before.
func (c *cloud) waitEnd(p *pod) {
	c.t.Helper()
	grace := time.Duration(*c.objects.pod.Spec.TerminationGracePeriodSeconds) * time.Second
	select {
	case err := <-p.ended:
		if err != nil {
			c.t.Errorf("%s ended with %v", p.name, err)
		}
	case <-time.After(grace):
		c.t.Errorf("%s has not ended after %v", p.name, grace)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pods, p.name)
}
