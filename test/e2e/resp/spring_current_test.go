//go:build current

package resp

import (
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestSpringBoot(t *testing.T) {
	dir, jars, site := t.TempDir(), classPath(t, "spring"), harness.FreeAddr(t)
	c := harness.New(t, harness.Config{Nodes: 1, RESP: true, Data: true, Limits: "limits: [{name: default, rate: 1/h, burst: 10}]"})
	n := c.Nodes()[0]
	_, port, _ := net.SplitHostPort(site)
	// With the guide's timeouts, the filter would fail open on a busy machine.
	adapt := strings.NewReplacer("127.0.0.1:6379", n.RESP, "8000", port, "500ms", "5s")
	recipe := map[string]string{}
	for _, b := range manual.Blocks(t, repo.Path("docs/redis-clients.md")) {
		if b.Heading == "Spring Boot" {
			recipe[b.Language] = adapt.Replace(b.Text)
		}
	}
	run := func(program string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
	}
	filter := filepath.Join(dir, "RateLimitFilter.java")
	fixture.WriteFile(t, filter, "package shop;\n"+recipe["java"])
	fixture.WriteFile(t, filepath.Join(dir, "application.properties"), recipe["properties"])
	run("javac", "-J"+quickJava, "-cp", jars, "-d", dir, filter, "testdata/Shop.java")

	app := exec.CommandContext(t.Context(), "java", quickJava, "-Djava.io.tmpdir="+t.TempDir(), "-cp", dir+":"+jars, "shop.Shop", "--server.address=127.0.0.1")
	app.Stdout, app.Stderr = t.Output(), t.Output()
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = app.Wait() }) // the context has killed it
	get := func() harness.Reply {
		reply, _ := harness.Do(t.Context(), "GET", "http://"+site, nil, nil) // the status is 0 after an error
		return reply
	}
	wait.For(t, 3*time.Minute, "the application to serve before a node runs", func() bool { return get().Status == http.StatusOK })

	n.Start()
	c.WaitReady()
	run(harness.Binary(t), strings.Fields(recipe["sh"])[1:]...)
	if got := get(); got.Status != http.StatusTooManyRequests || got.Header.Get("Retry-After") == "" || len(got.Body) > 0 {
		t.Errorf("over the limit: got %+v, want an empty 429 with Retry-After", got)
	}

	n.Leave()
	began := time.Now()
	if got := get(); got.Status != http.StatusOK {
		t.Errorf("without a node: got %+v, want 200", got)
	}
	if time.Since(began) >= time.Minute {
		t.Error("Lettuce's default timeout applies")
	}
	n.Restart()
	wait.For(t, 3*time.Minute, "the filter to deny again", func() bool { return get().Status == http.StatusTooManyRequests })
}
