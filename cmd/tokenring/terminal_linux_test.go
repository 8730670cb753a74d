package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"github.com/tokenring/tokenring/transport/admin"
)

// openTerminal returns a pseudo-terminal, and what it shows.
func openTerminal(t *testing.T) (terminal *os.File, screen *bufio.Reader) {
	master, terminal := openPseudoTerminal(t)
	return terminal, bufio.NewReader(master)
}

func openPseudoTerminal(t *testing.T) (master, terminal *os.File) {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip("no pseudo-terminal:", err)
	}
	t.Cleanup(func() { master.Close() })
	var number uint32 // as an argument, zero unlocks
	for _, request := range []uintptr{syscall.TIOCSPTLCK, syscall.TIOCGPTN} {
		if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, master.Fd(), request, uintptr(unsafe.Pointer(&number))); errno != 0 {
			t.Fatal(errno)
		}
	}
	terminal = succeeds(os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_WRONLY|syscall.O_NOCTTY, 0))
	t.Cleanup(func() { terminal.Close() })
	return master, terminal
}

func TestCSVDoesNotControlTheTerminal(t *testing.T) {
	terminal, screen := openTerminal(t)
	addr := serveUsage(t, map[string]admin.UsagePage{"": usagePage("", nil, hostileKey, "12345")})
	if code := run(t.Context(), []string{"usage", "api", "-o", "csv", "--admin", addr}, terminal, io.Discard); code != 0 {
		t.Fatal("exit code", code)
	}
	shown := ""
	for range 3 {
		shown += succeeds(screen.ReadString('\n'))
	}
	if strings.ContainsAny(shown, hostile) || !strings.Contains(shown, `a\x1b[2J`) || !strings.Contains(shown, "\n12345,") {
		t.Errorf("%q, expected only the control characters to be escaped", shown)
	}
}
