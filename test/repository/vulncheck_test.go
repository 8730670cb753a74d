package repository

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/testneed"
)

// vulnerableModule has a made-up vulnerability in these tests. It has few imports, so it is analysed quickly.
const vulnerableModule = "github.com/cespare/xxhash/v2"

var vulncheckSkipped = regexp.MustCompile(`(?m)^govulncheck: skipped: \S`)

// wantVulncheck runs vulncheck.sh on vulnerableModule, and checks its exit code and a part of its output.
func wantVulncheck(t *testing.T, db string, code int, text string) {
	t.Helper()
	testneed.Program(t, "curl")
	cmd := exec.CommandContext(t.Context(), "../scripts/vulncheck.sh", vulnerableModule)
	cmd.Env = append(os.Environ(), "GOVULNDB="+db, "no_proxy=127.0.0.1")
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) || vulncheckSkipped.Match(out) != (code == 77) {
		t.Errorf("%s: %v, want exit code %d and %q:\n%s", db, err, code, text, out)
	}
}

// vulnDatabase serves a database with one vulnerability, in the versions before fixed. If status is
// not nil, it overrides the status of responses.
func vulnDatabase(t *testing.T, fixed string, status func(*http.Request) int) *httptest.Server {
	const entry = `"id":"GO-0000-0001","modified":"2026-01-01T00:00:00Z"`
	files := map[string]string{
		"/index/db.json.gz":      `{"modified":"2026-01-01T00:00:00Z"}`,
		"/index/modules.json.gz": fmt.Sprintf(`[{"path":%q,"vulns":[{%s}]}]`, vulnerableModule, entry),
		"/ID/GO-0000-0001.json.gz": fmt.Sprintf(`{%s,"database_specific":{},"affected":[{"package":{"name":%q,"ecosystem":"Go"},
			"ranges":[{"type":"SEMVER","events":[{"introduced":"0"},{"fixed":%q}]}],
			"ecosystem_specific":{"imports":[{"path":%[2]q}]}}]}`, entry, vulnerableModule, fixed),
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		file, ok := files[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		if status != nil {
			w.WriteHeader(status(r))
		}
		z := gzip.NewWriter(w)
		_, _ = io.WriteString(z, file) // the client reports a broken response
		_ = z.Close()
	}))
	t.Cleanup(s.Close)
	return s
}

func TestVulncheckWithoutDatabase(t *testing.T) {
	down := vulnDatabase(t, "2.0.0", func(*http.Request) int { return http.StatusServiceUnavailable })
	wantVulncheck(t, down.URL, 77, "503")
	down.Close()
	wantVulncheck(t, down.URL, 77, "connect")
	empty := "file://" + t.TempDir()
	wantVulncheck(t, empty+"/absent", 77, "does not exist")
	wantVulncheck(t, empty, 1, "is not a vulnerability database")
}
