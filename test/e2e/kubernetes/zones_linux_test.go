package kubernetes

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
	"k8s.io/client-go/util/jsonpath"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// initialize runs the init container that reads the zone. Its kubectl only prints its arguments, which are then replaced
// by what the template engine of the real one makes of the pod's Node.
func (c *cloud) initialize(p *pod) {
	c.t.Helper()
	for _, container := range c.objects.pod.Spec.InitContainers {
		bin, dir := c.t.TempDir(), container.VolumeMounts[0].MountPath
		if err := os.WriteFile(filepath.Join(bin, "kubectl"), []byte("#!/bin/sh\nprintf %s \"$*\"\n"), 0o755); err != nil {
			c.t.Fatal(err)
		}
		cmd := exec.Command(container.Command[0], container.Command[1], strings.ReplaceAll(container.Command[2], dir, p.root+dir))
		cmd.Env = []string{"PATH=" + bin}
		for _, v := range container.Env {
			cmd.Env = append(cmd.Env, v.Name+"="+map[string]string{"spec.nodeName": string(p.host)}[v.ValueFrom.FieldRef.FieldPath])
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			c.t.Fatalf("the init container ends with %v: %s", err, out)
		}
		path := filepath.Join(dir, "settings.yaml")
		args, err := os.ReadFile(p.root + path)
		template, ok := strings.CutPrefix(string(args), "get node "+string(p.host)+" --output jsonpath=")
		if err != nil || !ok {
			c.t.Fatalf("the init container runs kubectl %s: %v", args, err)
		}
		c.write(p, path, printNode(c.t, template, p), 0o644)
	}
}

func printNode(t *testing.T, template string, p *pod) string {
	t.Helper()
	labels := map[string]any{core.LabelHostname: string(p.host)}
	if p.zone != "" {
		labels[core.LabelTopologyZone] = p.zone
	}
	var out bytes.Buffer
	printer := jsonpath.New("").AllowMissingKeys(true)
	err := printer.Parse(template)
	if err == nil {
		err = printer.Execute(&out, map[string]any{"metadata": map[string]any{"labels": labels}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// waitGauge waits until a metric of a pod is, or is not, above 0.
func (c *cloud) waitGauge(p *pod, name string, positive bool) {
	c.t.Helper()
	wait.For(c.t, harness.Slow, fmt.Sprintf("%s > 0 to be %t in %s", name, positive, p.name), func() bool {
		_, metrics, _ := c.get("http://" + p.addr + ":9090/metrics") // without an answer, the metric is not found
		_, value, found := strings.Cut(string(metrics), "\n"+name+" ")
		return found && strings.HasPrefix(value, "0\n") != positive
	})
}

// The zone and the minimum reach the program, and a pod on a machine without the label runs without a zone. Only a pod
// that has a zone counts its partitions as lacking a replica in another one.
func TestZonesAndMinimum(t *testing.T) {
	for _, from := range []string{"pod", "node"} {
		t.Run(from, func(t *testing.T) {
			c := newCloud(t, parse(t, "{minNodes: 2, zone: {image: kubectl, from: "+from+"}}"))
			c.zones = []string{"eu-west-1a"}
			first := c.start(0)
			c.waitReady(first)
			c.waitGauge(first, "tokenring_below_min_nodes", true)
			second := c.start(1)
			c.waitReady(second)
			for _, p := range []*pod{first, second} {
				c.waitGauge(p, "tokenring_below_min_nodes", false)
				c.waitGauge(p, "tokenring_partitions_without_zone_copy", p.zone != "")
			}
		})
	}
}
