package main

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

func newHealth() *cobra.Command {
	var format string
	c := &cobra.Command{
		Use:        "health",
		SuggestFor: []string{"status"},
		Short:      "Check whether a node is ready",
		Long: `Check whether a node is ready, and report the result in the exit code.

Without --addr, the command finds the node on its own host, with or without TLS,
from TOKENRING_HTTP, or from HOST and PORT if the node runs as ratelimit. If
none runs there and TOKENRING_CA is set, it asks the host in TOKENRING_ADMIN.`,
		Example: `  tokenring health
  tokenring health --addr 10.0.0.1:8080`,
		Annotations: exits("0 ready, 1 not ready or error"),
		Args:        noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			health := adminapi.OwnHealth
			if addr := c.Flag(adminapi.HTTP.Flag); addr.Changed {
				health = adminapi.HTTP.At(addr.Value.String()).Health
			}
			warning, err := health(c.Context())
			answer := struct {
				Ready   bool   `json:"ready"`
				Reason  string `json:"reason,omitempty"`
				Warning string `json:"warning,omitempty"`
			}{Ready: err == nil, Warning: warning}
			if err != nil {
				answer.Reason = err.Error()
			}
			if err != nil && format != formatJSON {
				return err
			}
			body, _ := json.Marshal(answer) // cannot fail for this type
			text := "ready\n"
			if warning != "" {
				text = "ready, but " + warning + "\n"
			}
			if failed := show(c, format, body, text); failed != nil || err == nil {
				return failed
			}
			return &exitError{code: 1}
		},
	}
	addAddressFlag(c, adminapi.HTTP)
	addOutput(c, &format)
	return c
}

// ready returns nil if a node is ready, and otherwise an error that says why it is not.
func ready(ctx context.Context, addr string) error {
	_, err := adminapi.HTTP.At(addr).Health(ctx)
	return err
}
