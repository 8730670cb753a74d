package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

const discardFlag = "discard-usage"

// confirmHeader makes a node without --protect-usage refuse to lose billed usage too. Only such a node repeats it in its
// response. Released nodes ignore it.
const confirmHeader = "X-RateLimit-Confirm-Discard"

func addDiscardFlag(c *cobra.Command) {
	c.Flags().Bool(discardFlag, false, "go ahead even if billed usage is lost: overrides --protect-usage, and skips the question on a terminal")
}

// isOn reports whether a command has a boolean flag, and that is true.
func isOn(c *cobra.Command, flag string) bool {
	on, _ := c.Flags().GetBool(flag)
	return on
}

// readGuarded is read for a request that may lose billed usage. It passes on --discard-usage, or asks for it on a terminal.
func (p *adminPort) readGuarded(c *cobra.Command, method, path string, body []byte, into any, filled func() bool) ([]byte, error) {
	send := func(path string) ([]byte, error) { return p.read(c.Context(), method, path, body, into, filled) }
	if c.Flag(discardFlag) == nil {
		return send(path)
	}
	if !isOn(c, discardFlag) {
		p.offersConfirmation = mayAsk(c)
		response, err := send(path)
		if !refusedWith(err, "billed_usage") || !p.awaitsConfirmation {
			return response, err
		}
		if !confirmDiscard(c, err) {
			return nil, errors.New("not confirmed, so nothing was changed")
		}
		_ = c.Flags().Set(discardFlag, "true") // so that an edit which starts anew after a conflict does not ask again
	}
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	response, err := send(path + separator + "discard_usage=true")
	if rejectsDiscardUsage(err) {
		return send(path)
	}
	return response, err
}

// mayAsk reports whether a question is called for, and a person can see and answer it.
func mayAsk(c *cobra.Command) bool {
	in, isFile := c.InOrStdin().(*os.File)
	isInteractive := isFile && isTerminal(in) && writesToTerminal(c.ErrOrStderr())
	return isInteractive && !isOn(c, "yes") && !isOn(c, "dry-run")
}

// confirmDiscard shows a refusal, and reports whether the user overrides it.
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
