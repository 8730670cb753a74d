package limits

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Dropped describes each setting that a change removes, rather than giving it another value.
func (c *Change) Dropped() (all []string) {
	switch {
	case c.Before == nil:
		return nil
	case c.Before.layer() != "":
		if c.After == nil || c.After.cutsShort(c.Before) {
			all = []string{c.Before.Describe()}
		}
		return all
	case c.After == nil:
		return []string{c.Before.Describe()}
	case c.Key == "":
		return droppedFields(&c.Before.Terms, &c.After.Terms)
	}
	now := time.Now()
	temporary, permanent := c.Before.parts(now)
	first, then := c.After.parts(now)
	stay := c.After.Resumed()
	if first != nil {
		stay = append(stay, *first)
	}
	before := c.Before.Resumed()
	if temporary != nil && (then == nil || first != nil || !sameNumbers(*temporary, *then)) { // it may have become permanent
		before = append([]Terms{*temporary}, before...)
	}
	for _, t := range before {
		ends := t.Extras.Terms().expiry()
		if !slices.ContainsFunc(stay, func(next Terms) bool {
			at := next.Extras.Terms().expiry()
			return at == ends || at > ends && sameNumbers(t, next)
		}) {
			all = append(all, (&Entry{Terms: t}).Describe())
		}
	}
	switch {
	case permanent == nil:
	case then == nil:
		all = append(all, (&Entry{Terms: *permanent}).Describe())
	default:
		all = append(all, droppedFields(permanent, then)...)
	}
	return all
}

// cutsShort reports whether a grant has fewer tokens than the one that it replaces, or ends more than a minute earlier.
func (e *Entry) cutsShort(before *Entry) bool {
	is, was := e.Extras.Terms(), before.Extras.Terms()
	return is.Grant < was.Grant || cmp.Or(is.expiry(), forever) < cmp.Or(was.expiry(), forever)-int64(time.Minute)
}

func droppedFields(before, after *Terms) (all []string) {
	was, is := before.fields(), after.fields()
	for f := range Fields(InLimit | InOverride) {
		switch v := f.Of(&was); {
		case !v.Given():
		case f.Name == "plans":
			old, _ := ParsePlans(*was.Plans) // entries are validated when they are read
			kept, _ := ParsePlans(after.Extras.Terms().Plans)
			for _, name := range slices.Sorted(maps.Keys(old)) {
				if _, ok := kept[name]; !ok {
					all = append(all, "plan "+name)
				}
			}
		case f.Of(&is).Given():
		case v.Switch != nil:
			all = append(all, f.Name)
		default:
			all = append(all, f.Name+" "+v.String())
		}
	}
	return all
}
