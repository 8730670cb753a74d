package cluster

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestProtectionIsRecommendedOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limits              string
		flags               []string
		atStart, afterEdits int
	}{
		"billed in the file": {billedQuota, nil, 1, 1},
		"billed by an edit":  {"limits: [{name: api, quota: 5/month}]", nil, 0, 1},
		"protected":          {billedQuota, []string{"--protect-usage"}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n := harness.Start(t, harness.Config{Nodes: 1, Limits: c.limits, Flags: c.flags}).Nodes()[0]
			count := func() int { return strings.Count(n.Log(), "check=protect-usage") }
			atStart := count()
			for _, limit := range []string{"first", "second"} {
				n.Operate("PUT", "/v1/limits/"+limit, `{"quota":"5/month","keep_usage":"32d"}`)
			}
			if atStart != c.atStart || count() != c.afterEdits {
				t.Errorf("%d recommendations at the start and %d after the edits, want %d and %d", atStart, count(), c.atStart, c.afterEdits)
			}
		})
	}
}
