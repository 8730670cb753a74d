package main

import (
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/test/support/released"
)

// Scripts of users depend on the names of commands and flags, so these must stay.
func TestReleasedProgram(t *testing.T) {
	var names []string
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		names = append(names, "command "+c.CommandPath())
		c.Flags().VisitAll(func(f *pflag.Flag) {
			names = append(names, "flag "+c.CommandPath()+" --"+f.Name+" "+f.Value.Type())
		})
		for _, sub := range c.Commands() {
			walk(sub)
		}
	}
	walk(newRoot())
	released.Keep(t, "program", names)
}
