package manual

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestMain(m *testing.M) { harness.Main(m) }

const oneNode = "tokenring serve"

// guides has each page with commands, and what it expects to be running.
var guides = map[string]string{
	"docs/tutorial.md":           "",
	"docs/api.md":                "tokenring cluster",
	"docs/envoy.md":              "",
	"docs/limits.md":             "",
	"docs/monitoring/tracing.md": "",
	"docs/performance.md":        oneNode,
	"docs/plans.md":              "",
	"docs/redis-clients.md":      "",
	"docs/redis.md":              "redis-server",
	"docs/security.md":           "",
	"docs/troubleshooting.md":    oneNode,
	"docs/zones.md":              "",
}

// elsewhere names the tests for commands that need more than a shell, by their page or their first words.
var elsewhere = map[string]string{
	"docs/recipes.md":       "TestEveryRecipeIsTested",
	productionPage:          "TestProductionPage",
	"README.md":             "TestMakeRun",
	"sudo install -g":       "TestSecurityPage",
	"sudo tokenring backup": "TestProductionPage",
	"sudo systemctl":        "TestProductionPage",
	"sudo tokenring rename": "TestProductionPage",
	"$ tokenring gaps":      "TestGapIsClosed",
	"pip install":           "TestRecipesWithThePackages TestGoClientIsAdded",
	"tokenring probe":       "TestProbesOfTheManual TestGuideProbesARoute TestGuideInGo",
	"sha256sum --check":     "TestPackage",
	"helm install":          "TestInstallCommand",
	examplePage:             "TestMakeExample",
}

func testedBy(b manual.Block, page string) string {
	for start, test := range elsewhere {
		if page == start || strings.HasPrefix(b.Text, start) {
			return test
		}
	}
	return ""
}

func TestGuides(t *testing.T) {
	t.Parallel()
	long.Only(t)
	testneed.Namespaces(t)
	for page, setup := range guides {
		t.Run(page, func(t *testing.T) {
			blocks := slices.DeleteFunc(manual.Blocks(t, repo.Path(page)), func(b manual.Block) bool { return testedBy(b, page) != "" })
			testneed.Program(t, "curl")
			for _, program := range []string{"nginx", "python3", "openssl", "redis-cli", "redis-server"} {
				if strings.HasPrefix(setup, program) || slices.ContainsFunc(blocks, func(b manual.Block) bool { return strings.Contains(b.Text, program) }) {
					testneed.Program(t, program)
				}
			}
			manual.Run(t, newShell(t), "ip link set lo up; for i in 1 2 3; do ip address add 10.0.0.$i dev lo; done\n"+setup, blocks)
		})
	}
}

// lostGap restores a node from a backup. The function tokenring then translates between the ID of its gap and that in the manual.
const lostGap = `
ip link set lo up
echo 'limits: [{name: api, quota: 1000/month, keep_usage: 32d}]' >limits.yaml
tokenring serve --id node-1 --limits limits.yaml --data data
tokenring backup data >node.tar
tokenring check api acme
mkdir restored && tar -xf node.tar -C restored
tokenring serve --id node-1 --limits limits.yaml --data restored
[[ $(tokenring usage api -o json 2>/dev/null || :) == *'"complete":false'* ]]
gap=$(tokenring gaps | grep -oE '^[0-9a-f]{10}')
tokenring() { command tokenring "${@/3f9c01a7be/$gap}" | sed "s/$gap/3f9c01a7be/"; }
`

func TestGapIsClosed(t *testing.T) {
	t.Parallel()
	long.Only(t)
	testneed.Namespaces(t)
	manual.Run(t, newShell(t), lostGap, append(section(t, "docs/plans.md", "Close a gap"), manual.Block{Language: "sh", Text: "tokenring usage api"}))
}

// section returns the code blocks under a heading of a page.
func section(t *testing.T, page, heading string) []manual.Block {
	t.Helper()
	return slices.DeleteFunc(manual.Blocks(t, repo.Path(page)), func(b manual.Block) bool { return b.Heading != heading })
}

// newShell returns a shell for Run, with its own directory, network and mounts.
func newShell(t *testing.T) *exec.Cmd {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(filepath.Join(dir, "docs/gateways"), os.DirFS(repo.Path("docs/gateways"))))
	must(t, os.Symlink(harness.Binary(t), filepath.Join(dir, "tokenring")))
	shell := exec.Command("bash", "-c")
	shell.Dir, shell.Env = dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH")+":/usr/sbin")
	shell.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	return shell
}

// pagesBelow returns the text of each page in some files and directories, by its path from the top of the repository.
func pagesBelow(t *testing.T, roots ...string) map[string]string {
	top, pages := os.DirFS(repo.Path()), map[string]string{}
	read := func(path string, _ fs.DirEntry, err error) error {
		if err == nil && filepath.Ext(path) == ".md" {
			var text []byte
			text, err = fs.ReadFile(top, path)
			pages[path] = string(text)
		}
		return err
	}
	for _, root := range roots {
		must(t, fs.WalkDir(top, root, read))
	}
	return pages
}

// userPages returns the README and each page outside docs/internals.
func userPages(t *testing.T) map[string]string {
	pages := pagesBelow(t, "README.md", "docs")
	maps.DeleteFunc(pages, func(path, _ string) bool { return strings.HasPrefix(path, "docs/internals/") })
	return pages
}

func TestEveryCommandIsRun(t *testing.T) {
	fenced, indented := regexp.MustCompile("(?ms)^```.*?^```$"), regexp.MustCompile(`(?m)^\n {4,}\S.*`)
	for page, text := range userPages(t) {
		if found := indented.FindString(fenced.ReplaceAllString(text, "code")); found != "" {
			t.Errorf("%s has an indented block, which no test runs: %s", page, found)
		}
		for _, b := range manual.Blocks(t, repo.Path(page)) {
			_, run := guides[page]
			if slices.Contains([]string{"", "bash", "shell"}, b.Language) || b.Runnable() && !run && testedBy(b, page) == "" {
				t.Errorf("no test runs this block of %s:\n%s", page, b.Text)
			}
		}
	}
	for test := range strings.FieldsSeq(strings.Join(slices.Collect(maps.Values(elsewhere)), " ")) {
		if exec.Command("grep", "-rq", "--include=*_test.go", "^func "+test+"(", repo.Path("test")).Run() != nil {
			t.Errorf("%s does not exist", test)
		}
	}
}

// The README and the guides describe one product. Only the upgrade page knows of others.
func TestOldReleasesStayOnTheUpgradePage(t *testing.T) {
	for page, text := range userPages(t) {
		if found := regexp.MustCompile(`\bv0\.\d+\.\d+`).FindString(text); found != "" && page != "docs/upgrading.md" {
			t.Errorf("%s mentions %s, which belongs in docs/upgrading.md", page, found)
		}
	}
}
