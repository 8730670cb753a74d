//go:build long

package dist

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// guardedUpgrade runs the package's script beside a running node. A stand-in for systemctl records a restart, and fails it on request.
func (r root) guardedUpgrade(t *testing.T, s *service) {
	t.Helper()
	const systemctl, restarted, broken = "/usr/sbin/systemctl", "/run/restarted", "/run/broken"
	standIn := fmt.Sprintf(`#!/bin/sh
case "$*" in
*MainPID*) echo %d ;;
*User*) echo tokenring ;;
try-restart*) touch %s && test ! -e %s ;;
esac
`, s.cmd.Process.Pid, restarted, broken)
	must(t, os.WriteFile(r.path(systemctl), []byte(standIn), 0o755))
	must(t, os.MkdirAll(r.path("/run/systemd/system"), 0o755))
	defer r.run(t, "rm", "-rf", systemctl, broken, "/run/systemd")
	configure := func(failure string, restarts bool) {
		t.Helper()
		out, err := r.command("/var/lib/dpkg/info/tokenring.postinst", "configure", "1.2.3").CombinedOutput()
		if (err != nil) != (failure != "") || !strings.Contains(string(out), failure) {
			t.Errorf("the script has ended with %v, want the failure %q:\n%s", err, failure, out)
		}
		r.exist(t, map[string]bool{restarted: restarts})
		r.run(t, "rm", "-f", restarted)
	}

	must(t, os.WriteFile(r.path(limitsFile), []byte("limits: [{name: trial, rate: 100}]\n"), 0o644))
	configure("period is missing", false)
	must(t, os.WriteFile(r.path(limitsFile), []byte(trial), 0o644))
	must(t, os.Chmod(r.path(limitsFile), 0o600)) // root could read it
	configure("permission denied", false)
	must(t, os.Chmod(r.path(limitsFile), 0o644))
	configure("", true)
	r.run(t, "touch", broken)
	configure("not ready after its restart", true)
}
