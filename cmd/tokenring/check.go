package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/input"
)

const (
	codeDenied = 1
	codeFailed = 2 // not 1, so that scripts can tell an error from a denied check
)

// refunds reports whether a cost is negative.
func refunds(r *adminapi.CheckRequest) bool {
	return r.Cost < 0 || slices.ContainsFunc(r.Costs, func(cost int64) bool { return cost < 0 })
}

// peeks reports whether all costs are 0.
func peeks(r *adminapi.CheckRequest) bool {
	return r.Cost == 0 || r.Costs != nil && !slices.ContainsFunc(r.Costs, func(cost int64) bool { return cost != 0 })
}

// A costList is the value of --costs.
type costList []int64

func (l *costList) Type() string { return "list" }

func (l *costList) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint([]int64(*l)), "[]"), " ", ",")
}

func (l *costList) Set(text string) error {
	*l = nil
	for word := range strings.SplitSeq(text, ",") {
		cost, err := input.Int(strings.TrimSpace(word))
		if err != nil {
			return errors.New("expected whole numbers, separated by commas, such as 1,500")
		}
		*l = append(*l, cost)
	}
	return nil
}

func newCheck() *cobra.Command {
	var (
		limit   limitFlag
		request adminapi.CheckRequest
		wait    waitFlag
		pause   string
		format  string
	)
	c := &cobra.Command{
		Use:   "check [LIMIT] KEY",
		Short: "Check a key against one or more limits",
		Long: `Check a key against one or more limits, and report the result in the exit code.

Name the limit before the key or with --limit. Several limits, separated by
commas, are checked atomically: if one denies, none is charged. The output then
describes the limit that denied, or else the one with the fewest tokens left.
A line for each limit follows on a terminal, and with --costs, --plan or
--anchor-day. With -o json, the limits are in results.

A check of a concurrency limit acquires a slot and prints its lease. To release
the slot, send DELETE /v1/leases/LEASE to any node.

With --wait, the command reserves tokens of a rate limit and sleeps until they
have refilled, as in "tokenring check vendor acme --wait && curl ...". If that
would take longer than --wait=DURATION, the check is denied at once. If it would
take longer than the limit's max_wait, the command sleeps and checks again.
Ctrl-C exits with code 2 and does not refund the reserved tokens. To wait for
several rate limits in one check, join them with colocate_with.

With --pause, all checks of the key are denied for that duration, at most for
the limit's max_pause. Use it after an upstream API has returned 429. The exit
code is 0 if the pause was accepted, and 1 if it has no effect, as in shadow
mode.

With --dry-run, the command reports the result and the wait of a real check, but
consumes no tokens and does not sleep.`,
		Example: `  tokenring check user:123
  tokenring check api user:123
  tokenring check user:123 --limit api --cost 5
  tokenring check rps,monthly user:123
  tokenring check user:123 --cost 0 -o json
  tokenring check user:123 --limit llm --cost 840 --charge
  tokenring check saas acme --plan pro --anchor-day 17
  tokenring check requests,tokens acme --costs 1,500
  tokenring check vendor acme --wait
  tokenring check vendor acme --wait=30s
  tokenring check requests,tokens acme --costs 1,900 --wait
  tokenring check vendor acme --pause 30s
  tokenring check login alice --dry-run
  tokenring check alice --window 5/15m`,
		Annotations: exits("0 allowed, 1 denied, 2 error"),
		Args: func(c *cobra.Command, args []string) (err error) {
			request.Limit, request.Key, err = limit.with(c, args)
			if err = cmp.Or(wait.misplaced(c, args), err); err != nil {
				return &exitError{codeFailed, err}
			}
			if c.Flags().Changed("cost") && request.Costs != nil {
				return &exitError{codeFailed, errors.New("--cost and --costs exclude each other: expected one cost for all limits or a cost for each")}
			}
			if err := cmp.Or(setPause(c, &request, pause), wait.validate(&request), validateMode(c, &request)); err != nil {
				return &exitError{codeFailed, err}
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			allowed, err := check(c, request, wait, format)
			switch {
			case err != nil:
				return &exitError{codeFailed, explainOrder(err, args)}
			case !allowed && !request.Charge: // a --charge is counted even if denied, so exit with 0: a retry would charge twice
				return &exitError{code: codeDenied}
			}
			return nil
		},
	}
	addAddressFlag(c, adminapi.HTTP)
	limit.addTo(c, "`name` of the limit; use commas for several (default \"default\")")
	addNumber(c.Flags(), &request.Cost, "cost", 1, "`tokens` to consume; 0 only shows what is left, and a negative cost refunds tokens")
	c.Flags().Var((*costList)(&request.Costs), "costs", "`tokens` for each of the limits, separated by commas, in place of --cost")
	addCustomerFlags(c, &request.Customer)
	c.Flags().BoolVar(&request.Charge, "charge", false, "record tokens that were already spent, even beyond the limit, and exit with 0; with a negative cost, refund tokens even while other checks wait for them")
	c.Flags().StringVar(&request.Period, "period", "", "with a negative cost, refund only in the quota period with this `id`, as shown by -o json")
	wait.addTo(c)
	c.Flags().StringVar(&pause, "pause", "", "deny all checks of the key for this `duration`; the limit needs max_pause")
	c.Flags().BoolVar(&request.DryRun, "dry-run", false, "report whether the check would be allowed, without consuming tokens")
	c.Flags().StringVar(&request.Window, "window", "", "check against this sliding window instead of a named limit: `hits/duration` such as 5/15m")
	addOutput(c, &format)
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error { return &exitError{codeFailed, flagError(c, err)} })
	return c
}

// setPause turns the request into a pause if --pause is given. text is the value of that flag.
func setPause(c *cobra.Command, r *adminapi.CheckRequest, text string) error {
	if !c.Flags().Changed("pause") {
		return nil
	}
	for _, other := range []string{"cost", "costs", "charge", "period", "wait", "dry-run", "window"} {
		if c.Flags().Changed(other) {
			return fmt.Errorf("--pause cannot be combined with --%s: expected %s LIMIT KEY --pause DURATION", other, c.CommandPath())
		}
	}
	d, err := input.Duration(text)
	if err != nil || d < time.Millisecond {
		return fmt.Errorf("invalid --pause %q: expected a duration of at least 1ms such as 30s; key unlock ends a pause", text)
	}
	r.Cost, r.Pause = 0, d.Milliseconds()
	return nil
}

// validateMode returns an error if --dry-run or --window contradicts the rest of the command line.
func validateMode(c *cobra.Command, r *adminapi.CheckRequest) error {
	switch {
	case r.DryRun && (r.Charge || refunds(r)):
		return errors.New("--dry-run cannot be combined with --charge or a negative cost, since those are never denied")
	case c.Flags().Changed("window") && r.Window == "":
		return errors.New("--window is empty: expected hits per duration such as 5/15m")
	case r.Window != "" && (r.Limit != "" || r.Costs != nil):
		return fmt.Errorf("--window cannot be combined with the name of a limit or --costs: expected %s KEY --window %s", c.CommandPath(), printable(r.Window))
	}
	return nil
}

// check sends a check and prints the result. It reports whether the check was allowed, or with --pause whether the pause
// was accepted.
func check(c *cobra.Command, request adminapi.CheckRequest, wait waitFlag, format string) (bool, error) {
	api, err := clientFor(c, adminapi.HTTP)
	if err != nil {
		return false, err
	}
	a, resp, err := wait.check(c.Context(), api, request)
	if err != nil {
		return false, err
	}
	if resp.KeyNamesLimit() && request.Window == "" {
		warn(c, "%[1]s is the name of a limit, but was checked as a key of the limit default: expected %[2]s %[1]s KEY, or --limit default",
			printable(request.Key), c.CommandPath())
	}
	if request.Pause > 0 { // the node's "allowed" does not say whether the pause was set, so derive that here
		a = longestPaused(a)
		a.Allowed = new(a.PausedFor > 0 || a.Degraded)
	}
	// Scripts search the output for "allowed", and a line for each limit could match although the check was denied. So only a
	// terminal gets those lines, unless --costs, --plan or --anchor-day is given.
	asked := request.Costs != nil || request.Given()
	text := checkLine(a, &request, asked)
	if a.Lease != "" && !request.Charge {
		text += "\nlease: " + a.Lease
	}
	if len(a.Results) > 1 && (asked || writesToTerminal(c.OutOrStdout())) {
		text += itemized(a, &request)
	}
	notePlan(c, request.Plan, &a)
	return *a.Allowed, show(c, format, resp.JSON, text+"\n")
}

// longestPaused returns the result of a multi-limit check with the limit, plan, node and duration of its longest pause.
func longestPaused(a adminapi.CheckResult) adminapi.CheckResult {
	for _, r := range a.Results {
		if r.PausedFor > 0 && r.PausedFor >= a.PausedFor {
			a.Limit, a.Plan, a.Node, a.PausedFor = r.Limit, r.Plan, r.Node, r.PausedFor
		}
	}
	return a
}

// checkLine returns the result as one line of text.
func checkLine(a adminapi.CheckResult, request *adminapi.CheckRequest, withUsed bool) string {
	return fmt.Sprintf("%s (limit %s%s, node %s)", outcome(a, request, withUsed), a.Limit, planNote(a), a.Node)
}

// itemized returns one line for each limit of a multi-limit check.
func itemized(a adminapi.CheckResult, request *adminapi.CheckRequest) (lines string) {
	for _, r := range a.Results {
		outcome := outcome(r, request, true)
		if request.Pause == 0 && !request.Charge && !request.DryRun && !*a.Allowed && *r.Allowed {
			outcome = "not charged, " + figures(r, true) // another limit has denied the check
		}
		lines += fmt.Sprintf("\n  %s%s: %s", r.Limit, planNote(r), outcome)
	}
	return lines
}

// planNote names the plan that applied, if there is one. It follows the name of the limit.
func planNote(a adminapi.CheckResult) string {
	if a.Plan == "" {
		return ""
	}
	return ", plan " + printable(a.Plan)
}

// outcome says whether the check was allowed, denied, charged or paused, and what the key has left.
func outcome(a adminapi.CheckResult, request *adminapi.CheckRequest, withUsed bool) string {
	verdict, charged := "denied", request.Charge
	switch {
	case request.Pause > 0 && a.PausedFor > 0:
		return "paused, resumes " + when(a.PausedFor, time.Now())
	case request.Pause > 0 && a.Degraded:
		return "accepted, and will be paused when the key's owner is available again"
	case request.Pause > 0:
		return "no pause: the limit is in shadow mode or lacks max_pause, or the key is unlimited, blocked or locked out"
	case charged && a.Degraded:
		return "accepted, and will be charged when the key's owner is available again"
	case charged && (a.Locked || a.Banned || a.PausedFor > 0):
		verdict = "charged"
	case charged && !*a.Allowed:
		owes := "charged, and the key owes tokens"
		if withUsed && a.Used != nil {
			owes = fmt.Sprintf("charged, %d of %d used, and the key owes tokens", *a.Used, a.Burst)
		}
		if a.RetryAfter < 0 {
			return owes + " that never refill"
		}
		return owes + ": allowed again " + when(a.RetryAfter, time.Now())
	case charged:
		verdict = "charged"
	case a.Shadowed:
		verdict = "allowed (shadow mode would deny)"
	case *a.Allowed:
		verdict = "allowed"
	}
	if a.Wait > 0 {
		verdict += fmt.Sprint(" after a wait of ", time.Duration(a.Wait)*time.Millisecond)
	}
	switch {
	case request.DryRun:
		verdict = "would be " + verdict
	case a.Wait > 0 && !a.Degraded:
		return verdict // omit the token counts, which are from before --wait slept
	}
	return verdict + ", " + figures(a, withUsed)
}

// figures says how many tokens are left, and when there will be more. It adds the usage of a quota if withUsed is set, if
// a plan applied, or if the usage exceeds the quota.
func figures(a adminapi.CheckResult, withUsed bool) string {
	var line string
	switch {
	case a.Banned && a.Burst == 0 && a.ResetAfter > 0:
		return "banned, the ban ends " + when(a.ResetAfter, time.Now())
	case a.Banned && a.Burst == 0:
		return "banned"
	case a.Burst == 0 && !a.Degraded:
		return "a quota or burst of 0, which denies everything"
	case a.Degraded && *a.Allowed:
		line = "by the failure policy"
	case a.Degraded:
		line = "by the replica or the failure policy"
	case a.Burst < 0:
		line = "unlimited"
	case a.PausedFor > 0:
		line = fmt.Sprintf("paused, %d of %d left", a.Remaining, a.Burst)
	case a.Locked:
		line = fmt.Sprintf("locked out, %d of %d left", a.Remaining, a.Burst)
	default:
		line = fmt.Sprintf("%d of %d left", a.Remaining, a.Burst)
	}
	if a.Used != nil && (withUsed || a.Plan != "" || *a.Used > a.Burst) {
		line += fmt.Sprintf(", %d used", *a.Used)
	}
	switch {
	case !*a.Allowed && a.RetryAfter < 0:
		line += ", a retry with this cost can never succeed"
	case !*a.Allowed:
		line += ", again " + when(a.RetryAfter, time.Now())
	case a.ResetAfter > 0:
		line += ", full " + when(a.ResetAfter, time.Now())
	}
	return line
}

// when describes the end of a wait in milliseconds: as a duration, or from an hour on as a date in the zone of now.
func when(ms int64, now time.Time) string {
	wait := time.Duration(ms) * time.Millisecond
	if wait < time.Hour {
		return fmt.Sprint("in ", wait)
	}
	return "at " + timeText(now.Add(wait).Round(time.Second))
}
