// Command tokenring is a rate limiter that runs as a cluster of nodes. The command serve runs one node, and cluster runs a
// few nodes on this machine. Most other commands call a running node.
//
// Only this package and those below it read flags, environment variables and the files of operators, and end the
// process. The files in which a node keeps its own state belong to package datadir.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// After the first signal, the default handling is back, so a second signal ends the process at once.
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, commandLine(os.Args), os.Stdout, os.Stderr))
}

// commandLine returns the arguments of the program, without its name. Under the name ratelimit, the binary runs "tokenring
// ratelimit", as a drop-in replacement for envoyproxy/ratelimit.
func commandLine(args []string) []string {
	if filepath.Base(args[0]) == referenceName {
		return append([]string{referenceName}, args[1:]...)
	}
	return args[1:]
}

// run carries out a command line and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	root := newRoot()
	root.SetArgs(dropAfterVersionFlag(args))
	root.SetOut(stdout)
	root.SetErr(stderr)
	addCompletion(root)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		plainUsages(root)
	}
	err := execute(ctx, root)
	if err == nil {
		return 0
	}
	code := 1
	if e, ok := errors.AsType[*exitError](err); ok {
		code, err = e.code, e.err
	}
	if err != nil && !errors.Is(err, daemon.ErrLogged) {
		fmt.Fprintln(stderr, "tokenring: "+strings.TrimSpace(err.Error()))
	}
	return code
}

// An exitError ends the program with its own exit code.
type exitError struct {
	code int
	err  error // is printed; nil if the command has printed everything
}

func (e *exitError) Error() string { return fmt.Sprintf("exit code %d: %v", e.code, e.err) }
func (e *exitError) Unwrap() error { return e.err }

func newRoot() *cobra.Command {
	root := newGroup(&cobra.Command{
		Use:           "tokenring",
		Short:         "Tokenring is a distributed rate limiter",
		SilenceErrors: true,
		SilenceUsage:  true,
		Example: `  tokenring serve
  tokenring cluster --nodes 3
  tokenring check user:123`,
	}, newInit(), newServe(), newReference(), newCluster(), newCheck(), newHealth(), newDoctor(), newProbe(), newMembers(), newRing(),
		newLimits(), newKey(), newTop(), newEvents(), newUsage(), newGaps(), newKeyring(), newBackup(), newRename(), newValidate(), newBench(), newVersion())
	addVersionFlag(root)
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	addHelp(root)
	return root
}
