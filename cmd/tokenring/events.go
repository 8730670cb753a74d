package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// followEvery is how often events --follow polls.
const followEvery = time.Second

func newEvents() *cobra.Command {
	var r eventReader
	c := newAdminCommand(&cobra.Command{
		Use:   "events [LIMIT [KEY]]",
		Short: "List denials, lockouts, pauses and crossed quota thresholds",
		Long: `List the denials, lockouts, pauses and crossed quota thresholds (notify_at) of
all nodes, the oldest first. Nodes keep events for 24 hours, or as set by serve
--events. Each node combines repeated denials of a key into one event. For a
limit with "secret: true", KEY is the key or its digest.

With -o json, the output is one object, as from GET /v1/events. With --follow it
is one line of JSON for each event.`,
		Example: `  tokenring events api user:123 --since 2h
  tokenring events --type locked,threshold --follow
  tokenring events --key alice -o json`,
		Annotations:       exits("0 complete, or --follow was interrupted; 1 error; 2 incomplete"),
		ValidArgsFunction: offerLimit,
	}, r.run)
	c.Flags().StringSliceVar(&r.types, "type", nil, "only these `types`: denied, locked, paused or threshold")
	complete(c, "type", "denied", "locked", "paused", "threshold")
	r.addTo(c, "only the events of this `key`; without LIMIT, in all limits")
	c.Flags().StringVar(&r.since, "since", "", "only events after this `time`, such as 2h, yesterday or 2027-03-01T09:00:00Z")
	c.Flags().BoolVarP(&r.follow, "follow", "f", false, "keep printing new events until interrupted")
	return c
}

// An eventReader is one run of tokenring events.
type eventReader struct {
	filter
	types  []string
	since  string
	follow bool

	all  adminapi.EventPage // what -o json prints at the end
	seen map[string]bool    // the warnings about missing events that were printed, and that the node still reports
}

func (r *eventReader) run(c *cobra.Command, p *adminPort, _ []string) error {
	if err := refuseEmpty(c, "type", "since"); err != nil {
		return err
	}
	r.since = plainSince(r.since, time.Now())
	query := url.Values{"type": {strings.Join(r.types, ",")}, "since": {r.since}, "key": {r.key}}
	if r.limit != "" {
		query.Set("limit", r.limit)
	}
	end, err := p.KeepAlive()
	if err != nil {
		return err
	}
	defer end()
	r.all, r.seen = adminapi.EventPage{Raw: []json.RawMessage{}, Gaps: []adminapi.EventGap{}, Complete: true}, map[string]bool{}
	for ctx, found := c.Context(), 0; ; {
		page, err := p.Events(ctx, query)
		_, refused := errors.AsType[*adminapi.Error](err)
		switch {
		case err == nil:
			if err := r.print(c, p.format, page); err != nil {
				return err
			}
			found += len(page.Raw)
			query.Set("cursor", page.NextCursor)
			if page.More {
				continue
			} else if !r.follow {
				return r.finish(c, p.format, found)
			}
		case r.follow && ctx.Err() != nil:
		case !r.follow || refused || !query.Has("cursor"):
			return err
		default: // the node may be restarting, and the next poll resumes at the cursor
			r.warnOf(c, []adminapi.EventGap{{Message: err.Error()}})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(followEvery):
		}
	}
}

func (r *eventReader) print(c *cobra.Command, format string, page *adminapi.EventPage) error {
	var text strings.Builder
	for i, e := range page.Events {
		switch {
		case format != formatJSON:
			fmt.Fprintf(&text, "%s  %s  %s  %s  %s\n", localTime(e.Time), e.Node, e.Limit, printable(e.Key), describeEvent(&e))
		case r.follow:
			fmt.Fprintf(&text, "%s\n", escapeControls(page.Raw[i]))
		default:
			r.all.Raw = append(r.all.Raw, page.Raw[i])
		}
	}
	if _, err := io.WriteString(c.OutOrStdout(), text.String()); err != nil {
		return fmt.Errorf("print events: %w", err)
	}
	r.all.NextCursor = page.NextCursor
	r.all.Begins = page.Begins
	r.all.Complete = r.all.Complete && page.Complete
	r.warnOf(c, page.Gaps)
	return nil
}

// warnOf prints each of the node's warnings about missing events (gaps) once. With --follow, a gap that ends and recurs is printed
// again.
func (r *eventReader) warnOf(c *cobra.Command, gaps []adminapi.EventGap) {
	seen := r.seen
	if r.follow {
		r.seen = map[string]bool{}
	}
	for _, gap := range gaps {
		id := gap.Reason + " " + gap.Node + " " + gap.Limit + " " + gap.Type // without the message, which can change with each poll
		if !seen[id] && !r.seen[id] {
			warn(c, "%s", printable(gap.Message))
			if !r.follow {
				r.all.Gaps = append(r.all.Gaps, gap)
			}
		}
		r.seen[id] = true
	}
}

func (r *eventReader) finish(c *cobra.Command, format string, found int) error {
	text := ""
	if found == 0 {
		text = "No events were found. "
	}
	if found == 0 || isBefore(r.since, r.all.Begins) {
		text += "Events are available from " + localTime(r.all.Begins) + ".\n"
	}
	answer, _ := json.Marshal(r.all) // cannot fail, since it has been parsed
	if err := show(c, format, answer, text); err != nil || r.all.Complete {
		return err
	}
	return &exitError{code: exitIncomplete}
}
