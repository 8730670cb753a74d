package main

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
)

// onTerminal runs a command on a terminal on which a line is typed, and checks whether it asks and whether it succeeds.
func (n billedNode) onTerminal(command, typed string, asks, works bool) {
	n.Helper()
	master, terminal := openPseudoTerminal(n.T)
	keyboard := succeeds(os.OpenFile(terminal.Name(), os.O_RDONLY|syscall.O_NOCTTY, 0))
	succeeds(master.WriteString(typed + "\n"))
	root := newRoot()
	root.SetArgs(append(n.args(command), "--admin", n.addr))
	root.SetIn(keyboard)
	root.SetOut(io.Discard)
	root.SetErr(terminal)
	err := execute(n.Context(), root)
	keyboard.Close()
	terminal.Close()
	screen, _ := io.ReadAll(master) // a closed terminal ends with an error
	if strings.Contains(string(screen), "[y/N]") != asks || (err == nil) != works {
		n.Fatalf("%s, answered with %q: error %v after\n%s", command, typed, err, screen)
	}
}

func TestTerminalAsksBeforeUsageIsErased(t *testing.T) {
	for _, command := range erasingCommands {
		n := startBilledNode(t, false)
		n.onTerminal(command, "", true, false)
		n.expectIntact()
		n.onTerminal(command, "y", true, true)
		n.expectDiscards(1)
	}
}

func TestTerminalAsksNoNeedlessQuestion(t *testing.T) {
	startBilledNode(t, true).onTerminal("limits rm api", "y", false, false)
	n := startBilledNode(t, false)
	for _, command := range []string{
		"limits set api --keep-usage 3d", "limits apply --dry-run FILE", "key reset api --all --yes", "limits rm api --discard-usage",
	} {
		n.onTerminal(command, "n", false, true)
	}
}
