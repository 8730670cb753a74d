package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// An address is the value of a flag with the host and port of one node.
type address string

func (a *address) String() string     { return string(*a) }
func (a *address) Type() string       { return "address" }
func (a *address) Set(s string) error { return adminapi.SetAddress((*string)(a), s) }

func addAddressFlag(c *cobra.Command, port adminapi.Port) {
	c.Flags().Var(new(address(port.Default)), port.Flag, port.Name+" address of a node")
	documentVariables(c, port.Variable)
}

// clientFor returns a client for a port. The address is from the port's flag, or else its environment variable or default.
func clientFor(c *cobra.Command, port adminapi.Port) (*adminapi.Client, error) {
	if c.Flags().Changed(port.Flag) {
		return port.At(c.Flag(port.Flag).Value.String()), nil
	}
	return port.Find(c.Context())
}

// An adminPort has the client and the output settings of a command that calls the admin port of a node.
type adminPort struct {
	*adminapi.Client
	warning    string // the node's last warning header, printed when the command ends
	format     string
	toTerminal bool // the output is shown, and not read by a program
}

// newAdminCommand adds --admin and --output to c, and makes c run do with a client for the admin port. formats are the
// output formats beyond text and JSON.
func newAdminCommand(c *cobra.Command, do func(*cobra.Command, *adminPort, []string) error, formats ...string) *cobra.Command {
	p := &adminPort{}
	addAddressFlag(c, adminapi.Admin)
	addOutput(c, &p.format, formats...)
	c.RunE = func(c *cobra.Command, args []string) error {
		api, err := clientFor(c, adminapi.Admin)
		if err != nil {
			return err
		}
		api.OnWarning = func(text string) { p.warning = text }
		api.DiscardUsage = isOn(c, discardFlag)
		if mayAsk(c) {
			api.ConfirmDiscard = func(refusal error) bool { return confirmDiscard(c, refusal) }
		}
		p.Client = api
		p.toTerminal = writesToTerminal(c.OutOrStdout())
		err = do(c, p, args)
		if p.warning != "" {
			warn(c, "%s", printable(p.warning))
		}
		return err
	}
	return c
}

// show prints the JSON in answer if the format is JSON, and otherwise the text.
func show(c *cobra.Command, format string, answer []byte, text string) error {
	if format == formatJSON {
		text = string(escapeControls(answer)) + "\n"
	}
	if _, err := io.WriteString(c.OutOrStdout(), text); err != nil {
		return fmt.Errorf("print response: %w", err)
	}
	return nil
}
