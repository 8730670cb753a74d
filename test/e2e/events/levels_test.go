//go:build linux

package events

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// No period of these quotas ends during a test.
const quotasFile = `limits:
- name: big
  quota: 1000/876000h
  plans: {starter: {quota: 2000/876000h}, pro: {quota: 100000/876000h}, staff: {unlimited: true}}
- {name: small, quota: 10/876000h, notify_at: [100]}
- {name: hidden, quota: 100/876000h, secret: true, keep_usage: 1d, notify_at: [80]}
`

func use(t *testing.T, n *harness.Node, key, plan string, cost int64) {
	t.Helper()
	send(t, []*harness.Node{n}, 1, harness.Check{Limit: "big", Key: key, Plan: plan, Cost: &cost})
}

// editEverywhere runs a command that changes the limit big, and waits until all nodes have the change.
func editEverywhere(t *testing.T, nodes []*harness.Node, line string) {
	t.Helper()
	nodes[0].Command(strings.Fields(line)...)
	want := nodes[0].Operate("GET", "/v1/limits/big", "")
	for _, n := range nodes[1:] {
		wait.For(t, harness.Slow, "the edit to arrive", func() bool { return n.Operate("GET", "/v1/limits/big", "") == want })
	}
}

func TestThresholdsFollowTheLevel(t *testing.T) {
	inBothBackends(t, func(t *testing.T, flags []string) {
		nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: quotasFile, Flags: flags}).Nodes()
		use(t, nodes[0], "already", "", 850)
		editEverywhere(t, nodes, "limits set big --notify-at 80,100")
		send(t, nodes, 9, harness.Check{Limit: "big", Key: "already"})

		use(t, nodes[0], "downgraded", "pro", 1700)
		send(t, nodes, 9, harness.Check{Limit: "big", Key: "downgraded", Plan: "starter"})

		for range 2 {
			send(t, nodes, 9, harness.Check{Limit: "big", Key: "uneven", Cost: new(int64(350))})
			send(t, nodes, 9, harness.Check{Limit: "big", Key: "uneven"})
		}
		use(t, nodes[0], "planless-refund", "pro", 5000)
		use(t, nodes[0], "planless-refund", "", -1)
		use(t, nodes[0], "too-large", "", 1001)

		for i, cost := range []int64{850, -100, 100} {
			use(t, nodes[i], "refunded", "", cost)
		}
		use(t, nodes[0], "reset", "", 850)
		nodes[1].Command("key", "reset", "big", "reset")
		use(t, nodes[2], "reset", "", 850)

		// Only one of the racing checks stays counted, which leaves the key at 79.9 %.
		for i := range 20 {
			race := harness.Check{Limits: []string{"big", "small"}, Key: fmt.Sprint("race-", i), Costs: []int64{798, 9}}
			send(t, nodes, 1, race)
			race.Costs = nil
			send(t, nodes, 9, race)
		}
		expectTally(t, read(t, nodes[1], "type=threshold&limit=big").Events,
			"threshold big already 80% of 1000: 1", "threshold big downgraded starter 80% of 2000: 1", "threshold big uneven 80% of 1000: 1",
			"threshold big uneven 100% of 1000: 1", "threshold big refunded 80% of 1000: 2", "threshold big reset 80% of 1000: 2")
	})
}

func TestAStallOfRedisLosesNoThreshold(t *testing.T) {
	server := redistest.Start(t)
	flags := []string{"--backend", "redis", "--redis-url", server.URL(), "--forward-timeout", "1s"}
	nodes := harness.Start(t, harness.Config{Nodes: 1, Limits: quotasFile, Flags: flags}).Nodes()
	send(t, nodes, 1, harness.Check{Limit: "hidden", Key: "k", Cost: new(int64(79))})
	server.Pause()
	send(t, nodes, 2, harness.Check{Limit: "hidden", Key: "k"})
	server.Resume()
	wait.For(t, harness.Slow, "the event", func() bool { return len(read(t, nodes[0], "type=threshold").Events) > 0 })
	send(t, nodes, 2, harness.Check{Limit: "hidden", Key: "k"})
	expectTally(t, read(t, nodes[0], "type=threshold").Events, "threshold hidden "+bucket.Digest("k")+" 80% of 100: 1")
}

func TestUsageAboveTheQuotaThatAppliesNow(t *testing.T) {
	inBothBackends(t, func(t *testing.T, flags []string) {
		nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: quotasFile, Flags: flags}).Nodes()
		n := nodes[0]
		expectOutput(t, n, "usage big --above 80%", 0, "No key has used 80% of its quota of big.")
		for _, key := range []string{"trial", "denied-trial", "paying-trial"} {
			n.Command("limits", "set", "big", "--key", key, "--plan", "pro")
		}
		for key, plan := range map[string]string{
			"at": "", "granted": "", "upgraded": "", "blocked": "", "trial": "", "pro": "pro", "staff": "staff", "lowered": "pro", "unknown": "gold",
		} {
			use(t, n, key, plan, 800)
		}
		use(t, n, "below", "", 799)
		use(t, n, "denied-trial", "", 5000)
		use(t, n, "paying-trial", "starter", 1900)
		use(t, n, "cancelled", "pro", 5000)
		use(t, n, "cancelled", "", 1)
		for _, line := range []string{
			"key grant big granted 1", "limits set big --key upgraded --plan pro", "limits set big --key blocked --burst 0",
			"limits set big --key lowered --quota 900/876000h", "limits rm big --key trial", "limits rm big --key paying-trial",
			"limits rm big --key denied-trial",
		} {
			n.Command(strings.Fields(line)...)
		}
		use(t, n, "denied-trial", "", 1)

		type row struct {
			Key, Plan            string
			Used, Quota, Overage int
		}
		want := []row{
			{"at", "", 800, 1000, 0}, {"cancelled", "", 5000, 1000, 0}, {"denied-trial", "", 5000, 1000, 0}, {"lowered", "", 800, 900, 0},
			{"paying-trial", "starter", 1900, 2000, 0}, {"trial", "", 800, 1000, 0}, {"unknown", "", 800, 1000, 0},
		}
		if got := decode[struct{ Usage []row }](t, n.Command("usage", "big", "--above", "80", "-o", "json")).Usage; !slices.Equal(got, want) {
			t.Errorf("the rows are\n%v\nexpected\n%v", got, want)
		}
		for _, key := range []string{"denied-trial", "cancelled"} {
			if state := decode[struct{ Burst int }](t, n.Operate("GET", "/v1/keys/big?key="+key, "")); state.Burst != 1000 {
				t.Errorf("%s is shown with a quota of %d", key, state.Burst)
			}
		}
		expectOutput(t, n, "usage big --above 500", 0, "QUOTA", "cancelled")
		expectError(t, n, "usage envoy:shop.user --above 80")
		expectError(t, n, "usage big --above 501")
		send(t, nodes, 1, harness.Check{Limit: "hidden", Key: "sk-1", Cost: new(int64(80))})
		expectOutput(t, n, "usage hidden --above 80 -o csv", 0, bucket.Digest("sk-1")+",80,")
	})
}
