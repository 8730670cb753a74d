//go:build current

package kubelet

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

// A user installs the chart with the guide's first command, goes on to its values, and later removes it and installs it again.
func TestGuide(t *testing.T) {
	n := newNamespace(t)
	n.sh("%s", n.guide("helm install"))
	n.awaitHealth()
	n.sh("curl -fsS tokenring.%s.svc.cluster.local:8080/v1/check", n.name)
	n.sh("kubectl port-forward tokenring-0 8082 >/dev/null & trap \"kill $!\" EXIT; curl -fsS --retry 20 --retry-connrefused 127.0.0.1:8082")

	n.upgrade()
	l := n.startLoad()
	n.provideVolumes(0, 1, 2)
	n.configure(durable)
	n.refuses(n.upgradeCommand(), "--cascade=orphan")
	n.sh("%s", n.guide("--cascade=orphan"))
	n.awaitHealth()
	l.expectExact("turning on persistence")

	l.stop()
	n.sh("helm uninstall tokenring --wait; kubectl wait --for=delete pods -l app.kubernetes.io/name=tokenring --timeout 5m")
	n.upgrade(durable)
	l.resume()
	l.expectExact("a new installation on the same volumes")
}

func TestUpgradeAndScale(t *testing.T) {
	n, last := newNamespace(t), released.Commits(t)[len(released.Commits(t))-1]
	n.loadImage(registry+"/tokenring:last", harness.Released(t, last))
	n.provideVolumes(0, 1, 2, 3, 4)
	n.configure(durable, "image: "+registry+"/tokenring:last")
	n.sh("helm install tokenring %s/docs/kubernetes/chart -f values.yaml --wait", released.Source(t, last))
	n.awaitHealth()
	l := n.startLoad()
	n.upgrade(durable)
	l.expectExact("the upgrade from the last release")
	n.upgrade(durable, "replicas: 5")
	l.expectExact("scaling to 5")
	n.upgrade(durable, "replicas: 3")
	l.expectExact("scaling to 3")

	for _, pods := range []string{"3", "4"} { // Helm has set the first count, and kubectl sets the second
		n.sh("kubectl scale statefulset tokenring --replicas %s", pods)
		n.upgrade(durable, "replicas: null")
		if got := n.sh("kubectl get statefulset tokenring -o jsonpath={.spec.replicas}"); got != pods {
			t.Errorf("an upgrade has scaled from %s pods to %s", pods, got)
		}
	}
	l.expectExact("kubectl scale")
}

func TestScaleDownToTheMinimum(t *testing.T) {
	n := newNamespace(t)
	n.upgrade("replicas: 5\nminNodes: 3")
	l := n.startLoad()
	n.configure("replicas: 3\nminNodes: 2")
	n.refuses(n.upgradeCommand(), "minNodes 0")
	n.upgrade("replicas: 5\nminNodes: 0")
	n.upgrade("replicas: 3\nminNodes: 2")
	l.expectExact("scaling from 5 to 3")
}

func TestDisruptions(t *testing.T) {
	n := newNamespace(t)
	n.provideVolumes(0, 1, 2)
	n.upgrade(durable)
	l := n.startLoad()

	n.configure(durable, "limits: [{name: billed, rate: fast}]")
	n.refuses(n.upgradeCommand(), "hook")
	n.refuses("kubectl logs --all-containers --tail=-1 -l app.kubernetes.io/name=tokenring-validate; false", "fast")
	n.configure(durable, "limits: [{name: ten, rate: 0, burst: 10}]")
	n.sh("%s", n.upgradeCommand())
	n.await("{ kubectl exec tokenring-0 -- tokenring doctor || true; } | grep 'billed usage.*erase\\|has billed usage'")
	limits := commonValues[strings.Index(commonValues, "limits:"):]
	n.upgrade(durable, limits+"  - {name: added, rate: 1/s}")
	n.await("kubectl exec tokenring-1 -- tokenring limits get added")
	if starts := n.sh("kubectl get events --field-selector reason=Started,involvedObject.name=tokenring-0 -o jsonpath={..count}"); starts != "1" {
		t.Errorf("the edits have started pod 0 %q times", starts)
	}
	l.expectExact("edits of the limits")

	// The budget lets one pod go at a time. With only one Node, kubectl drain would leave no place for its replacement.
	evict := func(pod string) string {
		return `kubectl create --raw /api/v1/namespaces/` + n.name + `/pods/` + pod + `/eviction -f - ` +
			`<<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "` + pod + `"}}'`
	}
	n.sh("%s", evict("tokenring-0"))
	n.refuses(evict("tokenring-1"), "disruption budget")
	n.await("%s", evict("tokenring-1"))
	n.await("%s", evict("tokenring-2"))
	n.await("kubectl get pods -l app.kubernetes.io/name=tokenring | grep -c Running | grep 3")
	n.awaitHealth()
	l.expectExact("evictions")
	n.sh("kubectl delete pod tokenring-1")
	n.awaitHealth()
	l.expectExact("a deletion")

	recovered := func() {
		n.await("kubectl wait --for condition=Ready --timeout 0 pod/tokenring-{0,1,2}")
		n.await("kubectl exec tokenring-0 -- tokenring doctor --ignore peer-security,client-tls,degraded,gaps,links")
	}
	n.sh("kubectl delete pod tokenring-1 --force --grace-period 0")
	recovered()
	l.expectExactOrGap("a forced deletion")
	n.provideVolumes(2)
	n.sh("kubectl delete pvc data-tokenring-2 --wait=false; kubectl delete pod tokenring-2 --force --grace-period 0")
	recovered()
	l.expectExactOrGap("a lost volume")
}
