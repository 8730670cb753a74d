package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

const discardFlag = "discard-usage"

func addDiscardFlag(c *cobra.Command) {
	c.Flags().Bool(discardFlag, false, "go ahead even if billed usage is lost: overrides --protect-usage, and skips the question on a terminal")
}

// isOn reports whether a boolean flag is true. It returns false if the command lacks the flag.
func isOn(c *cobra.Command, flag string) bool {
	on, _ := c.Flags().GetBool(flag)
	return on
}

// mayAsk reports whether to prompt before billed usage is erased: the command runs on a terminal, and no flag has settled
// the question.
func mayAsk(c *cobra.Command) bool {
	in, isFile := c.InOrStdin().(*os.File)
	isInteractive := isFile && isTerminal(in) && writesToTerminal(c.ErrOrStderr())
	isUndecided := c.Flag(discardFlag) != nil && !isOn(c, discardFlag)
	return isInteractive && isUndecided && !isOn(c, "yes") && !isOn(c, "dry-run")
}

// confirmDiscard prints why the node has refused an edit, and reports whether the user agrees to erase the billed usage.
func confirmDiscard(c *cobra.Command, refusal error) bool {
	fmt.Fprintf(c.ErrOrStderr(), "%v.\nDiscard all billed usage that this command affects? [y/N] ", refusal)
	typed := make(chan string, 1)
	go func() { // Ctrl-C only cancels the context, and does not end a read
		line, _ := bufio.NewReader(c.InOrStdin()).ReadString('\n')
		typed <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-typed:
		return line == "y" || line == "yes"
	case <-c.Context().Done():
		return false
	}
}
