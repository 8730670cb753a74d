//go:build long

package dist

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

const docDir = "/usr/share/doc/tokenring"

// contents checks that the installed package has the files that the manual uses, and none that only builds use.
func (r root) contents(t *testing.T) {
	t.Helper()
	files := r.run(t, "dpkg", "--listfiles", "tokenring")
	if found := regexp.MustCompile(`(?m)^.*(_test\.|nfpm|/(deploy|example)/[^/\n]*\.sh|/\.git).*$`).FindAllString(files, -1); found != nil {
		t.Errorf("the package contains %q", found)
	}
	for _, name := range []string{
		"docs/gateways/tokenring.lua", "docs/deploy/compose/image.sh", "docs/deploy/compose/limits/limits.yaml",
		"docs/install.md", "docs/example/app.py", "docs/example/limits.yaml", "docker-compose.yml", "Dockerfile",
	} {
		if !strings.Contains(files, docDir+"/"+name+"\n") {
			t.Errorf("the package lacks %s", name)
		}
	}
}

// limitedSite runs the package's unmodified nginx configuration in front of the running service.
func (r root) limitedSite(t *testing.T) {
	t.Helper()
	nginx := r.command("nginx", "-c", "/usr/share/tokenring/gateways/nginx.conf")
	nginx.SysProcAttr.Pdeathsig = syscall.SIGTERM // on SIGKILL, nginx leaves its workers behind
	must(t, nginx.Start())
	defer func() {
		must(t, nginx.Process.Signal(syscall.SIGTERM))
		must(t, nginx.Wait())
	}()
	// No application listens behind nginx, so allowed requests get a 502.
	wait.For(t, harness.Slow, "nginx to deny a request", func() bool {
		out, _ := r.command("curl", "--silent", "--head", "127.0.0.1:8000").Output() // fails until nginx listens
		return strings.Contains(string(out), http.StatusText(http.StatusTooManyRequests))
	})
}

// installAsDocumented installs the package in a directory that build has returned, with the commands of the manual.
func (r root) installAsDocumented(t *testing.T, dir string) {
	t.Helper()
	r.file(t, dir, "deb")
	run(t, "cp", filepath.Join(dir, "SHA256SUMS"), r.path("run"))
	page := repo.Path("docs/install.md")
	r.run(t, "sh", "-ec", `cd /run; sudo() { "$@"; }`+"\n"+manual.Command(t, page, "sha256sum")+manual.Command(t, page, "sudo apt install"))
}

// tutorial follows the tutorial that the package has installed.
func (r root) tutorial(t *testing.T) {
	t.Helper()
	shell := r.command("bash", "-c")
	shell.Dir = docDir
	manual.Run(t, shell, "", manual.Blocks(t, r.path(docDir+"/docs/tutorial.md")))
}
