package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func newLimitsApply() *cobra.Command {
	var prune, dryRun bool
	c := newAdminCommand(&cobra.Command{
		Use:   "apply FILE",
		Short: "Apply a limits file to a running cluster",
		Long: `Apply a limits file to a running cluster. Use - to read standard input. If the
file has an error, nothing changes. Limits and overrides that are not in the
file are kept, unless --prune is given. A limit that is in the file loses the
fields that the file omits.`,
		Example: `  tokenring limits apply limits.yaml
  tokenring limits apply --prune --dry-run limits.yaml
  tokenring limits apply --prune limits.yaml
  tokenring limits get -o yaml | tokenring limits apply --admin 10.0.0.1:8082 -`,
		Args:              exactArguments,
		ValidArgsFunction: limitsFiles,
	}, func(c *cobra.Command, p *adminPort, args []string) error {
		data, set, err := readLimits(c, args[0])
		if err != nil {
			return err
		}
		printWarnings(c, args[0], set.Warnings())
		if dryRun {
			return previewLimits(c, p, data, prune)
		}
		return applyLimits(c, p, data, set, prune)
	})
	c.Flags().BoolVar(&prune, "prune", false, "delete limits and overrides that are not in the file")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "print the changes without applying them")
	addDiscardFlag(c)
	return c
}

func applyLimits(c *cobra.Command, p *adminPort, data []byte, set *limits.Set, prune bool) error {
	before, _, err := p.Limits(c.Context())
	if err != nil {
		return err
	}
	after, resp, err := p.ApplyLimits(c.Context(), data, prune)
	if err != nil {
		return err
	}
	said := slices.Clone(set.Warnings())
	for _, l := range after.Limits {
		at, existed := slices.BinarySearchFunc(before.Limits, l.Name, func(l admin.Limit, name string) int { return strings.Compare(l.Name, name) })
		if existed {
			for _, w := range editWarnings(&before.Limits[at], &l) {
				warn(c, "%s: %s: %s", l.Name, w.Field, w.Message)
				said = append(said, w)
			}
		}
	}
	// Add the warnings that only the node can give: those that depend on its backend, or on limits that are not in the file.
	for _, text := range after.Warnings {
		isSaid := func(w limits.Fault) bool { return strings.HasSuffix(text, w.Message) }
		if text != p.warning && !slices.ContainsFunc(said, isSaid) {
			warn(c, "%s", text)
		}
	}
	text := droppedLines(after.Dropped) + changes(before.Limits, after.Limits)
	if prune {
		for _, name := range slices.Sorted(maps.Keys(before.Dormant)) {
			text += fmt.Sprintf("%s: dormant overrides: %d deleted or replaced\n", name, before.Dormant[name])
		}
	}
	if n := countMissing(set, after.Limits); n > 0 && !prune {
		text += fmt.Sprintf("limits or overrides that are not in the file and stay: %d; --prune deletes them, unless --protect-usage keeps them\n", n)
	}
	return show(c, p.format, resp.JSON, text)
}

// countMissing counts the limits that a file lacks, plus the overrides that it lacks for the limits that it has.
func countMissing(file *limits.Set, all []admin.Limit) int {
	inFile := map[limits.ID]bool{}
	for e := range file.Entries() {
		inFile[e.ID] = true
	}
	n := 0
	for _, l := range all {
		if !inFile[limits.ID{Limit: l.Name}] {
			n++
			continue
		}
		for _, o := range l.Overrides {
			if !inFile[limits.ID{Limit: l.Name, Key: o.Key}] {
				n++
			}
		}
	}
	return n
}

// readLimits reads a limits file, or standard input if its name is -. The error lists every mistake in the file.
func readLimits(c *cobra.Command, file string) (data []byte, set *limits.Set, err error) {
	if file == "-" {
		data, err = io.ReadAll(c.InOrStdin())
	} else {
		data, err = os.ReadFile(file)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read limits file: %w", err)
	}
	set, err = limits.Parse(data, limits.Allow)
	return data, set, daemon.InFile(nameOf(file), err)
}

// nameOf returns the name of a file for errors.
func nameOf(file string) string {
	if file == "-" {
		return "standard input"
	}
	return file
}

// changes returns a line for each limit that has changed, and a last one with the numbers of changed and
// unchanged limits.
func changes(before, after []admin.Limit) string {
	old := map[string]*admin.Limit{}
	for i := range before {
		old[before[i].Name] = &before[i]
	}
	var lines []string
	same := 0
	for i := range after {
		l := &after[i]
		if line := change(old[l.Name], l); line != "" {
			lines = append(lines, line)
		} else {
			same++
		}
		delete(old, l.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		lines = append(lines, name+": deleted")
	}
	return strings.Join(append(lines, fmt.Sprintf("%d changed, %d as before", len(lines), same)), "\n") + "\n"
}

// change returns the differences of one limit, or "" if there are none. was is nil if the limit is new.
func change(was, is *admin.Limit) string {
	lines := limitChanges(is.Name, was, is)
	if was == nil {
		was = &admin.Limit{}
	}
	old := map[string]string{}
	for i := range was.Overrides {
		old[was.Overrides[i].Key] = describeOverride(&was.Overrides[i])
	}
	added, changed := 0, 0
	for i := range is.Overrides {
		o := &is.Overrides[i]
		if before, there := old[o.Key]; !there {
			added++
		} else if before != describeOverride(o) {
			changed++
		}
		delete(old, o.Key)
	}
	if added+changed+len(old) > 0 {
		lines = append(lines, fmt.Sprintf("%s: overrides: %d new, %d changed, %d deleted", is.Name, added, changed, len(old)))
	}
	return strings.Join(lines, "\n")
}

// limitChanges returns a line if the limit itself has changed, and one for each plan that has. was is nil if the limit
// is new.
func limitChanges(name string, was, is *admin.Limit) (lines []string) {
	if was == nil {
		was, lines = &admin.Limit{}, []string{compare(name, "", describe(is))}
	} else if describe(was) != describe(is) {
		lines = []string{compare(name, describe(was), describe(is))}
	}
	return append(lines, planChanges(name, was, is)...)
}
