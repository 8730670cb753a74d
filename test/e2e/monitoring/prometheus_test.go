//go:build linux

package monitoring

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// prometheus is a running one, which ends with the test. It is set up as the manual says.
type prometheus struct {
	t    *testing.T
	addr string
	job  string // of the nodes
}

var example = regexp.MustCompile("(?s)```yaml\n(rule_files: .*?job_name: (\\S+).*?targets: )\\[.*?\\]\n```")

// startPrometheus starts it with these addresses as targets.
func startPrometheus(t *testing.T, targets []string, interval time.Duration) *prometheus {
	t.Helper()
	testneed.Program(t, "prometheus")
	block := example.FindStringSubmatch(read(t, "README.md"))
	if block == nil {
		t.Fatal("the manual has no settings for Prometheus")
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"alerts.yaml": read(t, "alerts.yaml"),
		"prometheus.yml": fmt.Sprintf("global: {evaluation_interval: 1s}\n%s[%s]\n",
			strings.Replace(block[1], "scrape_interval: 15s", fmt.Sprint("scrape_interval: ", interval), 1), strings.Join(targets, ", ")),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p := &prometheus{t: t, addr: harness.FreeAddr(t), job: block[2]}
	p.run(dir)
	wait.For(t, harness.Slow, "Prometheus to be ready", func() bool {
		reply, err := harness.Do(t.Context(), http.MethodGet, "http://"+p.addr+"/-/ready", nil, nil)
		return err == nil && reply.Status == http.StatusOK
	})
	return p
}

func (p *prometheus) run(dir string) {
	p.t.Helper()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("prometheus", "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", p.addr, "--log.level", "warn")
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it keeps nothing that is needed
		_ = cmd.Wait()
		if text, err := os.ReadFile(log.Name()); p.t.Failed() && err == nil {
			p.t.Logf("Prometheus logged:\n%s", text)
		}
	})
}

// get asks the API, and reads the field "data" of the answer.
func (p *prometheus) get(path string, query url.Values, data any) error {
	ctx, cancel := context.WithTimeout(p.t.Context(), harness.Slow)
	defer cancel()
	reply, err := harness.Do(ctx, http.MethodGet, "http://"+p.addr+path+"?"+query.Encode(), nil, nil)
	if err != nil {
		return err
	}
	answer := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.Unmarshal(reply.Body, &answer); err != nil {
		return fmt.Errorf("read %q: %w", reply.Body, err)
	}
	if reply.Status != http.StatusOK {
		return fmt.Errorf("status %d: %s", reply.Status, answer.Error)
	}
	return nil
}

// A sample is a present value of a series, with its labels.
type sample struct {
	Metric map[string]string
	Value  [2]any // time, and the value as a string
}

// await returns what an expression gives, as soon as it gives a number, or nil if that takes too long.
func (p *prometheus) await(expr string) (samples []sample) {
	p.t.Helper()
	var last error
	_ = wait.Until(harness.Slow, func() bool {
		var data struct{ Result []sample }
		last = p.get("/api/v1/query", url.Values{"query": {expr}}, &data)
		for _, s := range data.Result {
			if s.Value[1] != "NaN" {
				samples = append(samples, s)
			}
		}
		return len(samples) > 0 || last != nil
	})
	if last != nil {
		p.t.Errorf("ask for %s: %v", expr, last)
	}
	return samples
}

// troubled names the alerts that are due or fail, or that were not looked at yet, with their state.
func (p *prometheus) troubled() (string, error) {
	var data struct {
		Groups []struct {
			Rules []struct{ Name, State, Health, LastError string }
		}
	}
	if err := p.get("/api/v1/rules", nil, &data); err != nil {
		return "", err
	}
	var alerts []string
	for _, g := range data.Groups {
		for _, r := range g.Rules {
			if r.Health != "ok" {
				alerts = append(alerts, strings.TrimSpace(r.Name+" "+r.Health+" "+r.LastError))
			} else if r.State != "inactive" {
				alerts = append(alerts, r.Name+" "+r.State)
			}
		}
	}
	return strings.Join(alerts, ", "), nil
}
