package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/testneed"
)

const productionPage = "docs/production.md"

func TestProductionPageIsShort(t *testing.T) {
	separator, loop := regexp.MustCompile(`\n|;|&&|\|\|?`), regexp.MustCompile(`^(for |do$|done$|$)`)
	var commands []string
	for _, b := range Blocks(t, "../../"+productionPage) {
		for _, s := range b.steps() {
			for _, command := range separator.Split(s.code, -1) {
				if command := strings.TrimSpace(command); !loop.MatchString(command) {
					commands = append(commands, command)
				}
			}
		}
	}
	if len(commands) == 0 || len(commands) > 10 || commands[len(commands)-1] != "tokenring doctor" {
		t.Errorf("%d commands, want at most 10, and tokenring doctor last:\n%s", len(commands), strings.Join(commands, "\n"))
	}
}

// afterProductionPage looks at the hosts, and runs the commands that init prints to add a host and to renew certificates.
const afterProductionPage = `
eventually() { for _ in $(seq 600); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done; "$@"; }
status() { curl -s -o /dev/null -w '%{http_code}' --cacert shop-eu/callers/ca.crt "$@"; }
printed() { eval "$(tokenring init --cluster shop-eu --out shop-eu "$@" | grep '^  ')"; }
has_members() { [[ $(tokenring members | grep -cw active) == "$1" ]]; }

has_members 3
for host in 10.0.0.{1,2,3}; do
	ssh $host 'tokenring health && tokenring doctor && tokenring validate /etc/tokenring/config.yaml'
	ssh $host 'test -f /var/lib/tokenring/lock && test ! -e /etc/tokenring/data'
	[[ -z $(ssh $host 'find /etc/tokenring -type f -perm /o=rwx,g=w; find . -name "*.key"; grep ignored /run/tokenring.log') ]]
done

[[ $(status 'https://10.0.0.2:8080/v1/check?limit=api') == 401 ]]
[[ $(status https://10.0.0.2:8082/v1/usage/api) == 401 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/callers/token)" https://10.0.0.2:8082/v1/usage/api) == 403 ]]
[[ $(status -H "Authorization: Bearer $TOKENRING_TOKEN" 'https://10.0.0.2:8080/v1/check?limit=api&key=acme') == 403 ]]
[[ $(status -H "Authorization: Bearer $TOKENRING_TOKEN" -X DELETE https://10.0.0.2:8082/v1/limits/api) == 403 ]]

scp -r tokenring_*.deb 10.0.0.4:
ssh 10.0.0.4 sudo apt install ./tokenring_*.deb
printed 10.0.0.4
eventually has_members 4

printed --renew --san lb.example
for host in 10.0.0.{1,2,3,4}; do
	eventually curl -fsS --cacert shop-eu/callers/ca.crt --resolve lb.example:8080:$host https://lb.example:8080/readyz
done
`

// TestProductionPage runs the page as it is written, with stand-ins for ssh, scp, sudo, apt and systemctl.
func TestProductionPage(t *testing.T) {
	t.Parallel()
	long.Only(t)
	testneed.Namespaces(t)
	for _, program := range []string{"curl", "dpkg", "setpriv"} {
		testneed.Program(t, program)
	}
	shell := newShell(t)
	must(t, os.CopyFS(shell.Dir, os.DirFS("testdata")))
	buildPackage(t, filepath.Join(shell.Dir, "tokenring_1.2.3_all.deb"))
	blocks := append(Blocks(t, "../../"+productionPage), Block{Language: "sh", Text: afterProductionPage})
	Run(t, shell, ". ./hosts.sh", blocks)
}

// Nodes on loopback share a machine. Each keeps its state in its own directory, wherever that has been moved.
func TestInitOnOneMachine(t *testing.T) {
	t.Parallel()
	long.Only(t)
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	Run(t, newShell(t), "ip link set lo up", []Block{{Language: "sh", Text: `
		tokenring init --cluster shop-eu --out first 127.0.0.{1,2,3}
		mv first moved
		export TOKENRING_CA=moved/callers/ca.crt TOKENRING_TOKEN=$(<moved/callers/token)
		for host in 127.0.0.{1,2,3}; do
			tokenring validate moved/$host/config.yaml
			env -C / tokenring serve --config "$PWD/moved/$host/config.yaml" >>"$_log" 2>&1 &
		done
		for host in 127.0.0.{1,2,3}; do
			await tokenring health --addr $host:8080
			test -f moved/$host/data/lock
		done
		tokenring check api acme --addr 127.0.0.3:8080
		[[ $(tokenring usage api -o csv) == *acme,1,* ]]
		tokenring doctor
	`}})
}

// buildPackage builds a .deb with the binary, the unit, the configuration and the installation script of the real one, which
// takes minutes to build. TestPackage tests that.
func buildPackage(t *testing.T, path string) {
	t.Helper()
	type entry struct{ Src, Dst string }
	var spec struct{ Contents []entry }
	text, err := os.ReadFile("../../docs/deploy/nfpm.yaml")
	must(t, err)
	must(t, yaml.Unmarshal(text, &spec))
	tree := t.TempDir()
	for _, e := range append(spec.Contents, entry{"docs/deploy/postinstall.sh", "DEBIAN/postinst"}) {
		source := "../../" + e.Src
		if e.Src == "tokenring" {
			source = harness.Binary(t)
		} else if !strings.HasPrefix(e.Src, "docs/deploy/") {
			continue
		}
		command(t, "install", "-D", source, filepath.Join(tree, e.Dst))
	}
	const control = "Package: tokenring\nVersion: 1.2.3\nArchitecture: all\nMaintainer: The Tokenring authors\nDescription: Rate limiter\n"
	must(t, os.WriteFile(filepath.Join(tree, "DEBIAN/control"), []byte(control), 0o644))
	must(t, os.Chmod(tree, 0o755))
	command(t, "dpkg-deb", "-Znone", "--build", tree, path)
}

func command(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
