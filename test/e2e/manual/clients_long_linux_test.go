//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// clusterForClients starts nodes from init, with a quota of one request for each client. No period ends during the test.
const clusterForClients = `
knows_all() {
	[[ $(TOKENRING_ADMIN=$1:8082 TOKENRING_CA=shop-eu/operator/ca.crt TOKENRING_TOKEN=$(<shop-eu/operator/token) tokenring members | grep -cw active) == 3 ]]
}
tokenring init --cluster shop-eu --out shop-eu --protect-usage 127.0.0.{1,2,3}
sed -i "s|quota: 1000/month|quota: 3/month\n    anchor_day: $(date -ud +14days +%-d)|" shop-eu/*/limits.yaml
for host in 127.0.0.{1,2,3}; do
	env tokenring serve --config shop-eu/$host/config.yaml >>"$_log" 2>&1 &
done
for host in 127.0.0.{1,2,3}; do
	await env TOKENRING_CA=shop-eu/callers/ca.crt tokenring health --addr $host:8080
	await knows_all $host
done
cp -r shop-eu/callers .
clients() { for command in "$PYTHON client.py" 'node client.mjs' ./client; do $command 2>>"$_log" || echo error; done; }
export TIMEOUT=30
`

// productionResults tries a wrong token, the right one within the quota and beyond it, and an outage.
// The Go client leaves a wrong token to its failure policy.
const productionResults = `$ echo wrong >callers/token; clients
error error false true
$ cp shop-eu/callers/token callers; clients
True False true false true false
$ clients
False False false false false false
$ kill $(jobs -p); wait; TIMEOUT=1 clients
False True false true false true
`

// The programs get loopback addresses, and a timeout that suits a busy machine. Otherwise they run as they are written.
func TestProductionClients(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	shell := newShell(t)
	project := packages.Linked(t, shell.Dir)
	shell.Env = append(shell.Env, "PYTHON="+project.Python, "PYTHONPATH=site", "PYTHONDONTWRITEBYTECODE=1")
	adapt := strings.NewReplacer(
		"10.0.0.", "127.0.0.",
		"timeout=1,", `timeout=int(__import__("os").environ["TIMEOUT"]),`,
		"timeout: 1000,", "timeout: 1000 * process.env.TIMEOUT,",
		"time.Second,", `func() time.Duration { d, _ := time.ParseDuration(os.Getenv("TIMEOUT") + "s"); return d }(),`,
	)
	files := map[string]string{"python": "client.py", "js": "client.mjs", "go": "client.go"}
	blocks := []manual.Block{{Language: "sh", Text: clusterForClients}}
	examples := slices.Concat(section(t, "docs/python.md", "Production"), section(t, "docs/nodejs.md", "Production"), section(t, "docs/go.md", "Production"))
	for _, b := range examples {
		if b.Runnable() {
			blocks = append(blocks, b)
			continue
		}
		must(t, os.WriteFile(filepath.Join(shell.Dir, files[b.Language]), []byte(adapt.Replace(b.Text)), 0o644))
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-o", shell.Dir, filepath.Join(shell.Dir, "client.go"))
	build.Dir = repo.Path()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	manual.Run(t, shell, "", append(blocks, manual.Block{Language: "console", Text: productionResults}))
}
