//go:build long

package compose

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// testMakeUp runs `make up` and everything that it suggests.
func testMakeUp(t *testing.T, d *deployment) {
	testneed.Program(t, "make")
	testneed.Program(t, "curl")
	tool := strings.Join(slices.Concat(d.tool, []string{"--project-name", project}), " ")
	out, err := command(t.Context(), buildLimit, d.env, "make", "--no-print-directory", "up", "COMPOSE="+tool)
	if err != nil {
		t.Fatal(err)
	}
	_, advice, _ := strings.Cut(out, "Try:\n")
	var printed string
	for _, line := range regexp.MustCompile(`(?m)^  (.*)$`).FindAllStringSubmatch(advice, -1) {
		out, err := command(t.Context(), askLimit, d.env, "sh", "-c", line[1])
		if err != nil {
			t.Error(err)
		}
		printed += out
	}
	for _, want := range []string{`"limit":"api"`, `"key":"user:8"`, "PARTITIONS"} {
		if !strings.Contains(printed, want) {
			t.Errorf("the suggested commands did not print %s:\n%s\n%s", want, advice, printed)
		}
	}
	page := regexp.MustCompile(`Admin page: (\S+)`).FindStringSubmatch(advice)
	if page == nil {
		t.Fatalf("make up does not name the admin page:\n%s", advice)
	}
	testAdminPage(t, d, page[1])
}

// testAdminPage checks that the admin port is open to this host, and to nobody else.
func testAdminPage(t *testing.T, d *deployment, url string) {
	for _, path := range []string{"", "v1/overview"} {
		if got, err := harness.Do(t.Context(), http.MethodGet, url+path, nil, nil); err != nil || got.Status != http.StatusOK {
			t.Errorf("GET %s%s: status %d, %v", url, path, got.Status, err)
		}
	}
	if out, err := command(t.Context(), askLimit, nil, "curl", "-s", "-H", "Host: rebound.example", url+"v1/limits"); err != nil || !strings.Contains(out, "permission_denied") {
		t.Errorf("a request with a foreign Host header got %s, %v", out, err)
	}
	if published := docker(t, "port", d.container(t, "node-1")); !regexp.MustCompile(`^8083/tcp -> 127\.0\.0\.1:\d+$`).MatchString(published) {
		t.Errorf("node-1 publishes %s, want one port on loopback", published)
	}
	// The address, unlike a name, passes the node's own check of the Host header.
	addr := docker(t, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", d.container(t, "node-1"))
	_, err := command(t.Context(), askLimit, nil, "docker", "exec", d.container(t, "node-2"), "/tokenring", "members", "--admin", addr+":8083")
	if err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("another container asked the admin port: %v, want status 403", err)
	}

	d.run(t, upLimit, "restart", "node-1")
	d.run(t, upLimit, "up", "--detach", "--no-deps", "--force-recreate", "admin")
	wait.For(t, waitLimit, "the admin page after a restart", func() bool {
		got, err := harness.Do(t.Context(), http.MethodGet, url, nil, nil)
		return err == nil && got.Status == http.StatusOK
	})
}
