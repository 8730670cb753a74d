package kubernetes

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
)

// The program accepts what the chart gives it. Pods find each other, their probes pass, the metrics can be
// read, and commands work within the container.
func TestRelease(t *testing.T) {
	for name, values := range variants(t) {
		t.Run(name, func(t *testing.T) {
			values = maps.Clone(values)
			values["replicas"] = 2
			if values["minNodes"] != nil {
				values["minNodes"] = 0 // the pod that starts first would warn; TestZonesAndMinimum has one
			}
			c := newCloud(t, values)
			c.zones = []string{"a", "b"}
			pods := []*pod{c.start(0), c.start(1)}
			container := c.objects.pod.Spec.Containers[0]
			for _, p := range pods {
				c.waitReady(p)
				if !c.passes(p, container.LivenessProbe) {
					t.Errorf("%s is ready, but not alive", p.name)
				}
			}
			scheme := strings.ToLower(string(container.LivenessProbe.HTTPGet.Scheme))
			if c.objects.monitor != nil && c.objects.monitor.Spec.Endpoints[0].Scheme.String() != scheme {
				t.Errorf("the ServiceMonitor asks with %v, want %s", c.objects.monitor.Spec.Endpoints[0].Scheme, scheme)
			}
			for _, p := range pods {
				_, metrics, err := c.get(fmt.Sprintf("%s://%s:9090/metrics", scheme, p.addr))
				if err != nil || !strings.Contains(string(metrics), "\ntokenring_members 2\n") {
					t.Errorf("%s does not say that it has two members: %v", p.name, err)
				}
				// The value env names one, by a variable of the container.
				if redis := strings.Contains(string(metrics), "\ntokenring_redis_"); redis != (name == "all options") {
					t.Errorf("%s has a Redis: %t", p.name, redis)
				}
				if text := c.run(p, "members"); strings.Count(text, "active") != 2 {
					t.Errorf("tokenring members in %s prints:\n%s", p.name, text)
				}
				if c.objects.admin != nil {
					c.needAdminAPI(p)
				}
				for _, port := range container.Ports {
					conn, err := c.network.Dial(t.Context(), "tcp", fmt.Sprintf("%s:%d", p.addr, port.ContainerPort))
					if err != nil {
						t.Errorf("port %s: %v", port.Name, err)
						continue
					}
					conn.Close()
				}
				// By default, a node warns that it has no keys. No Redis runs at the address in the secret.
				log, plain := noRedis.ReplaceAllString(p.log(), ""), name == "defaults"
				if strings.Contains(log, "level=ERROR") || !plain && strings.Contains(log, "level=WARN") {
					t.Errorf("%s complains:\n%s", p.name, log)
				}
			}
		})
	}
}

// needAdminAPI calls the port of the admin Service from another address, which needs a token.
func (c *cloud) needAdminAPI(p *pod) {
	c.t.Helper()
	port := portOf(c.t, c.objects.pod.Spec.Containers[0], c.objects.admin.Spec.Ports[0].TargetPort)
	token := regexp.MustCompile(`token: ([^,]+)`).FindStringSubmatch(c.secrets["tokenring-tokens"]["tokens.yaml"])[1]
	for user, want := range map[string]int{"": http.StatusUnauthorized, "any:" + token + "@": http.StatusOK} {
		if status, body, err := c.get(fmt.Sprintf("https://%s%s:%d/v1/limits", user, p.addr, port)); status != want {
			c.t.Errorf("the admin port of %s answers %d, %s, %v, want %d", p.name, status, body, err, want)
		}
	}
}

var noRedis = regexp.MustCompile(`.*connect to redis 127\.0\.0\.1:1: .*connection refused.*`)

// A change of the limits reaches pods at different times, without a restart, and holds on all of them.
func TestChangeOfLimits(t *testing.T) {
	b, pods := release(t, nil)
	c := b.cloud
	changed := strings.Replace(c.objects.limits.Data["limits.yaml"], fmt.Sprint(burst), "7", 1)
	for _, p := range pods {
		c.project(p, "/etc/tokenring/limits", map[string]string{"limits.yaml": changed}, 0o644)
		time.Sleep(500 * time.Millisecond)
	}
	time.Sleep(time.Second)
	for i, p := range pods {
		_, answer, err := c.get(fmt.Sprintf("http://%s:8080/v1/check?key=after-%d", p.addr, i))
		if err != nil || !strings.Contains(string(answer), `"burst":7,`) {
			t.Errorf("%s answers %s, %v", p.name, answer, err)
		}
	}
}
