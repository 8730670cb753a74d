package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/admin"
)

// This file has what key show says beyond the state of a bucket: the rule of the key, and its recent events.

// describeRule returns the parameters and the options that decide a check.
func describeRule(r *adminapi.AppliedRule) string {
	text := r.Parameters
	if r.Lockout != "" {
		text += ", lockout " + r.Lockout
	}
	if r.MaxPause != "" {
		text += ", max_pause " + r.MaxPause
	}
	if r.ColocateWith != "" {
		text += ", colocate_with " + r.ColocateWith
	}
	if r.Shadow {
		text += ", in shadow mode"
	}
	return text
}

// explainRule returns the lines about the rule of a key, or "" if the node has sent none.
func explainRule(k *adminapi.KeyState) string {
	r := k.Rule
	if r == nil {
		return ""
	}
	text := "\n"
	line := func(name, value string) { text += fmt.Sprintf("%-9s %s\n", name+":", value) }
	line("rule", describeRule(r))
	line("limit", k.Limit+", "+originOf(&r.Limit))
	if o := r.Override; o != nil {
		until := ""
		if o.Expires != "" {
			until = " until " + o.Expires
		}
		line("override", "for "+printable(o.Key)+until+", "+originOf(&o.Terms))
	}
	if r.PlanFrom != "" {
		sources := map[string]string{"override": "assigned by the override", "request": "named with --plan", "last_check": "named by the last check that counted"}
		line("plan", k.Plan+", "+sources[r.PlanFrom])
	}
	if y := k.Grant; y != nil {
		line("grant", originOf(&admin.Terms{Changed: y.Changed, By: y.By}))
	}
	if y := k.Ban; y != nil {
		line("ban", originOf(&admin.Terms{Changed: y.Changed, By: y.By}))
	}
	return text
}

// originOf says where a limit, an override, a grant or a ban comes from.
func originOf(t *admin.Terms) string {
	text := "set by command"
	switch t.Origin {
	case "built-in":
		return "built in"
	case "file":
		text = "from the limits file"
	}
	if t.By != "" {
		text += " with the token " + printable(t.By)
	}
	if t.Node != "" {
		text += " on " + t.Node
	}
	if t.Changed != "" {
		text += " at " + t.Changed
	}
	return text
}

// eventKey returns the key by which to query events: normally the one in the node's response, which may be hashed. An IP address
// stays as it was typed, since a query for an IPv6 address also finds the events of its network.
func eventKey(k *adminapi.KeyState, typed string) string {
	if _, err := netip.ParseAddr(typed); err == nil {
		return typed
	}
	return k.Key
}

// recentEvents are the latest events of a key.
type recentEvents struct{ *adminapi.EventPage }

func (p *adminPort) recentEvents(ctx context.Context, limit, key string) (recentEvents, error) {
	page, err := p.Events(ctx, url.Values{"limit": {limit}, "key": {key}, "order": {"newest"}, "page_size": {"100"}})
	return recentEvents{page}, err
}

// addTo adds the events to the JSON object of a key.
func (r recentEvents) addTo(state []byte) []byte {
	events, _ := json.Marshal(r.Raw) // cannot fail, since it has been parsed
	return fmt.Appendf(state[:len(state)-1], `,"events":%s,"events_complete":%t}`, events, r.Complete)
}

// pastLocks removes the words "locked" and "paused" from past events, since scripts search the output of key show for them
// to learn the key's current state.
var pastLocks = strings.NewReplacer(
	"locked out until", "began a lockout until", ": locked", ": lockout",
	"paused until", "began a pause until",
)

// summary lists the first few events, with the denials of all nodes together.
func (r recentEvents) summary(p *adminPort, limit, key string) string {
	const most = 10
	all, text := foldDenials(r.Events), "\nRecent events, the newest first:\n"
	if len(all) == 0 {
		text = "\nNo denials, lockouts, pauses or thresholds since " + localTime(r.Begins) + ".\n"
	}
	for _, e := range all[:min(len(all), most)] {
		text += fmt.Sprintf("  %s  %s\n", localTime(e.Time), pastLocks.Replace(describeEvent(&e)))
	}
	if len(all) > most || r.More {
		text += "All of them: " + p.Command("events "+input.ShellWord(limit)+" "+input.ShellWord(key)) + "\n"
	}
	for _, gap := range r.Gaps {
		text += "Incomplete: " + printable(gap.Message) + ".\n"
	}
	return text
}

// foldDenials joins equal denials that different nodes have counted, or that follow each other closely. The newest come first.
func foldDenials(events []adminapi.Event) (all []adminapi.Event) {
	const pause = time.Minute
	for _, e := range events {
		at := slices.IndexFunc(all, func(later adminapi.Event) bool {
			return e.Type == "denied" && later.Denial == e.Denial && later.Plan == e.Plan && later.Time.Sub(e.LastTime) < pause
		})
		if at < 0 {
			all = append(all, e)
			continue
		}
		all[at].Count += e.Count
		if e.Time.Before(all[at].Time) {
			all[at].Time = e.Time
		}
	}
	return all
}
