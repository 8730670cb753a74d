package main

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
)

// editNotes are the members that the response to an edit has beside its result.
type editNotes struct {
	Dropped  []string `json:"dropped"` // settings that the edit has removed
	Warnings []string `json:"warnings"`
}

// droppedLines returns a line for each setting that the edit has removed.
func (n editNotes) droppedLines() (lines string) {
	for _, text := range n.Dropped {
		lines += "dropped: " + text + "\n"
	}
	return lines
}

// passOnWarnings prints the warnings in the response to an edit, except those that the command prints by itself.
func (p *adminPort) passOnWarnings(c *cobra.Command, notes editNotes, said []limits.Fault) {
	for _, text := range notes.Warnings {
		isSaid := func(w limits.Fault) bool { return text == w.Field+": "+w.Message }
		if text != p.warning && !slices.ContainsFunc(said, isSaid) {
			warn(c, "%s", text)
		}
	}
}
