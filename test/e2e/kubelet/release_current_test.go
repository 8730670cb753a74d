//go:build current

// Package kubelet runs the Helm chart and the manifests in a real Kubernetes, with the commands of the guide. make test-kubernetes
// starts that cluster with cluster.sh. Each test has a namespace of its own, which enforces the restricted Pod Security Standard.
package kubelet

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	registry = "example.test"
	image    = registry + "/tokenring:v1"
	patience = 5 * time.Minute
)

// A namespace is where one test works. Its directory has the repository's docs, and values.yaml.
type namespace struct {
	*testing.T
	name, dir string
}

func newNamespace(t *testing.T) namespace {
	t.Parallel()
	n := namespace{t, strings.ToLower(t.Name()), t.TempDir()}
	n.sh(`cp "$CLUSTER_DIR/kubeconfig" .; ln -s %s .; kubectl config set-context test --namespace %s`, repo.Path("docs"), n.name)
	n.sh("kubectl create namespace %[1]s; kubectl label namespace %[1]s pod-security.kubernetes.io/enforce=restricted", n.name)
	n.loadImage(image, harness.Binary(t))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := n.try("kubectl get pods -o wide; kubectl get events | tail -n 25; for pod in $(kubectl get pods -o name); do kubectl logs --tail 25 $pod; done")
			t.Log(out)
		}
		n.sh("kubectl delete statefulsets,deployments --all") // leaves the CPU to the other tests
	})
	return n
}

// try runs a script, and returns what it has printed.
func (n namespace) try(format string, args ...any) (string, error) {
	cmd := exec.Command("bash", "-ec", fmt.Sprintf(format, args...))
	cmd.Dir, cmd.Env = n.dir, append(os.Environ(), "KUBECONFIG="+filepath.Join(n.dir, "kubeconfig"))
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (n namespace) sh(format string, args ...any) string {
	n.Helper()
	out, err := n.try(format, args...)
	if err != nil {
		n.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, out)
	}
	return out
}

// refuses expects that a script fails with a text.
func (n namespace) refuses(script, text string) {
	n.Helper()
	if out, err := n.try("%s", script); err == nil || !strings.Contains(out, text) {
		n.Fatalf("%s: %v, expected a failure with %q:\n%s", script, err, text, out)
	}
}

// await repeats a script until it succeeds.
func (n namespace) await(format string, args ...any) {
	n.Helper()
	n.sh("for i in $(seq %d); do if out=$(%s 2>&1); then exit; fi; sleep 2; done; echo \"$out\"; false", int(patience.Seconds())/2, fmt.Sprintf(format, args...))
}

func (n namespace) write(name, text string) {
	if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o644); err != nil {
		n.Fatal(err)
	}
}

var images sync.Map // of *sync.Once, by name

// loadImage loads what the last stage of the Dockerfile makes of a binary.
func (n namespace) loadImage(name, binary string) {
	once, _ := images.LoadOrStore(name, new(sync.Once))
	once.(*sync.Once).Do(func() {
		n.sh(`root=$(mktemp -d -p .); cd $root; chmod 755 .; mkdir bin data; chown 65532:65532 data; cp %s tokenring
			ln -s /tokenring bin/tokenring; ln -s /tokenring bin/ratelimit
			%s %s . '{"User": "65532:65532", "Entrypoint": ["/tokenring"], "Cmd": ["serve"]}'`, binary, repo.Path("test/e2e/kubelet/image.sh"), name)
	})
}

// provideVolumes stands in for a StorageClass.
func (n namespace) provideVolumes(pods ...int) {
	for _, pod := range pods {
		n.sh(`dir=$(mktemp -d -p "$CLUSTER_DIR"); kubectl create -f - <<-END
			{apiVersion: v1, kind: PersistentVolume, metadata: {generateName: data-}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
			 local: {path: $dir}, claimRef: {namespace: %s, name: data-tokenring-%d},
			 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
			END`+"\n", n.name, pod)
	}
}

func (n namespace) guide(text string) string { return n.block("docs/kubernetes/README.md", text) }

// block returns the first code block of a page that has a text.
func (n namespace) block(page, text string) string {
	n.Helper()
	for _, block := range manual.Blocks(n, repo.Path(page)) {
		if strings.Contains(block.Text, text) {
			return strings.ReplaceAll(block.Text, "REGISTRY", registry)
		}
	}
	n.Fatalf("%s has no block with %q", page, text)
	return ""
}

// The pods of all tests share two cores, so they ask for little of them, and wait longer for each other.
const commonValues = `
resources: {requests: {cpu: 50m}}
settings: {trusted-callers: [127.0.0.0/8, 10.244.0.0/16], forward-timeout: 2s}
limits:
  - {name: billed, quota: 1000000/876000h, keep_usage: 35d, on_failure: deny}
  - {name: ten, rate: 0, burst: 10}
`

const durable = "persistence: {enabled: true}\nprotectUsage: true\n"

// configure writes values.yaml. Of repeated names, the last counts.
func (n namespace) configure(values ...string) {
	n.write("values.yaml", "image: "+image+commonValues+strings.Join(values, "\n"))
}

func (n namespace) upgradeCommand() string {
	command, _, _ := strings.Cut(n.guide("helm upgrade --install"), "\n")
	return command
}

// upgrade installs or upgrades the release as the guide does, and waits until the doctor is content.
func (n namespace) upgrade(values ...string) {
	n.Helper()
	n.configure(values...)
	n.sh("%s", n.upgradeCommand())
	n.awaitHealth()
}

func (n namespace) awaitHealth() {
	n.Helper()
	n.sh("kubectl rollout status statefulset/tokenring --timeout %v", patience)
	n.await(`[ $(kubectl get pods -l app.kubernetes.io/name=tokenring -o name | wc -l) = $(kubectl get statefulset tokenring -o jsonpath={.spec.replicas}) ]`)
	_, doctor, _ := strings.Cut(n.guide("helm upgrade --install"), "\n")
	doctor, _, _ = strings.Cut(doctor, "#")
	n.await("%s", doctor)
}

// A report is the output of tokenring usage.
type report struct {
	Usage []struct {
		Key  string
		Used int64
	}
	Complete bool
	Gaps     []struct{ Reason string }
}

// usage returns the report of the limit billed, once it waits for nothing.
func (n namespace) usage() (r report, used map[string]int64) {
	n.Helper()
	wait.For(n, patience, "a report without pending usage", func() bool {
		out, _ := n.try("kubectl exec tokenring-0 -- tokenring usage billed -o json 2>/dev/null") // an incomplete report has the status 2
		r = report{}
		return json.Unmarshal([]byte(out), &r) == nil && !strings.Contains(out, `"pending"`)
	})
	used = map[string]int64{}
	for _, row := range r.Usage {
		used[row.Key] = row.Used
	}
	return r, used
}
