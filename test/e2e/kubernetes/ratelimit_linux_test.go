package kubernetes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// call sends a descriptor with one entry to Envoy's service in a pod, and returns the status.
func (c *cloud) call(p *pod, domain, key, value string) int {
	c.t.Helper()
	body := fmt.Sprintf(`{"domain":%q,"descriptors":[{"entries":[{"key":%q,"value":%q}]}]}`, domain, key, value)
	reply, err := c.client.Post("http://"+p.addr+":8080/json", "application/json", strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	reply.Body.Close()
	return reply.StatusCode
}

// The replicas of ratelimit.yaml find each other, also if DNS lists them late, pass their probes and apply the rules.
func TestRateLimitService(t *testing.T) {
	t.Parallel()
	o := rateLimitService(t)
	// What the image and the container runtime would provide: the user, the name of the command, and a host name.
	user, container := int64(65532), &o.pod.Spec.Containers[0]
	ids := o.pod.Spec.SecurityContext
	ids.RunAsUser, ids.RunAsGroup, ids.FSGroup = &user, &user, &user
	container.Args = container.Command
	container.Env = append(container.Env, core.EnvVar{
		Name: "TOKENRING_ID", ValueFrom: &core.EnvVarSource{FieldRef: &core.ObjectFieldSelector{FieldPath: "metadata.name"}},
	})
	c := cloudOf(t, o)
	c.zones = []string{"a", "b"}
	c.hide(true)
	pods := []*pod{c.start(0), c.start(1)}
	for _, p := range pods {
		c.waitAlone(p)
	}
	c.hide(false)
	for _, p := range pods {
		c.waitReady(p)
		if !c.passes(p, container.StartupProbe) || !c.passes(p, container.LivenessProbe) {
			t.Errorf("%s is ready, but fails another probe", p.name)
		}
		wait.For(t, harness.Slow, p.name+" to know both replicas", func() bool {
			return strings.Count(c.run(p, "members", "--admin", "127.0.0.1:6070"), "active") == 2
		})
	}
	wait.For(t, harness.Slow, "a denial", func() bool { return c.call(pods[0], "ratelimit", "PATH", "/checkout") == http.StatusTooManyRequests })
}
