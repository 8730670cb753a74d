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
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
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
	"docs/login.md":         "TestEveryRecipeIsTested",
	"docs/billing.md":       "TestEveryRecipeIsTested",
	"docs/vendors.md":       "TestEveryRecipeIsTested",
	"docs/python.md":        "TestEveryBlockOfTheGuideIsTested TestProductionClients TestPythonClientIsInstalled",
	"docs/nodejs.md":        "TestEveryBlockOfTheGuideIsTested TestProductionClients TestRecipesWithThePackages",
	"docs/go.md":            "TestEveryBlockOfTheGuideIsTested TestProductionClients TestGoClientIsAdded",
	"docs/install.md":       "TestInstallPage TestPackage",
	"docs/frameworks.md":    "TestHono",
	"docs/proxy.md":         "TestProxyPage",
	productionPage:          "TestProductionPage",
	"README.md":             "TestReadme",
	"sudo install -g":       "TestSecurityPage",
	"sudo tokenring backup": "TestProductionPage",
	"sudo systemctl":        "TestProductionPage",
	"sudo tokenring rename": "TestProductionPage",
	"$ tokenring gaps":      "TestGapIsClosed",
	"tokenring probe":       "TestProbesOfTheManual TestGuideProbesARoute TestGuideInGo TestSpringBoot",
	"helm install":          "TestInstallCommand",
	"helm upgrade":          "TestGuide",
	"kubectl delete":        "TestGuide",
	"kubectl apply":         "TestMigration",
	"openapi-generator-cli": "TestGeneratedClients",
	examplePage:             "TestMakeExample",

	"docs/hosts.md": "TestHostIsReplaced TestHostIsRetired",

	"tokenring usage api\ntokenring doctor\n": "TestLostDirectoriesAreReturned",
	"sudo mv -T": "TestLostDirectoriesAreReturned",

	"tokenring init --cluster shop-eu --out new-ca": "TestCAsAreReplaced",
	"cp ca.crt":      "TestCAsAreReplaced",
	"cp new-ca/":     "TestCAsAreReplaced",
	"cp shop-eu/ca/": "TestCAsAreReplaced",
}

func testedBy(b manual.Block, page string) string {
	for start, test := range elsewhere {
		if page == start || strings.HasPrefix(b.Text, start) {
			return test
		}
	}
	return ""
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

const examplePage = "docs/example/README.md"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const productionPage = "docs/production.md"
