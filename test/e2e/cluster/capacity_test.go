package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	capacityLimits = `limits:
  - {name: login, rate: 5/100h}
  - {name: plan, quota: 5/876000h}
  - {name: jobs, concurrent: 1, hold: 1h}
  - {name: flood-login, rate: 50/100h}
  - {name: flood-plan, quota: 10000/876000h}
  - {name: flood-jobs, concurrent: 10, hold: 1h}`
	capacityRules = `domain: shop
descriptors:
  - {key: user, rate_limit: {unit: year, requests_per_unit: 5}}
  - {key: flood-user, rate_limit: {unit: year, requests_per_unit: 5}}`
)

func useEnvoy(t *testing.T, n *harness.Node, rule, prefix string, keys int, cost int64) (allowed int) {
	t.Helper()
	for batch := range slices.Chunk(harness.Keys("", prefix, 0, keys, cost), 500) {
		var all []string
		for _, c := range batch {
			all = append(all, fmt.Sprintf(`{"entries":[{"key":%q,"value":%q}],"hitsAddend":%d}`, rule, c.Key, cost))
		}
		reply, err := harness.Do(fixture.InTime(t), "POST", "http://"+n.HTTP+"/json", []byte(`{"domain":"shop","descriptors":[`+strings.Join(all, ",")+`]}`), nil)
		var got struct{ Statuses []struct{ Code string } }
		if err != nil || json.Unmarshal(reply.Body, &got) != nil || len(got.Statuses) != len(batch) {
			t.Fatalf("%s: %.200s, %v", rule, reply.Body, err)
		}
		for _, s := range got.Statuses {
			if s.Code == "OK" {
				allowed++
			}
		}
	}
	return allowed
}

func waitForAdvice(t *testing.T, n *harness.Node, text string) {
	t.Helper()
	wait.For(t, harness.Slow, fmt.Sprintf("%q on the admin page", text), func() bool {
		var overview struct{ Advice json.RawMessage }
		return json.Unmarshal([]byte(n.Operate(http.MethodGet, "/v1/overview", "")), &overview) == nil && strings.Contains(string(overview.Advice), text)
	})
}

func TestEnvoyRulesWithTheSameNumbers(t *testing.T) {
	const victims = 400
	n := alone(t, "--max-keys", "500", "--envoy-config", fixture.LimitsFile(t, capacityRules))
	useEnvoy(t, n, "user", "v", victims, 3)
	useEnvoy(t, n, "flood-user", "f", 5000, 5)
	if reset := useEnvoy(t, n, "user", "v", victims, 3); reset > 0 {
		t.Errorf("a flood of another rule has reset %d of %d buckets", reset, victims)
	}
}

func TestWarningsOfLostUsage(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: capacityLimits,
		Flags: []string{"--max-keys", "100", "--envoy-config", fixture.LimitsFile(t, capacityRules)}})
	first, last := c.Nodes()[0], c.Nodes()[1]
	last.Command("limits", "set", "daily", "--quota", "10/day")
	last.Command("limits", "set", "hourly", "--quota", "10/hour")
	for _, limits := range []string{"flood-plan,plan", "daily", `\S*envoy:shop.user`} {
		last.WaitLogged(`level=WARN .*--data.* limits=` + limits)
	}
	fixture.Use(t, last, "flood-plan", "f", 1000, 1)
	last.WaitLogged(`level=WARN .*--max-keys.* limit=flood-plan buckets=`)
	waitForAdvice(t, last, "limits: flood-plan")
	first.Leave()
	last.Leave()
	const lastNode = `level=WARN .*--data.* buckets=`
	if first.CountLogged(lastNode) > 0 || last.CountLogged(lastNode) == 0 || last.CountLogged("WARN.*hourly") > 0 {
		t.Error("want a warning of the last node alone, and none of an hourly quota")
	}
}
