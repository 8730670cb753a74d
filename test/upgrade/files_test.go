//go:build long

package upgrade

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/released"
)

// releasedFiles are files that users may have written for a released program, in various forms that it
// accepts. DIR stands for their directory.
var releasedFiles = map[string]string{
	"settings.yaml": `# settings of a node
cluster: "shop"
on-failure: deny
forward-timeout: 5s
max-keys: 5000
trusted-proxies: 127.0.0.0/8, 10.0.0.0/8
trusted-callers:
  - 192.0.2.1/32
  - 2001:db8::/32
trust-client-id: false
limits: DIR/limits.yaml
tokens: "DIR/tokens.yaml"
gossip-keys: DIR/gossip.keys
`,
	"limits.yaml": `limits:
  - name: default
    rate: 1/s
    burst: 10
  - name: "api"
    rate: 100/m
    overrides:
      - {key: "user:123", rate: 1000/m, burst: 100}
      - key: 10.0.0.1
        unlimited: true
      - {key: 'Übung 7', burst: 0}
  - {name: slow, rate: 5/15m, burst: 7, on_failure: local}
  - {name: daily, rate: 10/d, identify: "header:X-Api-Key"}
  - {"name": "never", "rate": 0, "burst": 3, "shadow": true}
  - name: partners
    unlimited: true
  - name: banned
    burst: 0
`,
	"tokens.yaml": `anonymous: false
tokens:
  - {name: web, token: "asks-for-itself-0001", may: [check]}
  - {name: billing, token: asks-for-others-0002, may: [check, key]}
  - name: operator
    token: 'administrates-all-0003'
    may:
      - admin
`,
	"gossip.keys": "# the first one is sent with\r\n\r\nYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE=\r\n  YmJiYmJiYmJiYmJiYmJiYg==  \n",
}

// Today's program accepts the files of each release, and they mean the same to it.
func TestReleasedFiles(t *testing.T) {
	dir := t.TempDir()
	for name, text := range releasedFiles {
		fixture.WriteFile(t, filepath.Join(dir, name), strings.ReplaceAll(text, "DIR", dir))
	}
	cert, key, ca := certs.New(t).Issue(t, dir, "node")
	flags := []string{"--config", filepath.Join(dir, "settings.yaml"), "--peer-cert", cert, "--peer-key", key, "--peer-ca", ca}
	meaning := func(program string) map[string]string {
		c := harness.New(t, harness.Config{Nodes: 1, Flags: flags})
		n := c.Nodes()[0]
		n.Program = program
		n.Start()
		c.WaitReady()
		return meaningOf(t, n)
	}
	today := meaning("")
	for _, commit := range released.Commits(t) {
		for question, answer := range meaning(harness.Released(t, commit)) {
			if today[question] != answer {
				t.Errorf("%s: %s answers %s, and today's program %s", question, commit, answer, today[question])
			}
		}
	}
}

// meaningOf asks a node about everything that its files set, and returns the answers by question.
func meaningOf(t *testing.T, n *harness.Node) map[string]string {
	t.Helper()
	answers := map[string]string{}
	for _, path := range []string{"/v1/limits", "/v1/keyring"} {
		answers[path] = n.Operate(http.MethodGet, path, "")
	}
	for _, token := range []string{"", "asks-for-itself-0001", "asks-for-others-0002", "administrates-all-0003", "unknown-to-all-0004"} {
		for _, query := range []string{
			"", "?limit=api&key=user:123", "?limit=api&key=10.0.0.1", "?limit=api&key=%C3%9Cbung+7", "?limit=slow&key=k", "?limit=daily&key=k", "?limit=never&key=k&cost=4",
			"?limit=partners", "?limit=banned", "?rate=5/m&burst=5&key=k",
		} {
			header := http.Header{"X-Forwarded-For": {"198.51.100.7, 10.1.2.3"}}
			if token != "" {
				header.Set("Authorization", "Bearer "+token)
			}
			reply, err := harness.Do(fixture.InTime(t), http.MethodGet, "http://"+n.HTTP+"/v1/check"+query, nil, header)
			if err != nil {
				t.Fatal(err)
			}
			body := string(reply.Body)
			body, _, _ = strings.Cut(body, `"reset_after_ms"`) // the rest of the answer differs by milliseconds
			body, _, _ = strings.Cut(body, `"message"`)        // the code of an error is for programs, and its wording for people
			answers["check"+query+" with the token "+token] = http.StatusText(reply.Status) + " " + body
		}
	}
	return answers
}

// Today's program reads the buckets that a released one has written to Redis, and the other way round.
func TestReleasedBuckets(t *testing.T) {
	flags := fixture.RedisMode(redistest.Start(t).URL())
	c := harness.New(t, harness.Config{Nodes: 2, Flags: flags, Limits: fixture.Twenty})
	today, before := c.Nodes()[0], c.Nodes()[1]
	today.Start()
	for _, commit := range released.Commits(t) {
		before.Program = harness.Released(t, commit)
		before.Start()
		c.WaitReady()
		for i, n := range []*harness.Node{before, today, before, today} {
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "twenty", Key: commit, Cost: new(int64(3))})
			if want := int64(fixture.TwentyBurst - 3*(i+1)); err != nil || a.Degraded || a.Remaining != want {
				t.Errorf("%s answers %+v, %v, want %d left", n.ID, a, err, want)
			}
		}
		before.Leave()
	}
}

// Today's program reads the state that a released one has kept with --data. Today's program is the first of
// those, since older releases keep none.
func TestReleasedState(t *testing.T) {
	programs := map[string]string{"today": harness.Binary(t)}
	for _, commit := range released.Commits(t) {
		program := harness.Released(t, commit)
		help, err := exec.CommandContext(t.Context(), program, "serve", "--help").Output()
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(help), "--data ") {
			programs[commit] = program
		}
	}
	for release, program := range programs {
		c := harness.New(t, harness.Config{Nodes: 1, Flags: []string{"--data", t.TempDir()}, Limits: fixture.Twenty})
		n := c.Nodes()[0]
		n.Program = program
		n.Start()
		c.WaitReady()
		n.Command("limits", "set", "edited", "--rate", "0", "--burst", "7")
		n.Operate(http.MethodPut, "/v1/limits/twenty/overrides?key=vip", `{"burst":50}`)
		spend := func(limit, key string, cost, left int64) {
			t.Helper()
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: limit, Key: key, Cost: &cost})
			if err != nil || a.Remaining != left {
				t.Errorf("%s: a check of %d for %s of %s answers %+v, %v, want %d left", release, cost, key, limit, a, err, left)
			}
		}
		spend("twenty", "k", 3, 17)
		spend("twenty", "vip", 3, 47)
		spend("edited", "k", 3, 4)
		n.Leave()
		n.Program = ""
		n.Start()
		c.WaitReady()
		spend("twenty", "k", 0, 17)
		spend("twenty", "vip", 0, 47)
		spend("edited", "k", 0, 4)
	}
}
