//go:build long

package compose

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	project = "tokenring-test"
	subnet  = "172.28.9"    // differs from that of `make up`, which may be running
	gateway = subnet + ".1" // the address that connections from this machine have

	redisProfile = "COMPOSE_PROFILES=redis"
	allProfiles  = "COMPOSE_PROFILES=redis,more"
)

var root = repo.Path()

const (
	pullLimit    = 2 * time.Minute
	standinLimit = 8 * time.Minute
	buildLimit   = 8 * time.Minute
	upLimit      = 2 * time.Minute
	askLimit     = 20 * time.Second // for commands that need no waiting
	waitLimit    = time.Minute
)

func TestMain(m *testing.M) { harness.Main(m) }

// command runs a program at the top of the repository and returns what it printed.
func command(ctx context.Context, limit time.Duration, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c := exec.CommandContext(ctx, args[0], args[1:]...)
	c.Dir = root
	c.Env = append(os.Environ(), env...)
	c.WaitDelay = time.Second
	var stdout, stderr strings.Builder
	c.Stdout, c.Stderr = &stdout, &stderr
	if err := c.Run(); err != nil {
		return stdout.String(), fmt.Errorf("run %s: %w\n%s%s", strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return strings.TrimSpace(stdout.String()), nil
}

// docker runs a command that the Docker engine answers at once.
func docker(tb testing.TB, args ...string) string {
	tb.Helper()
	out, err := command(tb.Context(), askLimit, nil, append([]string{"docker"}, args...)...)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

// needEngine returns the command for Compose. Without a Docker engine it skips the test, and with CI=true it
// fails the test.
func needEngine(t *testing.T) []string {
	t.Helper()
	if _, err := command(t.Context(), askLimit, nil, "docker", "version"); err != nil {
		t.Log(err)
		testneed.Missing(t, "a Docker engine")
	}
	for _, tool := range [][]string{{"docker", "compose"}, {"docker-compose"}} {
		if _, err := command(t.Context(), askLimit, nil, append(tool, "version")...); err == nil {
			return tool
		}
	}
	testneed.Missing(t, "Docker Compose")
	return nil
}

// foreign matches the images that are not built from this repository.
var foreign = regexp.MustCompile(`(?m)^(?:FROM| +image:) +([a-z]+:\S+)`)

// needImages pulls the images that Dockerfile and docker-compose.yml name, or makes stand-ins for them.
func needImages(t *testing.T) {
	t.Helper()
	var missing []string
	pull := true
	for _, file := range []string{"Dockerfile", "docker-compose.yml"} {
		data, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range foreign.FindAllSubmatch(data, -1) {
			image := string(m[1])
			if _, err := command(t.Context(), askLimit, nil, "docker", "image", "inspect", image); err == nil {
				continue
			}
			if pull {
				_, err := command(t.Context(), pullLimit, nil, "docker", "pull", image)
				if err == nil {
					continue
				}
				t.Logf("no image can be pulled: %v", err)
				pull = false
			}
			missing = append(missing, image)
		}
	}
	if len(missing) == 0 {
		return
	}
	out, err := command(t.Context(), standinLimit, nil, append([]string{"test/e2e/compose/standins.sh"}, missing...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(out)
}

// buildFromHere builds the image as users of a release do, from a binary. That needs no base image and takes
// seconds.
func buildFromHere(t *testing.T) {
	t.Helper()
	if _, err := command(t.Context(), buildLimit, nil, "docs/deploy/compose/image.sh", harness.Binary(t)); err != nil {
		t.Fatal(err)
	}
}

// A deployment is a project of docker-compose.yml with a name and ports of its own.
type deployment struct {
	tool []string
	env  []string
}

// newDeployment removes the containers of earlier tests, and returns a deployment that ends with the test.
func newDeployment(t *testing.T, tool []string, env ...string) *deployment {
	t.Helper()
	d := &deployment{tool: tool, env: slices.Concat([]string{"SUBNET=" + subnet, "ADMIN_PORT=" + freePorts(t, 1)[0]}, env)}
	for _, name := range []string{"GOPROXY", "GOSUMDB"} {
		value, err := command(t.Context(), askLimit, nil, "go", "env", name)
		if err != nil {
			t.Fatal(err)
		}
		d.env = append(d.env, name+"="+value)
	}
	if err := d.down(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The context of the test has ended before this runs.
		ctx := context.Background()
		if t.Failed() {
			logs, err := d.compose(ctx, askLimit, "logs", "--no-color", "--tail", "100")
			t.Logf("%s (error: %v)", logs, err)
		}
		if err := d.down(ctx); err != nil {
			t.Error(err)
		}
	})
	return d
}

func (d *deployment) compose(ctx context.Context, limit time.Duration, args ...string) (string, error) {
	all := slices.Concat(d.tool, []string{"--project-name", project}, args)
	return command(ctx, limit, d.env, all...)
}

func (d *deployment) run(tb testing.TB, limit time.Duration, args ...string) string {
	tb.Helper()
	out, err := d.compose(tb.Context(), limit, args...)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

func (d *deployment) down(ctx context.Context) error {
	all := &deployment{tool: d.tool, env: append(slices.Clip(d.env), allProfiles)}
	_, err := all.compose(ctx, upLimit, "down", "--volumes", "--remove-orphans", "--timeout", "5")
	return err
}

// container returns the id of a service's container, which must be running.
func (d *deployment) container(tb testing.TB, service string) string {
	tb.Helper()
	id := docker(tb, "ps", "--quiet", "--no-trunc", "--filter", "label=com.docker.compose.project="+project,
		"--filter", "label=com.docker.compose.service="+service)
	if id == "" {
		tb.Fatalf("%s has no container", service)
	}
	return id
}

// waitHealthy waits until Docker reports all nodes as healthy. Then they are ready, and the health check of
// the image works.
func (d *deployment) waitHealthy(t *testing.T) {
	t.Helper()
	for _, node := range nodes {
		id := d.container(t, node)
		wait.For(t, waitLimit, node+" to be healthy", func() bool {
			return docker(t, "inspect", "--format", "{{.State.Health.Status}}", id) == "healthy"
		})
	}
}
