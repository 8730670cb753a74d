package daemon

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const threePerMonth = "limits: [{name: api, quota: 3/month}]\n"

func TestDefaultData(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config, limits := filepath.Join(dir, "config.yaml"), filepath.Join(dir, "limits.yaml")
	state, volume := filepath.Join(dir, "state"), filepath.Join(dir, "volume")
	file(t, limits, threePerMonth)
	run := func(settings, flag string, allowed int, more ...string) string {
		t.Helper()
		file(t, config, settings)
		n := runNode(t, append(more, "--config", config, "--limits", limits, flag, state)...)
		n.expectAllowed("api", "a", allowed)
		n.stop()
		return n.logged()
	}
	const unused = "in_use="
	onVolume := "data: " + volume + "\n"

	// The unit of earlier releases.
	if log := run(onVolume, "--data", 3); !strings.Contains(log, `config.yaml:1: data" overridden_by=--data`) {
		t.Errorf("the flag overrides the file silently:\n%s", log)
	}
	run("", "--default-data", 0)
	expectLogged(t, run(onVolume, "--default-data", 0), unused)
	run("data: "+filepath.Join(dir, "other")+"\n", "--default-data", 3, "--id=other") // the default directory is not its own
	succeed(t, os.Rename(state, volume))
	if log := run(onVolume, "--default-data", 0); strings.Contains(log, unused) || strings.Contains(log, "overridden_by") {
		t.Errorf("the node warns although the field is in effect:\n%s", log)
	}
	run(`data: ""`, "--default-data", 3)
	if _, err := os.Stat(state); err == nil {
		t.Error("the default directory was used in spite of the field")
	}
}

func TestOverridesAreLoggedWithoutValues(t *testing.T) {
	config := filepath.Join(t.TempDir(), "config.yaml")
	file(t, config, "redis-url: redis://:secret@127.0.0.1:1\nzone: a\n")
	p := testProcess(nil)
	p.Environ = []string{"REDIS_URL=redis://:secret@127.0.0.1:2", "TOKENRING_ZONE=a"}
	s, err := loadAtStart(serveFlags(t, "--config", config), p)
	succeed(t, err)
	var log strings.Builder
	s.warn(newLogger(&log, 0, false))
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "overridden_by=REDIS_URL") || strings.Contains(got, "secret") {
		t.Errorf("the log is\n%s", got)
	}
}

func TestRemediesUnderSystemd(t *testing.T) {
	t.Setenv(managerVariable, "@manager")
	s := Settings{DataDir: "/srv/tokenring"}
	if err := s.explainData(fmt.Errorf("open: %w", syscall.EROFS)); !strings.Contains(err.Error(), "ReadWritePaths=") {
		t.Errorf("a read-only directory: %v", err)
	}
	if err := s.explainData(syscall.ENOSPC); strings.Contains(err.Error(), "ReadWritePaths=") {
		t.Errorf("a full disk: %v", err)
	}
	if err := whyNotRead(fmt.Errorf("open: %w", fs.ErrPermission)); !strings.Contains(err.Error(), "chgrp tokenring") {
		t.Errorf("an unreadable file: %v", err)
	}
}

func TestRenamedNodeDoesNotWaitForItself(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	runNode(t, "--data", data).stop()
	_, err := datadir.Rename(data, datadir.Owner{ID: "new"})
	succeed(t, err)
	n := launch(t, "--data", data, "--id=new")
	n.awaitLog("msg=started")
	wait.For(t, harness.Slow, "readiness", func() bool {
		status, reason := n.get("http", "/readyz")
		if strings.Contains(reason, "before it stopped") {
			t.Fatal(reason)
		}
		return status == http.StatusOK
	})
}
