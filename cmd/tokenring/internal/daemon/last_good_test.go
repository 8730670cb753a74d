package daemon

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

const (
	goodLimits = `limits:
- {name: api, quota: 3/month, overrides: [{key: vip, quota: 5/month}]}
- {name: keys, quota: 1/month, secret: true, overrides: [{key: sk-1, quota: 2/month}]}
`
	withTypo     = "limits: [{name: api, rate: 100}]\n"
	typoError    = "period is missing"
	startsOnLast = ` from="` // the field that names the source of the last good limits
	refusedFile  = "limits file"
)

// awaitAdvice waits until the admin page gives advice on a kind of file, or no longer gives it. It returns the advice.
func (n *runningNode) awaitAdvice(kind string, want bool) (text string) {
	n.t.Helper()
	wait.For(n.t, harness.Slow, "a change of the advice on the "+kind, func() bool {
		_, body := n.get("admin", "/v1/overview")
		var overview admin.Overview
		err := json.Unmarshal([]byte(body), &overview)
		text = ""
		for _, advice := range overview.Advice {
			if advice.Check == "files" && strings.Contains(advice.Text, kind) {
				text = advice.Text
			}
		}
		return err == nil && (text != "") == want
	})
	return text
}

// expectLastGood checks a node that has started in spite of its limits file, and then mends that.
func (n *runningNode) expectLastGood(path, source string) {
	n.t.Helper()
	expectLogged(n.t, n.logged(), startsOnLast+source+`"`)
	n.expectAllowed("api", "new", 3)
	n.expectAllowed("api", "vip", 5)
	n.expectAllowed("keys", "sk-1", 2)
	n.awaitAdvice(refusedFile, true)
	if _, metrics := n.get("admin", "/metrics"); strings.Contains(metrics, `tokenring_limits_reloads_total{result="error"} 0`) {
		n.t.Error("the refusal is not counted")
	}
	file(n.t, path, goodLimits+"- {name: added, quota: 4/month}\n")
	n.awaitLog("limits file read again")
	n.expectAllowed("added", "a", 4)
	n.expectAllowed("api", "vip", 0)
	n.awaitAdvice(refusedFile, false)
}

func TestLastGoodLimitsFromDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "limits.yaml")
	args := []string{"--limits", path, "--data", filepath.Join(dir, "data")}
	file(t, path, goodLimits)
	n := runNode(t, args...)
	n.expectAllowed("api", "used", 3)
	n.stop()

	file(t, path, withTypo)
	n = runNode(t, args...)
	n.awaitLog(typoError)
	n.stop()
	succeed(t, os.Remove(path)) // a second start finds the same limits
	n = runNode(t, args...)
	n.expectAllowed("api", "used", 0)
	n.expectLastGood(path, "the data directory")
}

func TestLastGoodLimitsFromTheCluster(t *testing.T) {
	alloc.SkipUnderRace(t) // it makes parsing 2 MB ten times slower; TestLastGoodLimitsAreNotStale transfers a file under it
	long.Only(t)
	t.Parallel()
	dir := t.TempDir()
	good, bad := filepath.Join(dir, "good.yaml"), filepath.Join(dir, "bad.yaml")
	const overrides = 10_000
	key := func(i int) string { return fmt.Sprintf("k%0200d", i) }
	var large strings.Builder // for several records
	for i := range overrides {
		fmt.Fprintf(&large, "  - {key: %s, quota: 2/month}\n", key(i))
	}
	many := "- name: many\n  quota: 1/month\n  overrides:\n" + large.String()
	file(t, good, goodLimits+many)
	file(t, bad, withTypo)
	secure := secureFlags(t, dir)
	seed := runNode(t, append(secure, "--id=seed", "--limits", good)...)
	n := runNode(t, append(secure, "--limits", bad, "--join", seed.addr("gossip"))...)
	for i := 0; i < overrides; i += overrides / 8 {
		n.expectAllowed("many", key(i), 2)
	}
	n.expectLastGood(bad, "node seed")
}

// The file has changed while a node was down. Its saved one must neither be used beside the new one, nor spread.
func TestLastGoodLimitsAreNotStale(t *testing.T) {
	long.Only(t)
	t.Parallel()
	dir := t.TempDir()
	old, good, bad := filepath.Join(dir, "old.yaml"), filepath.Join(dir, "good.yaml"), filepath.Join(dir, "bad.yaml")
	file(t, old, "limits: [{name: api, quota: 1/month}]\n")
	file(t, good, goodLimits)
	file(t, bad, withTypo)
	saving := func(id, limits string) []string {
		args := []string{"--id", id, "--data", filepath.Join(dir, id)}
		runNode(t, append(args, "--limits", limits)...).stop()
		return append(args, "--limits", bad)
	}
	stale, alsoStale, recent := saving("stale", old), saving("also-stale", old), saving("recent", good)
	expectSource := func(source string, args ...string) {
		t.Helper()
		n := launch(t, args...)
		n.awaitLog(startsOnLast)
		if !strings.Contains(n.logged(), `from="`+source+`"`) {
			t.Errorf("want the limits of %s:\n%s", source, n.logged())
		}
	}
	onFile, onSaved := runNode(t, "--id=seed", "--limits", good), runNode(t, stale...)
	expectSource("the data directory", append(recent, "--join", onSaved.addr("gossip"))...)
	expectSource("node seed", append(alsoStale, "--join", onFile.addr("gossip"))...)
	expectSource("node seed", "--limits", bad, "--join", onSaved.addr("gossip")+","+onFile.addr("gossip"))
}

// Nodes without good limits fail with the error of the file, and the cluster notices nothing of them.
func TestNoLastGoodLimits(t *testing.T) {
	long.Only(t)
	t.Parallel()
	dir := t.TempDir()
	good, bad := filepath.Join(dir, "good.yaml"), filepath.Join(dir, "bad.yaml")
	file(t, good, goodLimits)
	file(t, bad, withTypo)
	neverHadAFile, needsRedis := filepath.Join(dir, "plain"), filepath.Join(dir, "redis")
	runNode(t, "--data", neverHadAFile).stop()
	fallsBack := filepath.Join(dir, "redis.yaml")
	file(t, fallsBack, "limits: [{name: api, rate: 1/s, on_failure: redis}]\n")
	runNode(t, "--data", needsRedis, "--limits", fallsBack, "--redis-url", "redis://"+unusedAddr(t)).stop()
	withDefaults := runNode(t, "--id=seed")
	stranger := runNode(t, "--id=seed", "--cluster=other", "--limits", good)

	all := map[*runningNode]string{}
	for _, c := range []struct{ flag, value, reason string }{
		{"--data", filepath.Join(dir, "new"), ""},
		{"--data", neverHadAFile, "no limits of a file"},
		{"--data", needsRedis, "needs --redis-url"},
		{"--join", unusedAddr(t), "no seed has listed a member"},
		{"--join", withDefaults.addr("gossip"), "node seed: no limits of a file"},
		{"--join", stranger.addr("gossip"), "its --cluster is"},
	} {
		all[launch(t, "--limits", bad, c.flag, c.value)] = c.reason
	}
	for n, reason := range all {
		n.expectFailure(typoError)
		if log := n.logged(); strings.Contains(log, "msg=started") || !strings.Contains(log, reason) {
			t.Errorf("want no start, and the reason %q:\n%s", reason, log)
		}
	}
	for _, seed := range []*runningNode{withDefaults, stranger} {
		if log := seed.logged(); strings.Contains(log, "host") || strings.Contains(log, "refused") {
			t.Errorf("a seed has noticed the node:\n%s", seed.logged())
		}
	}
}

func TestLastGoodRulesButNoLastGoodTokens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	rules, tokens := filepath.Join(dir, "rules.yaml"), filepath.Join(dir, "tokens.yaml")
	args := []string{"--envoy-config", rules, "--data", filepath.Join(dir, "data")}
	const refused = "Envoy rules"
	file(t, rules, domainFile("shop", "many"))
	launch(t, args...).expectFailure("rules.yaml")
	file(t, rules, domainFile("shop", "7"))
	runNode(t, args...).stop()

	file(t, rules, domainFile("shop", "many"))
	n := runNode(t, args...)
	if _, loaded := n.get("admin", "/rlconfig"); !strings.Contains(loaded, "requests_per_unit=7") {
		t.Errorf("the rules are %q", loaded)
	}
	n.awaitAdvice(refused, true)
	file(t, rules, domainFile("shop", "8"))
	n.awaitAdvice(refused, false)
	n.stop()

	file(t, tokens, "anonymous: false\ntokens: [{name: app, token: "+strings.Repeat("a", 32)+", may: [check]}]\n")
	runNode(t, append(args, "--tokens", tokens)...).stop()
	file(t, tokens, "anonymous: false\ntokens: [")
	launch(t, append(args, "--tokens", tokens)...).expectFailure("tokens.yaml")
}

func TestSavedRulesWithAMissingRecordAreRefused(t *testing.T) {
	dir, err := datadir.Open(datadir.Config{Path: t.TempDir(), Cluster: "shop", ID: "a", Logger: slog.New(slog.DiscardHandler)})
	succeed(t, err)
	defer dir.Close()
	files := ruleFiles{[]string{"a.yaml", "b.yaml"}, [][]byte{[]byte(domainFile("a", "1")), []byte(domainFile("b", "2"))}}
	succeed(t, files.save(dir))
	if !new(Settings).restoreRules(dir) {
		t.Fatal("the whole rules are refused")
	}
	saved, err := dir.Log(rulesLog)
	succeed(t, err)
	records, err := saved.Read()
	succeed(t, err)
	for i := range records {
		succeed(t, saved.Replace(slices.Delete(slices.Clone(records), i, i+1)))
		if new(Settings).restoreRules(dir) {
			t.Errorf("the rules are used without record %d", i)
		}
	}
}

// secureFlags returns the flags for gossip keys and mTLS between nodes.
func secureFlags(t *testing.T, dir string) []string {
	keys := filepath.Join(dir, "gossip.keys")
	file(t, keys, strings.Repeat("A", 43)+"=\n")
	cert, key, ca := certs.New(t).Issue(t, dir, "node")
	return []string{"--gossip-keys", keys, "--peer-cert", cert, "--peer-key", key, "--peer-ca", ca}
}
