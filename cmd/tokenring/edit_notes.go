package main

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
)

// droppedLines returns a line for each setting that the edit has removed.
func droppedLines(dropped []string) (lines string) {
	for _, text := range dropped {
		lines += "dropped: " + text + "\n"
	}
	return lines
}

// passOnWarnings prints the node's warnings about an edit. It skips those in said, which the command has already printed,
// and p.warning, which is printed at the end.
func (p *adminPort) passOnWarnings(c *cobra.Command, warnings []string, said []limits.Fault) {
	for _, text := range warnings {
		isSaid := func(w limits.Fault) bool { return text == w.Field+": "+w.Message }
		if text != p.warning && !slices.ContainsFunc(said, isSaid) {
			warn(c, "%s", text)
		}
	}
}
