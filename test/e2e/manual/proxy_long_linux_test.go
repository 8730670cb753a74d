//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// proxyScript runs the command $PROXY before an application, expects a limited response at $PORT, and runs the commands $THEN.
const proxyScript = `
ip link set lo up
for i in 1 2; do ip address add 10.0.0.$i dev lo; done
tokenring() { "$BINARY" "$@"; }
get() { curl -sf --retry 30 --retry-delay 1 --retry-connrefused "$@"; }
trap 'kill $(jobs -p); wait' EXIT
python3 -m http.server 3000 --bind 127.0.0.1 &
get http://127.0.0.1:3000/
eval "exec \"\$BINARY\" ${PROXY#tokenring}" &
get -I "http://127.0.0.1:$PORT/" | grep '^X-RateLimit-Limit: '
eval "$THEN"
`

func TestProxyPage(t *testing.T) {
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	testneed.Program(t, "python3")
	dir, files := t.TempDir(), []string{"limits.yaml", "proxy.yaml"}
	for _, b := range manual.Blocks(t, repo.Path("docs/proxy.md")) {
		if b.Language == "yaml" {
			must(t, os.WriteFile(filepath.Join(dir, files[0]), []byte(b.Text), 0o600))
			files = files[1:]
		}
		if !b.Runnable() {
			continue
		}
		proxy, then, _ := strings.Cut(strings.ReplaceAll(b.Text, "\\\n", ""), "\n")
		port := "8077"
		if strings.Contains(proxy, "--from :8000") {
			port = "8000"
		}
		cmd := exec.CommandContext(t.Context(), "unshare", "--map-root-user", "--net", "bash", "-euc", proxyScript)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "BINARY="+harness.Binary(t), "TOKENRING_DRAIN=0s", "PROXY="+proxy, "PORT="+port, "THEN="+then)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", b.Text, err, out)
		}
	}
}
