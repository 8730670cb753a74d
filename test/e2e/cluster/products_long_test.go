//go:build long

package cluster

import (
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// productFile has periods of 100 years, so that none ends during a test.
const productFile = "limits: [{name: api, quota: 100000/876000h, keep_usage: 1h, identify: 'header:X-Customer', plans: {pro: {quota: 900000/876000h}}}]\n"

func startProduct(t *testing.T, nodes int, flags ...string) (*harness.Cluster, fixture.OwnFile) {
	file := fixture.NewOwnFile(t, productFile)
	return harness.Start(t, harness.Config{Nodes: nodes, Data: true, Flags: append(flags, "--protect-usage", file.Flag())}), file
}

// operate runs a command, and returns its exit status and its output in one line.
func operate(t *testing.T, n *harness.Node, args ...string) (int, string) {
	cmd := exec.Command(harness.Binary(t), append(args, "--admin", n.Admin)...)
	out, _ := cmd.CombinedOutput()
	return cmd.ProcessState.ExitCode(), strings.Join(strings.Fields(string(out)), " ")
}

func expectOutput(t *testing.T, n *harness.Node, code int, part string, args ...string) {
	t.Helper()
	if got, out := operate(t, n, args...); got != code || !strings.Contains(out, part) {
		t.Errorf("%v exits with %d, expected %d and %q: %s", args, got, code, part, out)
	}
}

func TestDiscardedUsageStaysErased(t *testing.T) {
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c, file := startProduct(t, 2, flags...)
		n, absent := c.Nodes()[0], c.Nodes()[1]
		otherPeriod := strings.ReplaceAll(productFile, "876000h", "870000h")
		for _, discard := range []func(){
			func() {
				file.Write(t, otherPeriod)
				n.Command("limits", "apply", string(file), "--discard-usage")
			},
			func() {
				n.Command("limits", "rm", "api", "--discard-usage")
				n.Command("limits", "apply", string(file))
			},
		} {
			fixture.ChargeKeys(t, n, 50, 7)
			absent.Leave()
			discard()
			used := fixture.ChargeKeys(t, n, 20, 1)
			absent.Restart()
			c.WaitReady()
			fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
		}
	})
}

func TestClosedQuota(t *testing.T) {
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c, _ := startProduct(t, 1, flags...)
		n := c.Nodes()[0]
		used := fixture.ChargeKeys(t, n, 20, 1)
		expectOutput(t, n, 0, "give each plan a quota of 0", "limits", "set", "api", "--quota", "0/876000h")
		n.Command("limits", "set", "api", "--plan", "pro", "--quota", "0/876000h")
		n.Leave()
		n.Restart()
		c.WaitReady()
		for key := range used {
			for _, plan := range []string{"", "pro"} {
				if a, err := n.Check(t.Context(), harness.Check{Limit: "api", Key: key, Plan: plan}); err != nil || a.Allowed || a.Degraded {
					t.Errorf("a check of the closed quota: %+v, %v", a, err)
				}
			}
			if _, err := n.Check(t.Context(), harness.Check{Limit: "api", Key: key, Cost: new(int64(5)), Charge: true}); err != nil {
				t.Fatal(err)
			}
			used[key] += 5
		}
		fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)

		for _, program := range []string{harness.Released(t, "3f8ebd6e"), harness.Binary(t)} {
			n.Leave()
			n.Program = program
			n.Restart()
			c.WaitReady()
			fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
		}
		n.Command("limits", "set", "api", "--quota", "100000/876000h")
		chargeMore(t, n, used)
		fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
	})
}

func TestOlderNodeDelaysProductChanges(t *testing.T) {
	c, _ := startProduct(t, 1)
	n, old := c.Nodes()[0], c.Add()
	old.Program = harness.Released(t, "3f8ebd6e")
	old.Start()
	c.WaitReady()
	c.WaitSettled(true)
	used := fixture.ChargeKeys(t, n, 20, 1)
	expectOutput(t, n, 1, "upgrade "+old.ID, "limits", "rm", "api", "--discard-usage")
	expectOutput(t, n, 1, "upgrade "+old.ID, "limits", "set", "api", "--quota", "0/876000h")
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
	expectOutput(t, old, 1, "too old for --before-stop", "doctor", "--before-stop")
	awaitMayStop(t, n)
}

func TestChangeOfIdentifyIsAGap(t *testing.T) {
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c, _ := startProduct(t, 1, flags...)
		n := c.Nodes()[0]
		identify := func(source string) { n.Command("limits", "set", "api", "--identify", source) }
		fixture.ChargeKeys(t, n, 5, 1)
		identify("ip")
		expectOutput(t, n, 2, "now has identify ip", "doctor")
		identify("header:X-Customer")
		expectOutput(t, n, 0, "", "usage", "api")

		identify("ip")
		fixture.ChargeKeys(t, n, 5, 1)
		identify("header:X-Customer")
		n.Leave()
		n.Restart()
		c.WaitReady()
		expectOutput(t, n, 2, "not_kept", "usage", "api")
		for _, g := range openGapsOf(t, n) {
			n.Command("gaps", "accept", g.ID, "--reason", "a typo")
		}
		expectOutput(t, n, 0, "a typo", "usage", "api", "-o", "json")
	})
}

func TestPruneKeepsAssignedPlans(t *testing.T) {
	c, file := startProduct(t, 1)
	n := c.Nodes()[0]
	withCustomer := fixture.NewOwnFile(t, strings.Replace(productFile, "plans:", "overrides: [{key: from-file, plan: pro}], plans:", 1))
	n.Command("limits", "apply", string(withCustomer))
	n.Command("limits", "set", "api", "--key", "by-command", "--plan", "pro")
	n.Command("limits", "set", "api", "--key", "amount", "--quota", "5/876000h")
	expectOutput(t, n, 0, "(keys: 1): to remove one, run tokenring limits rm api --key KEY", "limits", "apply", "--prune", string(file))
	for key, quota := range map[string]int64{"by-command": 900000, "from-file": 100000, "amount": 100000} {
		if got := fixture.Peek(t, n, "api", key).Burst; got != quota {
			t.Errorf("%s has a quota of %d, expected %d", key, got, quota)
		}
	}
}

func TestDoctorNamesSilentDifferences(t *testing.T) {
	c, _ := startProduct(t, 1)
	n := c.Nodes()[0]
	get := func(path string) {
		if _, err := harness.Do(t.Context(), http.MethodGet, "http://"+n.HTTP+path, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	get("/v1/authorize/api")
	get("/v1/check?limit=api&key=acme")
	if _, out := operate(t, n, "doctor"); strings.Contains(out, "identify") || strings.Contains(out, "differs") {
		t.Errorf("doctor says: %s", out)
	}
	get("/v1/check?limit=api&key=192.0.2.1")
	expectOutput(t, n, 0, "identify is counted by address", "doctor")

	n.Command("limits", "set", "api", "--shadow")
	const difference = `"api" differs from the limits file in shadow (true, not unset): a command on node-1`
	expectOutput(t, n, 0, difference, "doctor")
	expectOutput(t, n, 0, difference, "limits", "get", "api")

	get("/v1/check?limit=later")
	expectOutput(t, n, 2, "undefined limit", "doctor")
	n.Command("limits", "set", "later", "--rate", "1/s")
	expectOutput(t, n, 0, `"later" is not in the limits file`, "doctor")
}

func TestRefusalEndsWithTheUsage(t *testing.T) {
	file := fixture.NewOwnFile(t, "limits: [{name: api, quota: 100000/5s, keep_usage: 1h}]\n")
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--protect-usage", file.Flag()}}).Nodes()[0]
	fixture.ChargeKeys(t, n, 1, 1)
	file.Write(t, "limits: [{name: api, quota: 100000/5s, keep_usage: 5s}]\n") // still as long as the next period
	n.WaitLogged("limits file read again")
	if n.CountLogged("limits file refused") > 0 {
		t.Error("a harmless keep_usage was refused")
	}
	fixture.ChargeKeys(t, n, 1, 1)
	file.Write(t, "limits: [{name: next, rate: 1/s}]\n")
	wait.For(t, harness.Slow, "the refusal", func() bool {
		fixture.ChargeKeys(t, n, 1, 1)
		return n.CountLogged("limits file refused") > 0
	})
	awaitRefusal(t, n, 0)
	n.Command("limits", "get", "next")
}

func awaitMayStop(t *testing.T, n *harness.Node) {
	t.Helper()
	wait.For(t, harness.Slow, "doctor to allow a stop", func() bool {
		code, _ := operate(t, n, "doctor", "--before-stop")
		return code == 0
	})
}

func TestDoctorBeforeStop(t *testing.T) {
	c, _ := startProduct(t, 3, "--min-nodes", "2")
	c.WaitSettled(true)
	n, other := c.Nodes()[0], c.Nodes()[1]
	fixture.ChargeKeys(t, n, 20, 1)
	awaitMayStop(t, n)
	other.Leave()
	wait.For(t, harness.Slow, "two members", func() bool { return len(n.Members()) == 2 })
	expectOutput(t, n, 2, "--min-nodes requires", "doctor", "--before-stop")
	other.Restart()
	c.WaitSettled(true)
	awaitMayStop(t, n)
	other.Stop()
	defer other.Kill()
	expectOutput(t, n, 2, "Do not stop", "doctor", "--before-stop")
}
