//go:build current

package kubelet

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The usual deployment of envoyproxy/ratelimit, with the rules of the Envoy example. Its Redis runs on the Node.
const referenceDeployment = `
{apiVersion: v1, kind: Service, metadata: {name: ratelimit}, spec: {selector: {app: ratelimit}, ports: [{name: grpc, port: 8081}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ratelimit}
spec:
  replicas: 3
  strategy: {type: Recreate}
  selector: {matchLabels: {app: ratelimit}}
  template:
    metadata: {labels: {app: ratelimit}}
    spec:
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: ratelimit
        image: example.test/ratelimit:1
        command: [/bin/ratelimit]
        env:
        - {name: REDIS_SOCKET_TYPE, value: tcp}
        - {name: REDIS_URL, value: "192.0.2.1:6379"}
        - {name: USE_STATSD, value: "false"}
        - {name: RUNTIME_ROOT, value: /data}
        - {name: RUNTIME_SUBDIRECTORY, value: ratelimit}
        - {name: RUNTIME_WATCH_ROOT, value: "false"}
        - {name: RUNTIME_IGNOREDOTFILES, value: "true"}
        readinessProbe: {httpGet: {path: /healthcheck, port: 8080}, periodSeconds: 2}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: config, mountPath: /data/ratelimit/config}]
      volumes: [{name: config, configMap: {name: ratelimit-config}}]
`

// background runs a program on the Node until the test ends.
func (n namespace) background(program string, args ...string) {
	cmd := exec.CommandContext(n.Context(), program, args...)
	cmd.Dir = n.dir
	if err := cmd.Start(); err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { _ = cmd.Wait() }) // it was killed
}

// edited returns a file of the manual, with some texts replaced.
func (n namespace) edited(path string, pairs ...string) string {
	text, err := os.ReadFile(repo.Path("docs", path))
	if err != nil {
		n.Fatal(err)
	}
	return strings.NewReplacer(pairs...).Replace(string(text))
}

// A real Envoy gets a verdict for each request while ratelimit.yaml replaces the reference server.
func TestMigration(t *testing.T) {
	n := newNamespace(t)
	n.loadImage(registry+"/ratelimit:1", repo.Path("bin/test/ratelimit"))
	n.background("redis-server", "--bind", "192.0.2.1", "--protected-mode", "no", "--save", "")
	n.write("config.yaml", n.edited("gateways/envoy-rules.yaml", "unit: hour, requests_per_unit: 100", "unit: year, requests_per_unit: 100"))
	n.write("before.yaml", referenceDeployment)
	n.sh("kubectl create configmap ratelimit-config --from-file config.yaml; kubectl apply -f before.yaml; kubectl rollout status deployment/ratelimit")

	app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer app.Close()
	_, port, _ := strings.Cut(app.Listener.Addr().String(), ":")
	n.write("envoy.yaml", n.edited("gateways/envoy-ratelimit.yaml", "address: tokenring,", "address: ratelimit."+n.name+".svc.cluster.local,",
		"port_value: 3000", "port_value: "+port, "timeout: 0.25s", "timeout: 5s"))
	n.background("envoy", "--config-path", "envoy.yaml", "--disable-hot-restart")
	hasVerdict := func(c *http.Client) bool {
		res, err := c.Get("http://127.0.0.1:8000/")
		if err != nil {
			return false
		}
		defer res.Body.Close()
		_, err = io.Copy(io.Discard, res.Body)
		return err == nil && res.Header.Get("X-RateLimit-Limit") != ""
	}
	wait.For(t, patience, "Envoy", func() bool { return hasVerdict(http.DefaultClient) })
	var sent, unlimited atomic.Int64
	stop := n.keepSending(func(c *http.Client, _ int) {
		sent.Add(1)
		if !hasVerdict(c) {
			unlimited.Add(1)
			t.Logf("no verdict at %s", time.Now().Format(time.TimeOnly))
		}
	})

	const patient = "env:\n        - {name: TOKENRING_FORWARD_TIMEOUT, value: 2s}" // as in commonValues
	_, withoutRules, _ := strings.Cut(n.edited("kubernetes/ratelimit.yaml", "tokenring:latest", image, "cpu: 250m", "cpu: 50m", "env:", patient), "\n---\n")
	n.write("ratelimit.yaml", withoutRules)
	// Until a new pod is ready, which can take half a minute, only the old ones can take a new connection.
	apply, rest, _ := strings.Cut(n.block("docs/envoy.md", "kubectl apply"), "\n")
	n.sh("%s", apply)
	n.await("kubectl get endpointslices -l kubernetes.io/service-name=ratelimit -o jsonpath='{.items[*].ports[*].name}' | grep -w http")
	n.sh("[ $(kubectl get endpointslices -l kubernetes.io/service-name=ratelimit -o jsonpath='{.items[?(@.ports[0].port)].endpoints[*].targetRef.name}' | wc -w) -ge 3 ]")
	n.sh("%s", rest)
	n.await("[ $(kubectl get pods -o name | wc -l) = 3 ]")
	n.await("[ $(kubectl exec deployment/ratelimit -- tokenring members --admin 127.0.0.1:6070 | grep -c active) = 3 ]")
	t.Logf("migrated at %s", time.Now().Format(time.TimeOnly))
	n.sh("redis-cli -h 192.0.2.1 shutdown nosave; kubectl rollout restart deployment/ratelimit; kubectl rollout status deployment/ratelimit")
	n.await("[ $(kubectl get pods -o name | wc -l) = 3 ]")
	stop()
	summary := fmt.Sprintf("%d of %d requests had no verdict", unlimited.Load(), sent.Load())
	if t.Log(summary); unlimited.Load() > 0 {
		t.Fail()
	}
	n.sh("$TEST_BINARY probe http://192.0.2.1:8000/ --exhaust --max-requests 200") // from an address that has its tokens left
}
