package main

import (
	"encoding/json"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
)

// passOnWarnings prints the warnings in the response to an edit, except those that the command has printed by itself.
func passOnWarnings(c *cobra.Command, answer []byte, said []limits.Fault) {
	var body struct{ Warnings []string }
	_ = json.Unmarshal(answer, &body) // it has been parsed before
	for _, text := range body.Warnings {
		if !slices.ContainsFunc(said, func(w limits.Fault) bool { return text == w.Field+": "+w.Message }) {
			warn(c, "%s", text)
		}
	}
}
