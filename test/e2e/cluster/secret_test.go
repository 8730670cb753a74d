package cluster

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
)

const secretLimits = `limits:
  - {name: api, quota: 2/876000h, identify: "header:Authorization", secret: true, overrides: [{key: Bearer made-up, quota: 3/876000h}]}
  - {name: jobs, concurrent: 1, hold: 1h, identify: "header:Authorization", secret: true}
`

// A credential has one bucket in every spelling and at every node, and nothing that a node shows or stores has it.
func TestSecretKeys(t *testing.T) {
	const credential = "Bearer made-up"
	digest, redis := bucket.Digest(credential), redistest.Start(t)
	for backend, flags := range map[string][]string{"cluster": nil, "redis": {"--backend", "redis", "--redis-url", redis.URL()}} {
		t.Run(backend, func(t *testing.T) {
			nodes := harness.Start(t, harness.Config{Nodes: 2, Data: true, Limits: secretLimits, Flags: flags}).Nodes()
			n, lease := nodes[0], ""
			seen := map[string]string{"limits set": n.Command("limits", "set", "jobs", "--key", credential, "--concurrent", "5")}
			allowed := func(values ...string) (count int) {
				for i, value := range slices.Repeat(values, 4) {
					reply, err := harness.Do(fixture.InTime(t), "GET", "http://"+nodes[i%2].HTTP+"/v1/authorize/api,jobs", nil, http.Header{"Authorization": {value}})
					if err != nil {
						t.Fatal(err)
					}
					if reply.Status == http.StatusOK {
						count, lease = count+1, reply.Header.Get("X-RateLimit-Lease")
					}
				}
				return count
			}
			long := strings.Repeat("made-up", 300)
			got := []int{allowed(digest), allowed(""), allowed("Bearer "+long, "bearer  "+long), allowed(credential, "bearer made-up", "BEARER   made-up")}
			if !slices.Equal(got, []int{1, 1, 1, 3}) {
				t.Errorf("the digest, no header, a long token and the credential got %v, want 1, 1, 1 and 3", got)
			}
			if got := n.Metric(`tokenring_identify_missing_total{limit="api"}`); got != 2 || strings.Count(n.Log(), "header=Authorization") != 1 {
				t.Errorf("%v requests without the header, want 2 and one log line", got)
			}
			if held, err := n.Release(fixture.InTime(t), lease); !held || err != nil {
				t.Errorf("release: %t, %v", held, err)
			}
			for _, key := range []string{credential, digest} {
				if shown := n.Command("key", "show", "jobs", key, "-o", "json"); !strings.Contains(shown, `"remaining":3`) {
					t.Errorf("key show %s: %s, want 3 remaining", key, shown)
				}
			}
			decoded, _ := base64.RawURLEncoding.DecodeString(lease)
			seen["lease"], seen["top"] = string(decoded), n.Command("top", "api", "-o", "json")
			seen["key show"], seen["limits get"] = n.Command("key", "show", "api", credential), n.Command("limits", "get", "-o", "yaml")
			seen["limits rm"], seen["page"] = n.Command("limits", "rm", "jobs", "--key", credential), n.Operate("GET", "/v1/overview", "")
			if backend == "redis" {
				seen["Redis"] = fmt.Sprint(redis.Client().Keys(t.Context(), "*").Val())
			}
			for _, n := range nodes {
				n.Leave()
				seen["files and logs"] += n.Log() + filesIn(t, n.Data)
			}
			for place, text := range seen {
				if strings.Contains(text, "made-up") || !strings.Contains(text, digest) {
					t.Errorf("%s: want only the digest in %.2000q", place, text)
				}
			}
		})
	}
}

func filesIn(t *testing.T, dir string) (all string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*")) // the pattern is valid
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		all += string(text)
	}
	return all
}
