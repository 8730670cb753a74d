//go:build long

package envoy

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tokenring/tokenring/test/internal/fixture"
)

// Cases 18, 25, 26 and 28: nodes that run under the name of the reference server take its variables.
func TestVariables(t *testing.T) {
	dir := filepath.Dir(configFile(t, config))
	more := "domain: shop\ndescriptors: [{key: colour, rate_limit: {unit: day, requests_per_unit: 3}}]"
	fixture.WriteFile(t, filepath.Join(dir, "more.yaml"), more)
	for _, c := range []struct {
		variable, descriptor, want string
	}{
		{"SHADOW_MODE=true", "user=ban", `^{"overallCode":"OK","statuses":\[{"code":"OVER_LIMIT"`},
		{"LIMIT_RESPONSE_HEADERS_ENABLED=true", "user=u12",
			`"responseHeadersToAdd":\[{"key":"RateLimit-Limit","value":"5"},{"key":"RateLimit-Remaining","value":"4"},{"key":"RateLimit-Reset","value":"\d+"}\]`},
		{"LOG_LEVEL=info", "colour=red", `"limitRemaining":2`}, // the rules of both files count
		{"RESPONSE_DYNAMIC_METADATA=true", "user=u12", `"dynamicMetadata":{"descriptors":\[{"entries":\["user=u12"\]}\],"domain":"shop"}`},
	} {
		t.Run(c.variable, func(t *testing.T) {
			ask := startReplicas(t, dir, c.variable, "MERGE_DOMAIN_CONFIG=true")
			m, err := ask.call(requestOf(t, 0, c.descriptor))
			if err != nil {
				t.Fatal(err)
			}
			text, _ := protojson.Marshal(m)
			if got := strings.ReplaceAll(string(text), " ", ""); !regexp.MustCompile(c.want).MatchString(got) {
				t.Errorf("got %s, want %s", got, c.want)
			}
			for left := 4; left > 1; left-- {
				if got, want := ask.ask(0, "user=everywhere"), fmt.Sprintf("OK: OK %d/5 DAY per-user", left); got != want {
					t.Errorf("the replicas do not count together: got %s, want %s", got, want)
				}
			}
		})
	}
}
