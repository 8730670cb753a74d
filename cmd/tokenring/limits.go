package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func newLimits() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "limits",
		Short: "Show and change the limits of a running cluster",
		Long: `Show and change the limits of a running cluster. A change reaches all nodes
within a second, and keys keep their usage.

Without --data, changes are lost in a full cluster restart. To keep them, export
the limits and start the nodes with serve --limits:
  tokenring limits get -o yaml > limits.yaml`,
		Example: `  tokenring limits get
  tokenring limits set api --rate 100/m
  tokenring limits apply limits.yaml`,
	}, newLimitsGet(), newLimitsSet(), newLimitsRemove(), newLimitsApply(), newLimitsSuggest())
}

func newLimitsGet() *cobra.Command {
	return newAdminCommand(&cobra.Command{
		Use:   "get [NAME]",
		Short: "Show all limits, or one with its overrides",
		Long: `Show all limits, or one with its plans and overrides. With -o yaml, the output
is a limits file for serve --limits and limits apply.`,
		Example: `  tokenring limits get
  tokenring limits get api
  tokenring limits get -o yaml > limits.yaml`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return fmt.Errorf("wrong number of arguments, %d: expected one NAME, or none for all", len(args))
			}
			return nil
		},
		ValidArgsFunction: offerLimit,
		Aliases:           otherReadVerbs("get"),
	}, getLimits, formatYAML)
}

func getLimits(c *cobra.Command, p *adminPort, args []string) error {
	var (
		all  admin.Limits
		resp adminapi.Response
		text string
		err  error
	)
	p.WantsDifferences = p.format == formatText
	if len(args) > 0 {
		var l admin.Limit
		l, resp, err = p.Limit(c.Context(), args[0])
		all.Limits, text = []admin.Limit{l}, explain(p, &l)
	} else {
		all, resp, err = p.Limits(c.Context())
		text = listLimits(all.Limits) + listDormant(p, all.Dormant)
	}
	if err != nil {
		return err
	}
	if p.format == formatYAML {
		if text, err = limitsFile(all); err != nil {
			return err
		}
		if slices.ContainsFunc(all.Limits, func(l admin.Limit) bool { return len(l.Bans)+len(l.Grants) > 0 }) {
			warn(c, "a limits file cannot contain bans and grants, so they are left out: -o json lists them")
		}
	}
	if p.format == formatText {
		var differences struct{ Warnings []string }
		_ = json.Unmarshal(resp.JSON, &differences) // it has been decoded before
		defer p.passOnWarnings(c, differences.Warnings, nil)
	}
	return show(c, p.format, resp.JSON, text)
}

// limitsFile returns limits as the text of a limits file.
func limitsFile(all admin.Limits) (string, error) {
	text, err := encodeYAML(all)
	// Build a YAML tree only if a character needs escaping: it takes far more memory than the text, and there may be a
	// million overrides.
	if err == nil && !bytes.Equal(text, escapeControls(text)) {
		var tree yaml.Node
		if err = yaml.Unmarshal(text, &tree); err == nil {
			quoteControls(&tree)
			text, err = encodeYAML(&tree)
		}
	}
	if err != nil {
		return "", fmt.Errorf("write limits file: %w", err)
	}
	return string(escapeControls(text)), nil
}

func encodeYAML(value any) ([]byte, error) {
	var b bytes.Buffer
	e := yaml.NewEncoder(&b)
	e.SetIndent(2)
	err := errors.Join(e.Encode(value), e.Close())
	return b.Bytes(), err
}

// listLimits returns a table with a row for each limit. If the table is too wide for a terminal, the column SOURCE omits the node
// on which each limit was edited.
func listLimits(all []admin.Limit) string {
	t := limitsTable(all, origin)
	if t.wraps() {
		t = limitsTable(all, func(t *admin.Terms) string { return origin(&admin.Terms{Origin: t.Origin, Changed: t.Changed}) })
	}
	return t.String()
}

func limitsTable(all []admin.Limit, source func(*admin.Terms) string) *table {
	t := newTable("NAME", "RULE", "BURST", "OVERRIDES", "SOURCE")
	for i := range all {
		l := &all[i]
		rate, burst := amounts(&l.Terms)
		t.row(l.Name, rate, burst, len(l.Overrides), source(&l.Terms))
		if more := options(l); more != "" {
			t.note(more)
		}
		for _, name := range planNames(l) {
			t.note("plan " + name + ": " + describePlan(l, name))
		}
	}
	return t
}

// listDormant returns a table of the removed limits that have left overrides behind, or "" if there is none.
func listDormant(p *adminPort, dormant map[string]int) string {
	if len(dormant) == 0 {
		return ""
	}
	t := newTable("NAME", "DORMANT OVERRIDES")
	for _, name := range slices.Sorted(maps.Keys(dormant)) {
		t.row(name, dormant[name])
	}
	return fmt.Sprintf("\n%sTheir limit was removed. They apply again when it is restored with the same kind.\n%s deletes a limit with all its overrides.\n",
		t, p.Command("limits rm NAME"))
}

// mostOverrides is how many overrides of a limit are shown. With more, the limit itself would scroll out of
// sight.
const mostOverrides = 10

// explain returns everything about one limit, with its first overrides.
func explain(p *adminPort, l *admin.Limit) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s\n", l.Name, describe(l))
	fmt.Fprintf(&b, "source: %s", origin(&l.Terms))
	if l.Changed != "" {
		fmt.Fprintf(&b, " (%s)", l.Changed)
	}
	b.WriteString("\n" + listPlans(l))
	b.WriteString(listLayers(p, l, "BANNED", l.Bans) + listLayers(p, l, "GRANTED", l.Grants))
	if len(l.Overrides) == 0 {
		return b.String()
	}
	t := newTable("KEY", "RULE", "BURST", "SOURCE")
	for i := range l.Overrides[:min(len(l.Overrides), mostOverrides)] {
		o := &l.Overrides[i]
		rate, burst := amounts(&o.Terms)
		t.row(printable(o.Key), rate, burst, origin(&o.Terms))
		if more := options(&admin.Limit{Terms: o.Terms}); more != "" {
			t.note(more)
		}
	}
	fmt.Fprintf(&b, "\n%s", t)
	if more := len(l.Overrides) - mostOverrides; more > 0 {
		fmt.Fprintf(&b, "and %d more: %s shows all\n", more, p.Command("limits get "+l.Name+" -o yaml"))
	}
	if n := countExpired(l.Overrides); n > 0 {
		fmt.Fprintf(&b, "%s expired: %s deletes one\n", count(n, "override"), p.Command("limits rm "+l.Name+" --key KEY"))
	}
	return b.String()
}

// listLayers returns a table of the first bans or grants of a limit after an empty line, or "" if it has none.
func listLayers(p *adminPort, l *admin.Limit, heading string, all []admin.Layer) string {
	if len(all) == 0 {
		return ""
	}
	t := newTable(heading, "EXPIRES")
	if all[0].Amount > 0 {
		t = newTable(heading, "EXPIRES", "AMOUNT")
	}
	for _, y := range all[:min(len(all), mostOverrides)] {
		if cells := []any{printable(y.Key), cmp.Or(y.Expires, never)}; y.Amount > 0 {
			t.row(append(cells, int(y.Amount))...)
		} else {
			t.row(cells...)
		}
	}
	if more := len(all) - mostOverrides; more > 0 {
		return fmt.Sprintf("\n%sand %d more: %s shows all\n", t, more, p.Command("limits get "+l.Name+" -o json"))
	}
	return "\n" + t.String()
}

// amounts returns the rate and the burst for the columns of a table. The burst is an int if there is one, and
// "-" if not.
func amounts(t *admin.Terms) (rate string, burst any) {
	switch {
	case t.Quota != "":
		return "quota " + t.Quota, "-"
	case t.Concurrent != 0:
		return fmt.Sprintf("concurrent %d", t.Concurrent), "-"
	case t.Window != "":
		return "window " + t.Window, "-"
	case t.Plan != "":
		return "plan " + t.Plan, "-"
	case t.Unlimited:
		return "unlimited", "-"
	case t.Burst == nil: // an override that leaves the parameters to the limit, or to the caller's plan
		return "as the limit", "-"
	case t.Rate == "":
		return "-", int(*t.Burst)
	}
	return t.Rate, int(*t.Burst)
}

// terms returns the rate and the burst as a text.
func terms(t *admin.Terms) string {
	rate, burst := amounts(t)
	switch {
	case burst == "-":
		return rate
	case t.Rate == "":
		return "burst 0, which denies everything"
	case burst == 0:
		return rate + ", burst 0, which denies everything"
	}
	return fmt.Sprintf("%s, burst %d", rate, burst)
}

// options formats the settings of a limit or an override as "field: value", except for plans and for the parameters (rate, burst,
// quota and so on), which the function terms formats.
func options(l *admin.Limit) string {
	var all []string
	s := specOf(l)
	s.Plans = nil
	s.Plan = nil
	s.Then = nil
	for f := range limits.Fields(anyScope) {
		if v := f.Of(&s); v.Given() && f.Scope&limits.InPlan == 0 { // the function terms shows the fields that a plan can have
			all = append(all, f.Name+": "+v.String())
		}
	}
	if l.Expired {
		all = append(all, "expired")
	}
	if l.Resumes != nil {
		for _, r := range *l.Resumes {
			later := following(&admin.Terms{Then: &r.Then})
			later.Expires = r.Expires
			all = append(all, "then "+describeOverride(&admin.Override{Terms: later}))
		}
	}
	if l.Then != nil {
		all = append(all, "then "+describeOverride(&admin.Override{Terms: following(&l.Terms)}))
	}
	return strings.Join(all, ", ")
}

// describe returns all settings of a limit but its name, plans and overrides. Callers compare the texts to detect a
// change.
func describe(l *admin.Limit) string {
	if more := options(l); more != "" {
		return terms(&l.Terms) + ", " + more
	}
	return terms(&l.Terms)
}

// describeOverride returns all settings of an override but its key.
func describeOverride(o *admin.Override) string {
	if o.AnchorDay == 0 && o.Expires == "" {
		return terms(&o.Terms) // options is slow, and there may be a million overrides
	}
	return describe(&admin.Limit{Terms: o.Terms})
}

// origin returns where a limit or an override comes from: the kind of source, the node and the age.
func origin(t *admin.Terms) string {
	const longestID = 16 // characters
	from := t.Origin
	if t.Node != "" {
		from += " at " + short(t.Node, longestID)
	}
	if changed, err := time.Parse(time.RFC3339, t.Changed); err == nil {
		from += ", " + ago(time.Since(changed))
	}
	return from
}

// ago returns a short text for an age. d may be negative because of clock skew, and then counts as 0.
func ago(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds ago", max(d, 0)/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%dm ago", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh ago", d/time.Hour)
	}
	return fmt.Sprintf("%dd ago", d/(24*time.Hour))
}

// shownKey returns the key to print: its hash if the node has responded with one, as for secret keys, or else the typed key.
func shownKey(typed, fromNode string) string {
	if bucket.IsDigest(fromNode) {
		return fromNode
	}
	return printable(typed)
}

// printable returns a key for a terminal. The key gets quotes if it has characters that a terminal does not
// show, or if it could be taken for another key or for several columns.
func printable(key string) string {
	ambiguous := strings.HasPrefix(key, `"`) || strings.Join(strings.Fields(key), " ") != key
	if ambiguous || strings.ContainsFunc(key, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(key)
	}
	return key
}
