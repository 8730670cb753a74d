//go:build current

package openapi

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// Each program prints the same results of the same calls. The node's ports are not those of the document's servers.
func TestGeneratedClients(t *testing.T) {
	const generator = `java -jar "$TEST_LIBRARIES"/java/generator/openapi-generator-cli-*.jar`
	const want = "remaining 1\ndenied 429\nbatch 4\nlimit 3\noverride 7\nreset 2\nreset all 1\nmost denied 1\nbusiest 2\ncluster shop\n"
	for language, script := range map[string]string{
		"java": `export CLASSPATH="classes:$TEST_LIBRARIES/java/generated/*"
			javac -d classes Calls.java $(find client/src/main -name '*.java')
			java Calls`,
		"python": "PYTHONPATH=client python3 calls.py",
		"typescript-fetch": `"$TEST_LIBRARIES/node_modules/.bin/tsc" --strict --module nodenext --types node --outDir built calls.ts
			node built/calls.js`,
	} {
		t.Run(language, func(t *testing.T) {
			s, p := start(t, withLimits()), packages.Newest(t)
			s.waitReady()
			if err := os.CopyFS(p.Dir, os.DirFS("testdata")); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(p.Dir, "openapi.json"), s.client.valid(200, "GET /openapi.json", ""), 0o644); err != nil {
				t.Fatal(err)
			}
			p.Env = append(p.Env, "CLIENT_URL=http://"+s.client.addr, "ADMIN_URL=http://"+s.admin.addr, "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1")
			generate := manual.Command(t, repo.Path("docs/api.md"), "openapi-generator-cli generate -g "+language)
			p.Shell(t, strings.Replace(generate, "openapi-generator-cli", generator, 1))
			if got := p.Shell(t, script); got != want {
				t.Errorf("the program printed:\n%swant:\n%s", got, want)
			}
		})
	}
}

// EXAMPLES=200 SEED=fresh searches further.
func TestSchemathesis(t *testing.T) {
	const checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance"
	// These get a node of their own, since they remove the limits that the other operations need.
	const edits = "^(applyLimits|putLimit|deleteLimit)$"
	// Go's profiler records for as many seconds as the request says.
	const recordings = "^(getProfile|getCPUProfile|getExecutionTrace)$"
	// /v1/authorize delays its response for up to max_wait.
	shortWaits := strings.ReplaceAll(limitsFile, "rate: 1/h, burst: 1, max_wait: 2h", "rate: 10/s, burst: 1, max_wait: 100ms")
	for name, selection := range map[string][]string{
		"client": {"--include-tag", "client"},
		"admin":  {"--include-tag", "admin", "--exclude-operation-id-regex", edits + "|" + recordings},
		"edits":  {"--include-operation-id-regex", edits},
	} {
		t.Run(name, func(t *testing.T) {
			s, p := startWithAllRoutes(t, shortWaits), packages.Newest(t)
			target := s.admin
			if name == "client" {
				target = s.client
			}
			url := "http://" + target.addr
			cmd := p.Command(t, filepath.Join(packages.Libraries(t), "bin/schemathesis"),
				"--config-file", repo.Path("test/e2e/openapi/testdata/schemathesis.toml"),
				"run", url+"/openapi.json", "--url", url, "--checks", checks,
				"--seed", fmt.Sprint(testseed.Get(t)), "--max-examples", fmt.Sprint(testseed.Size(t, "EXAMPLES", 10)),
			)
			cmd.Args = append(cmd.Args, selection...)
			if target.token != "" {
				cmd.Args = append(cmd.Args, "--header", "Authorization: Bearer "+target.token)
			}
			out, err := cmd.CombinedOutput()
			t.Logf("%s", out)
			if err != nil {
				t.Error(err)
			}
		})
	}
}
