package main

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

func newLimitsSuggest() *cobra.Command {
	c := newAdminCommand(&cobra.Command{
		Use:   "suggest LIMIT",
		Short: "Suggest values for a limit from its real traffic",
		Long: `Suggest values for a limit from its recent checks, both allowed and denied.

The first table shows percentiles of the keys' peaks. A key's peak is the most
tokens that it requested in any second, minute or hour, minus refunds. The next
table shows candidate values, and the share of keys and of requests that each
would have denied. --rate and --burst add your own candidate.

Nodes sample up to a day of traffic. The command makes no prediction for a
longer period than they have sampled, or for a concurrency limit. Try such
limits in shadow mode.

To measure before you limit anything, define the limit with --unlimited.`,
		Example: `  tokenring limits suggest api
  tokenring limits suggest api --rate 100/m --burst 20`,
		Annotations:       exits("0 complete, 1 error, 2 the traffic of some nodes is missing"),
		Args:              exactArguments,
		ValidArgsFunction: offerLimit,
	}, suggestLimit)
	c.Flags().String("rate", "", "also predict the denials of this `rate`, such as 100/m")
	c.Flags().String("burst", "", "capacity in `tokens` for --rate (default the number in the rate)")
	return c
}

func suggestLimit(c *cobra.Command, p *adminPort, args []string) error {
	query := url.Values{}
	for _, name := range []string{"rate", "burst"} {
		if f := c.Flag(name); f.Changed {
			query.Set(name, f.Value.String())
		}
	}
	s, resp, err := p.Suggest(c.Context(), args[0], query)
	if err != nil {
		return err
	}
	text := describeSuggestion(&s)
	example := exampleCandidate(&s)
	if hasTrial := example != nil || s.Kind != "rate"; hasTrial && p.format != formatJSON {
		advice, err := p.trialAdvice(c, args[0], example)
		if err != nil {
			return err
		}
		text += advice
	}
	if err := show(c, p.format, resp.JSON, text); err != nil || s.Complete {
		return err
	}
	for _, m := range s.Missing {
		warn(c, "the results may be too low, since traffic is missing because of %s: %s", m.Node, printable(m.Why))
	}
	return &exitError{code: exitIncomplete}
}

// allPeaks returns the peak traffic per second, minute and hour, and per the limit's own period. If that period is one of the
// three, its entry replaces that unit's entry, and has the suggested limits (candidates) of both.
func allPeaks(s *adminapi.Suggestion) []adminapi.Peaks {
	if s.Period == nil {
		return s.Peaks
	}
	all, own := slices.Clone(s.Peaks), *s.Period
	same := slices.IndexFunc(all, func(p adminapi.Peaks) bool { return p.Per == own.Per })
	if same < 0 {
		return append(all, own)
	}
	own.Candidates = slices.Concat(own.Candidates, all[same].Candidates)
	all[same] = own
	return all
}

func candidates(s *adminapi.Suggestion) (all []adminapi.Candidate) {
	for _, p := range allPeaks(s) {
		all = append(all, p.Candidates...)
	}
	return all
}

// exampleCandidate returns the candidate to try: the user's, or else the first that denies at most 1% of the keys. It may be nil.
func exampleCandidate(s *adminapi.Suggestion) *adminapi.Candidate {
	all := candidates(s)
	if len(all) == 0 {
		return nil
	}
	if own := slices.IndexFunc(all, func(c adminapi.Candidate) bool { return c.Own }); own >= 0 {
		return &all[own]
	}
	if mild := slices.IndexFunc(all, func(c adminapi.Candidate) bool { return c.KeysDenied <= 0.01 }); mild >= 0 {
		return &all[mild]
	}
	return &all[len(all)-1]
}

func describeSuggestion(s *adminapi.Suggestion) string {
	text := peaksTable(s)
	rates, others := newTable("RATE", "BURST", "KEYS DENIED", "REQUESTS DENIED"), newTable(strings.ToUpper(s.Kind), "KEYS DENIED", "REQUESTS DENIED")
	for _, c := range candidates(s) {
		keys, requests := percentage(c.KeysDenied), percentage(c.RequestsDenied)
		switch {
		case c.Unrated != "":
		case c.Rate == "":
			others.row(printable(cmp.Or(c.Quota, c.Window)), keys, requests)
		case c.Own:
			rates.row(printable(c.Rate)+" (yours)", c.Burst, keys, requests)
		default:
			rates.row(printable(c.Rate), c.Burst, keys, requests)
		}
	}
	heading := "What candidates would have denied, if they applied to every key:\n"
	for _, t := range []*table{others, rates} {
		if len(t.rows) > 1 {
			text += heading + t.String() + "\n"
			heading = ""
		}
	}
	for _, note := range suggestionNotes(s) {
		text += printable(note) + "\n"
	}
	return text
}

func peaksTable(s *adminapi.Suggestion) string {
	t := newTable("PEAK PER", "P50", "P90", "P99", "P99.9", "MAX", "KEYS", "CHECKS", "OVER")
	for _, p := range allPeaks(s) {
		if p.Checks > 0 {
			t.row(p.Per, p.P50, p.P90, p.P99, p.P999, p.Max, p.Keys, p.Checks, roughly(time.Since(p.From)))
		}
	}
	if len(t.rows) == 1 {
		return ""
	}
	return "The most tokens that each key of " + s.Limit + " requested:\n" + t.String() + "\n"
}

// suggestionNotes returns the caveats: which numbers are estimates, and why some predictions are missing.
func suggestionNotes(s *adminapi.Suggestion) (all []string) {
	for _, p := range allPeaks(s) {
		if p.Note != "" && s.Enough {
			all = append(all, fmt.Sprintf("No candidates per %s, %s.", p.Per, p.Note))
		}
		if !p.Exact {
			all = append(all, fmt.Sprintf("Peaks per %s are estimated from a sample of %d keys.", p.Per, p.SampledKeys))
		}
	}
	all = append(all, s.Caveats...)
	if s.Note != "" {
		all = append(all, fmt.Sprintf("No numbers are proposed for %s, %s.", s.Limit, s.Note))
	}
	for _, c := range candidates(s) {
		if c.Unrated != "" {
			all = append(all, fmt.Sprintf("Nothing is predicted for %s, %s.", c.Rate, c.Unrated))
		}
	}
	return all
}

func percentage(share float64) string {
	if share > 0 && share < 0.0001 {
		return " <0.01%"
	}
	if share > 0.9999 && share < 1 {
		return ">99.99%"
	}
	return fmt.Sprintf("%6.2f%%", 100*share)
}

// roughly returns a duration in one unit.
func roughly(d time.Duration) string {
	switch {
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d.Round(time.Hour)/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d.Round(time.Minute)/time.Minute)
	}
	return fmt.Sprintf("%ds", max(d.Round(time.Second)/time.Second, 1))
}
