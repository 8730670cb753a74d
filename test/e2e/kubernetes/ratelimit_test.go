package kubernetes

import (
	"os"
	"testing"

	apps "k8s.io/api/apps/v1"

	"github.com/tokenring/tokenring/test/support/repo"
)

// rateLimitService returns the objects of the manifest that takes the place of envoyproxy/ratelimit.
func rateLimitService(t *testing.T) objects {
	t.Helper()
	text, err := os.ReadFile(repo.Path("docs/kubernetes/ratelimit.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	return decode(t, string(text))
}

// Counters are only in the pods, so an update replaces them one by one, and none stops before its successor is ready.
func TestUpdateOfRateLimitService(t *testing.T) {
	spec := rateLimitService(t).deployment.Spec
	update := spec.Strategy.RollingUpdate
	if spec.Strategy.Type != apps.RollingUpdateDeploymentStrategyType || update == nil ||
		update.MaxSurge.String() != "1" || update.MaxUnavailable.String() != "0" || spec.MinReadySeconds == 0 || *spec.Replicas < 3 {
		t.Errorf("%d replicas are updated by %v, %d s apart", *spec.Replicas, &spec.Strategy, spec.MinReadySeconds)
	}
}
