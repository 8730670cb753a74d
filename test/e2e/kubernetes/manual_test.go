package kubernetes

import (
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/strvals"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/repo"
)

// TestInstallCommand renders the chart with the values of the manual's first command, and with those of its examples.
func TestInstallCommand(t *testing.T) {
	words := strings.Fields(manual.Command(t, repo.Path("docs/kubernetes/README.md"), "helm install"))
	if len(words) != 6 || repo.Path(words[3]) != chartDir || words[4] != "--set" {
		t.Fatalf("the command is %q, expected a name, the chart and --set", words)
	}
	for _, values := range []string{"{}", documented(t, "trusted-callers"), documented(t, "gossipKeysSecret"),
		`limits: [{name: a, rate: 5 PER minute, on_failure: DENY, plan_from: "Header: X-Plan", plans: {pro: {rate: 9/s}}}]`} {
		all := parse(t, values)
		if err := strvals.ParseInto(words[5], all); err != nil {
			t.Fatal(err)
		}
		if image := decode(t, rendered(t, all)).pod.Spec.Containers[0].Image; "image="+image != words[5] {
			t.Errorf("with %s, pods have the image %s", values, image)
		}
	}
}
