package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/long"
)

func TestReloadOnSignal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config, limits := filepath.Join(dir, "config.yaml"), filepath.Join(dir, "limits.yaml")
	file(t, config, "zone: a\nmax-keys: 1000\n")
	file(t, limits, threePerMonth)
	n := runNode(t, "--config", config, "--limits", limits)

	// The watcher cannot notice this change, since the size and the time stay the same.
	before, err := os.Stat(limits)
	succeed(t, err)
	file(t, limits, strings.Replace(threePerMonth, "3", "6", 1))
	succeed(t, os.Chtimes(limits, before.ModTime(), before.ModTime()))
	file(t, config, "zone: b\nreplicas: 1\ndrain: 9s\n")
	n.reloads <- syscall.SIGHUP
	n.awaitLog("reload finished")
	n.expectAllowed("api", "a", 6)
	const changed = "id=host settings=zone,max-keys\n"
	n.awaitLog(changed)
	expectLogged(t, n.logged(), changed)
	n.awaitLog("overridden_by=--drain")

	file(t, config, "zoen: b\n")
	n.reloads <- syscall.SIGHUP
	n.awaitLog("zoen")
	expectLogged(t, n.logged(), "zoen")
	n.expectAllowed("api", "b", 6)
}

// Without a signal too, and also if only the values or the files that they name are wrong.
func TestSettingsThatWouldStopARestart(t *testing.T) {
	long.Only(t)
	t.Parallel()
	dir := t.TempDir()
	config, tokens := filepath.Join(dir, "config.yaml"), filepath.Join(dir, "tokens.yaml")
	const good, refused = "zone: a\n", "settings file"
	file(t, config, good)
	n := runNode(t, "--config", config, "--data", filepath.Join(dir, "data"))
	for _, bad := range []string{"zoen: a\n", "max-keys: many\n", "cluster: another\n"} {
		file(t, config, bad)
		golden.Text(t, "", n.awaitAdvice(refused, true))
		file(t, config, good)
		n.awaitAdvice(refused, false)
	}
	file(t, config, "tokens: "+tokens+"\n")
	n.awaitAdvice(refused, true)
	file(t, tokens, "tokens: []\n")
	n.awaitAdvice(refused, false)
	n.awaitLog("settings=zone,tokens")
}

func TestRefusalEndsWhenTheFileReturns(t *testing.T) {
	t.Parallel()
	limits := filepath.Join(t.TempDir(), "limits.yaml")
	file(t, limits, threePerMonth)
	n := runNode(t, "--limits", limits)
	succeed(t, os.Remove(limits))
	n.awaitAdvice(refusedFile, true)
	file(t, limits, threePerMonth)
	n.awaitAdvice(refusedFile, false)
}

func TestCheck(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	limits, data := filepath.Join(dir, "limits.yaml"), filepath.Join(dir, "my data")
	args := []string{"--limits", limits, "--default-data", data}
	check := func(want string, more ...string) {
		t.Helper()
		got := message(Check(serveFlags(t, append(more, args...)...), testProcess(nil)))
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q: the error is %q, want %q", more, got, want)
		}
	}
	file(t, limits, threePerMonth)
	check("")
	n := runNode(t, args...)
	check("")
	remedy := "tokenring rename --cluster=shop --id=host '" + data + "'"
	check(remedy, "--cluster=shop")
	file(t, limits, withTypo)
	check(typoError)
	n.stop()
	launch(t, append(args, "--cluster=shop")...).expectFailure(remedy)
}
