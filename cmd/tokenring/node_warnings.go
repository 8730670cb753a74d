package main

import (
	"encoding/json"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
)

// passOnWarnings prints the warnings in the response to an edit, except those that the command prints by itself.
func (p *adminPort) passOnWarnings(c *cobra.Command, answer []byte, said []limits.Fault) {
	var body struct{ Warnings []string }
	_ = json.Unmarshal(answer, &body) // it has been parsed before
	for _, text := range body.Warnings {
		isSaid := func(w limits.Fault) bool { return text == w.Field+": "+w.Message }
		if text != p.warning && !slices.ContainsFunc(said, isSaid) {
			warn(c, "%s", text)
		}
	}
}
