package main

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func newLimitsSuggest() *cobra.Command {
	c := newAdminCommand(&cobra.Command{
		Use:   "suggest LIMIT",
		Short: "Propose numbers for a limit from its real traffic",
		Long: `Propose numbers for a limit from the checks that it has had, allowed or not.

For a second, a minute and an hour, show the distribution of each key's peak:
the most tokens that it asked for in any such interval. For a few candidate
rates, show the share of keys and of requests that they would have denied.
--rate and --burst add your own candidate.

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

// A suggestion is the response to GET /v1/limits/{name}/suggest.
type suggestion struct {
	Limit    string
	Enough   bool
	Complete bool
	Missing  []admin.Missing
	Peaks    []peaks
}

type peaks struct {
	Per, Note          string
	From               time.Time
	Checks, Keys       int
	SampledKeys        int `json:"sampled_keys"`
	Exact              bool
	P50, P90, P99, Max int
	P999               int `json:"p99_9"`
	Candidates         []candidate
}

type candidate struct {
	Rate           string
	Burst          int
	KeysDenied     float64 `json:"keys_denied"`
	RequestsDenied float64 `json:"requests_denied"`
	Own            bool
}

func suggestLimit(c *cobra.Command, p *adminPort, args []string) error {
	if err := checkLimitName(args[0]); err != nil {
		return err
	}
	query := url.Values{}
	for _, name := range []string{"rate", "burst"} {
		if f := c.Flag(name); f.Changed {
			query.Set(name, f.Value.String())
		}
	}
	var s suggestion
	p.patience = 20 * time.Second // the node waits for a stalled one three times
	path := limitsPath + "/" + url.PathEscape(args[0]) + "/suggest?" + query.Encode()
	answer, err := p.read(c.Context(), http.MethodGet, path, nil, &s, func() bool { return len(s.Peaks) > 0 })
	if lacksRoute(err) {
		return p.tooOld()
	} else if err != nil {
		return err
	}
	if err := show(c, p.format, answer, s.describe(p)); err != nil || s.Complete {
		return err
	}
	for _, m := range s.Missing {
		warn(c, "the figures are too low, since traffic is missing because of %s: %s", m.Node, printable(m.Why))
	}
	return &exitError{code: exitIncomplete}
}

func (s *suggestion) describe(p *adminPort) string {
	distribution, candidates := newTable("PEAK PER", "P50", "P90", "P99", "P99.9", "MAX", "KEYS", "CHECKS", "OVER"), newTable("RATE", "BURST", "KEYS DENIED", "REQUESTS DENIED")
	var notes []string
	var example *candidate
	for _, unit := range s.Peaks {
		if unit.Checks > 0 {
			distribution.row(unit.Per, unit.P50, unit.P90, unit.P99, unit.P999, unit.Max, unit.Keys, unit.Checks, roughly(time.Since(unit.From)))
		}
		for i, c := range unit.Candidates {
			candidates.row(printable(c.Rate)+map[bool]string{true: " (yours)"}[c.Own], c.Burst, percentage(c.KeysDenied), percentage(c.RequestsDenied))
			if example == nil || !example.Own && (c.Own || example.KeysDenied > 0.01) {
				example = &unit.Candidates[i]
			}
		}
		if unit.Note != "" && s.Enough {
			notes = append(notes, fmt.Sprintf("No candidates per %s, %s.", unit.Per, unit.Note))
		}
		if !unit.Exact {
			notes = append(notes, fmt.Sprintf("Figures per %s are estimated from a sample of %d keys.", unit.Per, unit.SampledKeys))
		}
	}
	text := ""
	if len(distribution.rows) > 1 {
		text = "The most tokens that each key of " + s.Limit + " asked for:\n" + distribution.String() + "\n"
	}
	if example != nil {
		text += "What candidates would have denied, if they applied to every key:\n" + candidates.String() + "\n"
	}
	if !s.Enough {
		notes = append(notes, fmt.Sprintf("No numbers are proposed for %s, %s.", s.Limit, s.Peaks[len(s.Peaks)-1].Note))
	} else {
		notes = append(notes, "To try one, name a second limit in shadow mode in your checks, such as:\n  "+
			p.command(fmt.Sprintf("limits set %s --rate %s --burst %d --shadow", trialName(s.Limit), shellWord(example.Rate), example.Burst)))
	}
	return text + strings.Join(notes, "\n") + "\n"
}

// trialName returns the name of a limit for trying a candidate. Shadow mode on the limit itself would lift it.
func trialName(limit string) string {
	if name := strings.TrimSuffix(limit, "-trial") + "-trial"; limits.ValidName(name) {
		return name
	}
	return "trial"
}

func percentage(share float64) string {
	if share > 0 && share < 0.0001 {
		return " <0.01%"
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
