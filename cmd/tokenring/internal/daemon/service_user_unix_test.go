//go:build unix

package daemon

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesThatTheServiceCannotRead(t *testing.T) {
	s := Settings{PeerKey: filepath.Join(t.TempDir(), "tls.key")}
	file(t, s.PeerKey, "a key")
	succeed(t, os.Chown(s.PeerKey, -1, os.Getgid()))
	const other = "54321"
	uid, gid := fmt.Sprint(os.Getuid()), fmt.Sprint(os.Getgid())
	for _, c := range []struct {
		uid, gid string
		mode     os.FileMode
		warns    bool
	}{
		{other, other, 0o640, true}, {other, gid, 0o600, true},
		{other, gid, 0o640, false}, {uid, other, 0o600, false}, {other, other, 0o644, false},
	} {
		succeed(t, os.Chmod(s.PeerKey, c.mode))
		warnings := fmt.Sprint(s.unreadableBy(&user.User{Username: serviceUser, Uid: c.uid, Gid: c.gid}, ""))
		if strings.Contains(warnings, "tls.key") != c.warns {
			t.Errorf("%+v: the warnings are %s", c, warnings)
		}
	}
}
