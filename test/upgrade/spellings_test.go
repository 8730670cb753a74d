//go:build long

package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Spellings that early releases do not parse reach their nodes in canonical form, from the CLI and from a newer node.
func TestSpellingsReachOlderNodes(t *testing.T) {
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 2})
			older, newer := c.Nodes()[0], c.Nodes()[1]
			older.Program = harness.Released(t, commit)
			older.Start()
			newer.Start()
			c.WaitReady()
			c.WaitSettled(true)
			cases := [][3]string{{"rate", "1.5k / Minute", "1500/m"}, {"rate", "5/1d10m", "5/24h10m0s"}, {"rate", "5/2 weeks", "5/336h"}}
			if slices.Contains(released.Since(t, firstWithQuotas), commit) {
				cases = append(cases, [3]string{"quota", "10,000/mo", "10000/month"}, [3]string{"quota", "1k/30 days", "1000/720h"})
			}
			for _, one := range cases {
				field, typed, want := one[0], one[1], `"`+one[0]+`":"`+one[2]+`"`
				file := fixture.LimitsFile(t, "limits:\n- name: applied\n  "+field+": "+typed+"\n")
				older.Command("limits", "set", "set", "--"+field, typed)
				older.Command("limits", "apply", file)
				newer.Operate("PUT", "/v1/limits/gossiped", `{"`+field+`":"`+typed+`"}`)
				wait.For(t, harness.Slow, "the older node to have three limits with "+want, func() bool {
					return strings.Count(older.Operate("GET", "/v1/limits", ""), want) == 3
				})
			}
		})
	}
}
