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

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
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
	if other, ok := errors.AsType[*adminapi.OtherHostError](err); ok {
		fmt.Fprintln(stderr, "  "+commandWithFlag(root, args, other.Flag))
	}
	return code
}

// commandWithFlag returns the command line that has just run, with one more flag. It has KEY in place of the last argument,
// since the key of a check may be a credential.
func commandWithFlag(root *cobra.Command, args []string, flag string) string {
	c, rest, _ := root.Find(args) // it was found before
	words := []string{c.CommandPath(), flag}
	positional := c.Flags().Args()
	for _, word := range rest {
		if len(positional) > 0 && word == positional[len(positional)-1] {
			word = "KEY"
		}
		words = append(words, input.ShellWord(word))
	}
	return strings.Join(words, " ")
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
		Example: `  tokenring proxy --to http://127.0.0.1:3000 --rate 100/m
  tokenring serve
  tokenring cluster --nodes 3
  tokenring check user:123`,
	}, newVersion())
	addTask(root, "Set up and run nodes", newInit(), newServe(), newProxy(), newReference(), newCluster(), newValidate())
	addTask(root, "Set and test limits", newLimits(), newCheck(), newProbe(), newBench())
	addTask(root, "Support and bill customers", newKey(), newTop(), newEvents(), newUsage(), newGaps())
	addTask(root, "Inspect and maintain a cluster", newHealth(), newDoctor(), newMembers(), newRing(), newKeyring(), newBackup(), newRename())
	addVersionFlag(root)
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	addHelp(root)
	return root
}
