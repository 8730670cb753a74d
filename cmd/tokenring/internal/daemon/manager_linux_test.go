package daemon

import (
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

// TestServiceManager tells a socket about a node that becomes ready and then leaves.
func TestServiceManager(t *testing.T) {
	file := filepath.Join(t.TempDir(), "notify")
	for _, name := range []string{file, "@" + file} {
		socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
		if err != nil {
			t.Fatal(err)
		}
		reasons := []string{"two\nlines", "two\nlines", ""}
		m := serviceManager(name)
		m.tellReady(t.Context(), func() string {
			reason := reasons[0]
			reasons = reasons[1:]
			return reason
		})
		m.tellStopping(5 * time.Second)
		got := []string{receive(t, socket), receive(t, socket), receive(t, socket)}
		ready, status, _ := strings.Cut(got[1], "\nSTATUS=")
		golden.Text(t, "status when ready", status)
		got[1] = ready
		want := []string{
			"STATUS=not ready: two lines",
			"READY=1",
			"STOPPING=1\nSTATUS=leaving\nEXTEND_TIMEOUT_USEC=30000000",
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: told %q, want %q", name, got, want)
		}
		_ = socket.Close()
	}
}

func receive(t *testing.T, socket *net.UnixConn) string {
	t.Helper()
	message := make([]byte, 4096)
	_ = socket.SetReadDeadline(time.Now().Add(10 * time.Second))
	n, err := socket.Read(message)
	if err != nil {
		t.Fatal(err)
	}
	return string(message[:n])
}

func TestNoServiceManager(t *testing.T) {
	for _, m := range []serviceManager{"", "@nobody-listens-here", "/no/such/socket", "no address"} {
		m.tellStopping(0) // neither fails nor waits
	}
}
