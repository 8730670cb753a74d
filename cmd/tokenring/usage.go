package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/admin"
)

// exitIncomplete is the exit code of a report that was printed, but lacks something.
const exitIncomplete = 2

// interrupted is why a report is incomplete if a page could not be requested. Nodes never send this reason.
const interrupted usage.Reason = "interrupted"

func newUsage() *cobra.Command {
	period := admin.CurrentPeriod
	var wide bool
	var above string
	var only filter
	var start billingStart
	c := newAdminCommand(&cobra.Command{
		Use:   "usage LIMIT [KEY]",
		Short: "List what each key has used of a quota",
		Long: `List what each key has used of a quota, overage included, across all nodes. Keys
without usage are left out. KEY selects one key. For a limit with "secret:
true", keys are shown as digests, and KEY may be a digest. To list the previous
period, the limit needs keep_usage.

--above compares usage with the quota that applies to each key now, by its plan,
override and grant. It leaves out unlimited and blocked keys.

If the report is incomplete, the command prints what it has, gives the reasons
on standard error and exits with 2. "tokenring gaps" then says what to do.

A cluster that has lost all its data looks like a new one, so its reports count
as complete. To detect that, pass the day on which billing began as
--counted-since: the report is incomplete if the cluster's records begin later.

In CSV, a key that a spreadsheet would evaluate or reformat, such as =1+1 or
007, is escaped with apostrophes. To get the exact key back, remove one
apostrophe at its start and one after each semicolon, tab, CR and LF, where
there is one. JSON has the exact keys.`,
		Example:           "  tokenring usage saas\n  tokenring usage saas --above 80\n  tokenring usage saas --period previous -o csv --wide > usage.csv",
		Annotations:       exits("0 complete, 1 error, 2 incomplete"),
		ValidArgsFunction: offerLimit,
	}, func(c *cobra.Command, p *adminPort, _ []string) error {
		if only.limit == "" {
			return fmt.Errorf("wrong number of arguments, 0: expected %s; %s --help has examples", c.UseLine(), c.CommandPath())
		}
		if strings.HasPrefix(only.limit, "envoy:") {
			return fmt.Errorf("%q is a rule for Envoy, which has no usage report: expected a limit with a quota", only.limit)
		}
		end, err := p.KeepAlive()
		if err != nil {
			return err
		}
		defer end()
		e := export{port: p, limit: only.limit, key: only.key, period: period, wide: wide, start: start, progress: progressOn(c.ErrOrStderr())}
		if c.Flags().Changed("above") {
			e.above, e.wide = &above, wide || p.format != formatCSV // add the quota column, to show how near each key is to it
		}
		return e.run(c.Context(), c.OutOrStdout(), c.ErrOrStderr())
	}, formatCSV)
	only.addTo(c, "only this `key`")
	c.Flags().BoolVar(&wide, "wide", false, "add the columns plan, quota and overage, which JSON always has")
	c.Flags().StringVar(&above, "above", "", "list only keys that have used at least this `percentage` of their quota")
	c.Flags().Var(&start, "counted-since", "exit with 2 if the cluster's records begin after this `time`: RFC 3339, or a date, which includes that whole day in UTC")
	addChoice(c, &period, "period", "", "`period` to list: current, previous", admin.CurrentPeriod, admin.PreviousPeriod)
	return c
}

// An export prints the pages of a usage report as they arrive, so it holds only one at a time.
type export struct {
	port          *adminPort
	limit, period string
	key           string  // "" for all
	above         *string // a percentage as it was typed, or nil
	wide          bool
	start         billingStart
	progress      progressLine

	page      admin.UsagePage // the page that was fetched last; the next fetch reuses its rows
	keys      int             // number of rows printed
	gaps      []usage.Gap
	intervals []admin.UsageInterval

	countedSince  time.Time // when the cluster's usage records begin; the latest time if pages differ
	partlyCounted bool
}

func (e *export) run(ctx context.Context, stdout, stderr io.Writer) error {
	if err := e.fetch(ctx, ""); err != nil {
		return err
	}
	out, format := bufio.NewWriterSize(stdout, 64<<10), newUsageFormat(e)
	var line []byte
	for {
		for i := range e.page.Usage {
			line = format.row(line[:0], &e.page.Usage[i], e.keys == 0)
			_, _ = out.Write(line) // Flush returns the error
			e.keys++
		}
		next := e.page.NextCursor
		if next == "" || out.Flush() != nil {
			break
		}
		e.progress.show(e.keys, e.page.Progress)
		err := e.fetch(ctx, next)
		e.progress.clear()
		if err != nil {
			e.gaps = append(e.gaps, usage.Gap{Reason: interrupted, Message: "the export stopped early: " + err.Error()})
			break
		}
	}
	e.gaps = append(e.gaps, e.start.gaps(e.countedSince)...)
	_, _ = out.Write(format.end(line[:0], e.keys == 0, &admin.UsageStatus{
		Complete: len(e.gaps) == 0, Incomplete: e.gaps, Gaps: append([]admin.UsageInterval{}, e.intervals...), Caveat: e.page.Caveat,
		CountedSince: e.countedSince, PartlyCounted: e.partlyCounted,
	}))
	if err := out.Flush(); err != nil {
		return fmt.Errorf("print usage: %w", err)
	}
	if _, hasGaps := format.(usageJSON); !hasGaps {
		e.printGaps(stderr)
	}
	if _, isText := format.(usageTable); isText && e.partlyCounted {
		fmt.Fprintf(stderr, "note: counted since %s, and the period began earlier\n", e.countedSince.Format(time.RFC3339))
	}
	return e.verdict()
}

// fetch reads the page at a cursor, and collects its gaps.
func (e *export) fetch(ctx context.Context, cursor string) error {
	query := url.Values{"period": {e.period}, "cursor": {cursor}}
	if e.above != nil {
		query.Set("above", *e.above)
	}
	if e.key != "" {
		query.Set("key", e.key)
	}
	if err := e.port.Usage(ctx, e.limit, query, &e.page); err != nil {
		return err
	}
	if e.page.CountedSince.After(e.countedSince) {
		e.countedSince, e.partlyCounted = e.page.CountedSince, e.page.PartlyCounted
	}
	for _, g := range e.page.Gaps { // each page repeats the time spans with missing usage; keep the copy that ends last
		e.intervals = append(slices.DeleteFunc(e.intervals, func(known admin.UsageInterval) bool {
			hasSameCause := known.ID == g.ID && known.Reason == g.Reason && known.Node == g.Node
			isSameGap := hasSameCause && known.Accepted == g.Accepted && known.From.Equal(g.From)
			endsNoEarlier := g.To == nil || (known.To != nil && !known.To.After(*g.To))
			return isSameGap && endsNoEarlier
		}), g)
	}
	for _, g := range e.page.Incomplete {
		if g.Reason != usage.EarlierPage || len(e.gaps) == 0 {
			e.gaps = usage.AddGap(e.gaps, g)
		}
	}
	return nil
}

// printGaps lists the times in which checks may be missing. A complete report can have some.
func (e *export) printGaps(w io.Writer) {
	for _, g := range e.intervals {
		remark := ""
		if g.Accepted {
			remark = ", accepted: " + printable(g.AcceptedFor)
		} else if g.ID != "" && g.Reason.Acceptable() {
			// Print the id that is needed to accept the gap: "tokenring gaps" lists it only for quotas that are used for billing.
			remark = ", id " + printable(g.ID)
		}
		fmt.Fprintln(w, "gap: "+describeGap(g)+remark)
	}
	if e.page.Caveat != "" {
		fmt.Fprintln(w, "note:", printable(e.page.Caveat))
	}
}

// verdict returns an error with the reasons if the report is incomplete.
func (e *export) verdict() error {
	if len(e.gaps) == 0 {
		return nil
	}
	var text strings.Builder
	text.WriteString("the usage report is incomplete:")
	for _, g := range e.gaps {
		text.WriteString("\n  " + printable(g.Message))
		if g.Partitions > 0 {
			fmt.Fprintf(&text, " (partitions: %d)", g.Partitions)
		}
	}
	if slices.ContainsFunc(e.intervals, func(g admin.UsageInterval) bool { return g.ID != "" && !g.Accepted }) {
		text.WriteString("\nrun tokenring gaps to see how to close these gaps. Without keep_usage it does not list them: use tokenring gaps accept ID")
	}
	return &exitError{exitIncomplete, errors.New(text.String())}
}

// A progressLine is shown on a terminal while a page is on its way. It is cleared before rows are printed, since those may go
// to the same terminal.
type progressLine struct {
	terminal io.Writer // nil shows nothing
	width    int       // of the line that is shown
}

func progressOn(w io.Writer) progressLine {
	if writesToTerminal(w) {
		return progressLine{terminal: w}
	}
	return progressLine{}
}

func (p *progressLine) show(keys int, done float64) {
	if p.terminal == nil {
		return
	}
	text := fmt.Sprintf("%d keys", keys)
	if done > 0 {
		text += fmt.Sprintf(", %d%%", int(100*done))
	}
	p.width = len(text)
	fmt.Fprint(p.terminal, text)
}

func (p *progressLine) clear() {
	if p.terminal != nil {
		fmt.Fprintf(p.terminal, "\r%*s\r", p.width, "")
	}
}

// isTerminal reports whether a file is a character device other than the null device.
func isTerminal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(info, null)
}
