package limits

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
)

// Differences says how and why the limits in force differ from this node's limits file, with one text for each limit that does.
// It looks at the named limit, or at all if the name is "". Overrides that the file lacks do not count.
func (r *Registry) Differences(name string) (all []string) {
	r.mu.Lock()
	current, file := r.set, r.file
	r.mu.Unlock()
	hasFile := slices.ContainsFunc(file.names, func(name string) bool { return file.limits[name].entry.Origin == FromFile })
	if !hasFile {
		return nil
	}
	names := []string{name}
	if name == "" {
		names = slices.Compact(slices.Sorted(slices.Values(slices.Concat(current.names, file.names))))
	}
	for _, name := range names {
		if text := differenceOf(name, current, file); text != "" {
			all = append(all, fmt.Sprintf("limit %q %s", name, text))
		}
	}
	return all
}

func differenceOf(name string, current, file *Set) string {
	id := ID{Limit: name}
	switch is, wanted := current.stored(id), file.stored(id); {
	case is == nil && wanted == nil:
		return ""
	case is == nil:
		return "is in the limits file, but deleted: " + current.causeOf(id)
	case wanted == nil:
		return "is not in the limits file: " + current.causeOf(id)
	case is.Terms != wanted.Terms:
		return "differs from the limits file in " + differingFields(is.fields(), wanted.fields()) + ": " + current.causeOf(id)
	}
	changed, find := 0, current.aliasFinder()
	for e := range file.EntriesOf(name) {
		if is := find(e.ID); is == nil || (is.Version > 0 && is.Terms != e.Terms) {
			changed++
		}
	}
	if changed == 0 {
		return ""
	}
	return fmt.Sprintf("differs from the limits file in %d of its overrides: commands or another node's file have changed them", changed)
}

func differingFields(is, wanted Spec) string {
	const longest = 80 // plans can be much longer
	var all []string
	for f := range Fields(InLimit) {
		if got, want := f.Of(&is).String(), f.Of(&wanted).String(); got != want {
			all = append(all, fmt.Sprintf("%s (%s, not %s)", f.Name, input.Cut(cmp.Or(got, "unset"), longest), input.Cut(cmp.Or(want, "unset"), longest)))
		}
	}
	return strings.Join(all, ", ")
}

// causeOf says what has given a limit its present state.
func (s *Set) causeOf(id ID) string {
	e := s.lastWritten(id)
	if e == nil || s.isRefused(id) {
		return "--protect-usage keeps the definition under which its usage was billed"
	}
	at := time.Unix(e.Time, 0).UTC().Format(time.RFC3339)
	if e.Origin == FromFile {
		return fmt.Sprintf("the limits file of %s has applied since %s", e.Node, at)
	}
	return fmt.Sprintf("a command on %s has taken precedence since %s", e.Node, at)
}
