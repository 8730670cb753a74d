package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/input"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

const waitForever = "forever"

// A waitFlag is the value of --wait.
type waitFlag struct {
	given   bool
	longest time.Duration // 0 for no bound
}

func (w *waitFlag) addTo(c *cobra.Command) {
	c.Flags().VarPF(w, "wait", "", "sleep until the rate limit allows the check, for at most this `duration`").NoOptDefVal = waitForever
}

func (w *waitFlag) Type() string { return "duration" }

func (w *waitFlag) String() string {
	switch {
	case !w.given:
		return ""
	case w.longest == 0:
		return waitForever
	}
	return w.longest.String()
}

func (w *waitFlag) Set(text string) (err error) {
	*w = (waitFlag{given: true})
	if text == waitForever {
		return nil
	}
	if w.longest, err = input.Duration(text); err != nil || w.longest < time.Millisecond {
		return errors.New("expected a duration of at least 1ms such as --wait=30s, or only --wait to wait as long as needed")
	}
	return nil
}

// validate returns an error if the flag contradicts the rest of the command line.
func (w *waitFlag) validate(r *adminapi.CheckRequest) error {
	switch {
	case !w.given:
		return nil
	case r.Window != "":
		return errors.New("--wait and --window exclude each other, since only a rate limit can wait for tokens: expected the name of one")
	case r.Charge || refunds(r) || peeks(r):
		return errors.New("--wait cannot be combined with --charge, a cost of 0 or a refund: expected a positive --cost or --costs")
	}
	return nil
}

// misplaced returns an error for "--wait 30s" without "=", which would wait indefinitely and take 30s for the key.
func (w *waitFlag) misplaced(c *cobra.Command, args []string) error {
	if dash := c.ArgsLenAtDash(); dash >= 0 {
		args = args[:dash]
	}
	at := slices.IndexFunc(args, func(arg string) bool {
		d, err := input.Duration(arg)
		return err == nil && d > 0
	})
	if !w.given || w.longest > 0 || at < 0 {
		return nil
	}
	return fmt.Errorf("unexpected argument %[1]q: expected --wait=%[1]s, or -- before a limit or key with this name", args[at])
}

// check sends a check, and with --wait sleeps until it is allowed. The result's Wait is then the total time waited.
func (w *waitFlag) check(ctx context.Context, api *adminapi.Client, request adminapi.CheckRequest) (adminapi.CheckResult, adminapi.Response, error) {
	if w.given && request.DryRun {
		request.MaxWait = cmp.Or(w.longest, bucket.LongestWait).Milliseconds()
	}
	if !w.given || request.DryRun {
		return api.Check(ctx, request)
	}
	port, begin := &httpDecider{api: api, request: request}, time.Now()
	a, err := client.NewLocal(port, client.Config{}).WaitCheck(ctx, client.Check{Cost: request.Cost, MaxWait: w.longest})
	switch {
	case port.err != nil:
		return adminapi.CheckResult{}, port.resp, port.err
	case ctx.Err() != nil:
		return adminapi.CheckResult{}, port.resp, errors.New("interrupted while waiting for tokens")
	case err == nil && (a.Wait > 0 || port.checks > 1):
		port.last.Wait = time.Since(begin).Milliseconds()
	case err != nil && (port.checks == 0 || *port.last.Allowed): // if the last check was denied, that denial is returned instead of err
		return adminapi.CheckResult{}, port.resp, err
	}
	return port.last, port.resp, nil
}

// An httpDecider lets the Go client send its checks over HTTP, so that --wait can reuse that client's waiting logic. It
// records the last result or error.
type httpDecider struct {
	api     *adminapi.Client
	request adminapi.CheckRequest
	checks  int
	last    adminapi.CheckResult
	resp    adminapi.Response
	err     error
}

func (d *httpDecider) Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) (responses []*tokenringv1.CheckResponse) {
	for _, check := range checks {
		d.checks++
		d.request.MaxWait = check.GetMaxWaitMs()
		r := &tokenringv1.CheckResponse{Error: &tokenringv1.Error{}}
		d.last, d.resp, d.err = d.api.Check(ctx, d.request)
		if d.err == nil {
			a := &d.last
			r = &tokenringv1.CheckResponse{
				Allowed: *a.Allowed, Limit: a.Limit, Node: a.Node, Burst: a.Burst, RetryAfterMs: a.RetryAfter, WaitMs: a.Wait, Degraded: a.Degraded,
			}
		}
		responses = append(responses, r)
	}
	return responses
}
