package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"
)

func newHealth() *cobra.Command {
	addr := httpAddress()
	var format string
	c := &cobra.Command{
		Use:   "health",
		Short: "Check whether a node is ready",
		Long: `Check whether a node is ready, and report the result in the exit code.

Without --addr, the command finds the node on its own host, with or without TLS,
from TOKENRING_HTTP, or from HOST and PORT if the node runs as ratelimit.`,
		Example: `  tokenring health
  tokenring health --addr 10.0.0.1:8080`,
		Annotations: exits("0 ready, 1 not ready or error"),
		Args:        noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			var warning string
			var err error
			if c.Flags().Changed(addr.flag) {
				warning, err = health(c.Context(), addr.addr)
			} else {
				warning, err = ownHealth(c.Context())
			}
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
	addr.addFlag(c)
	addOutput(c, &format)
	return c
}

// ready returns nil if a node is ready, and otherwise an error that says why it is not.
func ready(ctx context.Context, addr string) error {
	_, err := health(ctx, addr)
	return err
}

// health is ready with a warning: what is wrong with a node although it is ready, or "".
func health(ctx context.Context, addr string) (warning string, err error) {
	return readHealth(readyz(ctx, addr))
}

// readHealth interprets the result of a request for /readyz.
func readHealth(status int, answer []byte, err error) (warning string, _ error) {
	var body struct{ Reason, Warning string }
	_ = json.Unmarshal(answer, &body) // other answers, such as that of a proxy, are printed below as they are
	switch {
	case err != nil:
		return "", err
	case status == http.StatusOK:
		return body.Warning, nil
	case len(answer) == 0:
		return "", errors.New("not ready: " + http.StatusText(status))
	case body.Reason != "":
		return "", errors.New("not ready: " + body.Reason)
	}
	return "", fmt.Errorf("not ready: %.200s", answer)
}
