//go:build linux && speed

package clients

import (
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/released"
)

// releasedProject returns a project with the packages of v0.4.0, the first release that has them.
func releasedProject(t *testing.T) packages.Project {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata")))
	return packages.LinkedTo(t, released.Source(t, "72a1f5d"), dir, "httpx")
}

func TestSpeedOfACheck(t *testing.T) {
	n, projects := startNode(t), []packages.Project{releasedProject(t), project(t)}
	for _, name := range overHTTP {
		var took [2][]float64
		for round := range 10 {
			p := projects[round%2]
			program, file := p.Python, "bench.py"
			if name == "nodejs" {
				program, file = p.Node, "bench.mjs"
			}
			out, err := p.Command(t, program, file, name, "http://"+n.HTTP, "21").CombinedOutput()
			micros, parseErr := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
			if err != nil || parseErr != nil {
				t.Fatalf("%s: %v\n%s", name, err, out)
			}
			took[round%2] = append(took[round%2], micros)
		}
		before, now := slices.Sorted(slices.Values(took[0]))[2], slices.Sorted(slices.Values(took[1]))[2]
		if t.Logf("%s: a check takes %.0f µs, and %.0f µs in v0.4.0", name, now, before); now > before {
			t.Error("expected it to be no slower")
		}
	}
}

func TestThroughputDuringAStall(t *testing.T) {
	for _, name := range []string{"flask", "fastapi", "express", "go"} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t)
			s := startRoutes(t, name, n, "allow", time.Second)
			healthy := s.throughput(t)
			n.Stop()
			stalled := s.throughput(t)
			if t.Logf("%.0f requests per second, and %.0f in the stall: %.0f %%", healthy, stalled, 100*stalled/healthy); stalled < 0.9*healthy {
				t.Error("expected at least 90 %")
			}
		})
	}
}

// throughput keeps 16 users busy for five seconds, and returns the requests per second that were served after the first two.
func (s service) throughput(t *testing.T) float64 {
	users := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}
	defer users.CloseIdleConnections()
	var served atomic.Int64
	begin := time.Now()
	together(16, func(int) bool {
		for time.Since(begin) < 5*time.Second {
			resp, err := users.Get("http://" + s.addr)
			if err != nil {
				t.Error(err)
				return false
			}
			_, _ = io.Copy(io.Discard, resp.Body) // the next request would fail
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK && time.Since(begin) > 2*time.Second {
				served.Add(1)
			}
		}
		return true
	})
	return float64(served.Load()) / 3
}
