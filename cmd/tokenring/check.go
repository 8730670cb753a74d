package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

const (
	codeDenied = 1
	codeFailed = 2 // not 1, so that scripts can tell an error from a denied check
)

// A checkRequest is the body of POST /v1/check.
type checkRequest struct {
	Limit string `json:"limit,omitempty"`
	Key   string `json:"key"`
	Cost  int64  `json:"cost"`

	Charge bool   `json:"charge,omitempty"`
	Period string `json:"period,omitempty"`
}

// A checkAnswer is the answer to a check.
type checkAnswer struct {
	Allowed    *bool  `json:"allowed"` // nil if the JSON is no answer to a check
	Limit      string `json:"limit"`
	Burst      int64  `json:"burst"`
	Remaining  int64  `json:"remaining"`
	Used       int64  `json:"used"`
	RetryAfter int64  `json:"retry_after_ms"`
	ResetAfter int64  `json:"reset_after_ms"`
	Degraded   bool   `json:"degraded"`
	Shadowed   bool   `json:"shadow_denied"`
	Node       string `json:"node"`
	Lease      string `json:"lease"`
	Key        string `json:"key"`
	Override   string `json:"override"` // key of the override that the check fell under; only the admin port sends it
}

func newCheck() *cobra.Command {
	var (
		addr    = httpAddress()
		request checkRequest
		format  string
	)
	c := &cobra.Command{
		Use:   "check KEY",
		Short: "Check one key, and say by the exit code whether it is allowed",
		Long: `Check one key, and say by the exit code whether it is allowed.

A check of a concurrent limit takes a place and prints its lease. To give the
place back, send DELETE /v1/leases/LEASE to any node.`,
		Example: `  tokenring check user:123
  tokenring check user:123 --limit api --cost 5
  tokenring check user:123 --cost 0 -o json
  tokenring check user:123 --limit llm --cost 840 --charge`,
		Annotations: exits("0 allowed, 1 denied, 2 an error"),
		Args: func(c *cobra.Command, args []string) error {
			if err := exactArguments(c, args); err != nil {
				return &exitError{codeFailed, err}
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			request.Key = args[0]
			allowed, err := check(c, &addr, request, format)
			switch {
			case err != nil:
				return &exitError{codeFailed, err}
			case !allowed && !request.Charge: // a script that repeats a denied check would charge it again
				return &exitError{code: codeDenied}
			}
			return nil
		},
	}
	addr.addFlag(c)
	c.Flags().StringVar(&request.Limit, "limit", "", "`name` of the limit (default \"default\")")
	_ = c.RegisterFlagCompletionFunc("limit", limitNames) // fails only if the flag does not exist
	addNumber(c.Flags(), &request.Cost, "cost", 1,
		"`tokens` to take; 0 takes none and shows what is left, below 0 puts tokens back")
	c.Flags().BoolVar(&request.Charge, "charge", false, "take the tokens even if there are too few, since they were already spent; the exit code is then 0")
	c.Flags().StringVar(&request.Period, "period", "", "with a negative cost, refund only in the period with this `id`, which -o json shows")
	addOutput(c, &format)
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error { return &exitError{codeFailed, flagError(c, err)} })
	return c
}

// check sends one check, prints the answer and reports whether the check was allowed.
func check(c *cobra.Command, addr *address, request checkRequest, format string) (bool, error) {
	a, answer, err := addr.check(c.Context(), request)
	if err != nil {
		return false, err
	}
	text := a.String()
	if request.Charge {
		text = a.charged()
	}
	return *a.Allowed, show(c, format, answer, text+"\n")
}

// check sends one check. It returns the answer, and also its JSON.
func (a *address) check(ctx context.Context, request checkRequest) (decoded checkAnswer, answer []byte, err error) {
	if !utf8.ValidString(request.Key) || !utf8.ValidString(request.Limit) {
		// JSON cannot carry other texts, so the tokens of another key would be taken.
		return decoded, nil, errors.New("limit and key must be valid UTF-8")
	}
	body, err := json.Marshal(request)
	if err != nil {
		return decoded, nil, fmt.Errorf("encode check: %w", err)
	}
	status, answer, err := a.ask(ctx, http.MethodPost, "/v1/check", body)
	if err != nil {
		return decoded, nil, err
	}
	answered := status == http.StatusOK || status == http.StatusTooManyRequests
	if !answered || json.Unmarshal(answer, &decoded) != nil || decoded.Allowed == nil {
		return decoded, nil, a.refusal(status, answer)
	}
	return decoded, answer, nil
}

// String returns the answer as one line for people.
func (a checkAnswer) String() string {
	verdict := "denied"
	switch {
	case a.Shadowed:
		verdict = "allowed by shadow mode alone"
	case *a.Allowed:
		verdict = "allowed"
	}
	line := fmt.Sprintf("%s, %s (limit %s, node %s)", verdict, a.figures(), a.Limit, a.Node)
	if a.Lease != "" {
		line += "\nlease: " + a.Lease
	}
	return line
}

// charged returns the answer to a charge as one line for people.
func (a checkAnswer) charged() string {
	if !*a.Allowed {
		return fmt.Sprintf("charged, and the key owes tokens: nothing is allowed for %v (limit %s, node %s)",
			milliseconds(a.RetryAfter), a.Limit, a.Node)
	}
	return fmt.Sprintf("charged, %s (limit %s, node %s)", a.figures(), a.Limit, a.Node)
}

// figures says how many tokens are left, and when there will be more.
func (a checkAnswer) figures() string {
	var line string
	switch {
	case a.Burst == 0 && !a.Degraded:
		return "a burst of 0, which denies everything"
	case a.Degraded:
		line = "by the failure policy"
	case a.Burst < 0:
		line = "unlimited"
	case a.Used > a.Burst:
		line = fmt.Sprintf("0 of %d left, %d used", a.Burst, a.Used)
	default:
		line = fmt.Sprintf("%d of %d left", a.Remaining, a.Burst)
	}
	switch {
	case !*a.Allowed && a.RetryAfter < 0:
		line += ", never for this cost"
	case !*a.Allowed:
		line += fmt.Sprintf(", again in %v", milliseconds(a.RetryAfter))
	case a.ResetAfter > 0:
		line += fmt.Sprintf(", full in %v", milliseconds(a.ResetAfter))
	}
	return line
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
