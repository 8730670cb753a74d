package openapi

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A single node has no replica in another zone, and is below any minimum.
func TestZoneAndMinimum(t *testing.T) {
	t.Parallel()
	for minNodes, want := range map[int]map[string][]string{
		0: {
			"/v1/members":  {`"zone":"eu-1"`},
			"/v1/ring":     {`"zones":{"`, `":"eu-1"}`, `"without_zone_copy":true`},
			"/v1/overview": {`"zone":"eu-1"`, `"without_zone_copy":4093`},
		},
		2: {
			"/v1/ring":     {`"below_min_nodes":true`},
			"/v1/overview": {`"below_min_nodes":true`, `"level":"error","text":"Below --min-nodes 2:`},
		},
	} {
		c := withLimits()
		c.Zone, c.MinNodes = "eu-1", minNodes
		s := start(t, c)
		for path, parts := range want {
			for _, part := range parts {
				wait.For(t, harness.Slow, part+" in "+path, func() bool { return strings.Contains(string(s.admin.valid(200, "GET "+path, "")), part) })
			}
			if minNodes == 0 && strings.Contains(string(s.admin.valid(200, "GET "+path, "")), "below_min_nodes") {
				t.Errorf("%s reports a minimum that is not set", path)
			}
		}
	}
}
