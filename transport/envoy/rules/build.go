package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

const (
	maxLevels = 32       // nesting depth of descriptors; Envoy Gateway writes up to about 20
	maxPaths  = 64 << 20 // total bytes of Rule.Path per source; a long key repeats in every rule below it
)

// New returns the rules of these domains. Two of them may have the same name only if merge is set. The error is a
// *limits.FileError with all faults of the first source that has any. The set keeps parts of the domains, which must
// not change any more.
func New(domains []*Domain, merge bool) (*Set, error) {
	s := &Set{domains: map[string]*domain{}}
	for _, from := range domains {
		b := &builder{from: from, to: s.domains[from.Name], left: maxPaths}
		if from.Name == "" {
			b.fault(from.Line, "domain", "is missing: expected the name that Envoy asks for, such as domain: shop")
		}
		if b.to == nil {
			b.to = &domain{written: place{from.Source, from.Line}}
			s.domains[from.Name] = b.to
			s.order = append(s.order, b.to)
		} else if !merge {
			b.fault(from.Line, "domain", "%.40q has rules in %v too: expected them in one file, or MERGE_DOMAIN_CONFIG=true", from.Name, b.to.written)
			b.to = &domain{} // a throwaway domain, so that the rules of the duplicate are still validated
		}
		b.level(&b.to.top, from.Descriptors, branch{path: from.Name, field: "descriptors"})
		if len(b.faults) > 0 {
			return nil, fileError(from.Source, b.faults)
		}
		for _, w := range from.Warnings {
			s.warnings = append(s.warnings, &limits.FileError{File: from.Source, Faults: []limits.Fault{w}})
		}
	}
	return s, nil
}

// A builder adds the rules of one source to a domain.
type builder struct {
	from   *Domain
	to     *domain
	left   int // bytes of the budget maxPaths that are left for further Rule.Path strings
	faults []limits.Fault
}

// A branch is what nested descriptors inherit from their ancestors.
type branch struct {
	path     string   // Rule.Path up to this level, such as shop.tenant
	field    string   // location in the file, such as descriptors[0].descriptors
	patterns []string // Rule.Patterns up to this level, with one element per ancestor even if all are ""
	shares   bool     // set if an ancestor has share_threshold, so that one of the patterns is not ""
}

func (b *builder) fault(line int, field, format string, args ...any) {
	b.faults = append(b.faults, limits.Fault{Line: line, Field: field, Message: fmt.Sprintf(format, args...)})
}

// level adds descriptors to a level.
func (b *builder) level(l *level, all []Descriptor, above branch) {
	if len(all) == 0 {
		return
	}
	if len(above.patterns) == maxLevels {
		b.fault(all[0].Line, above.field, "are on level %d: expected at most %d", maxLevels+1, maxLevels)
		return
	}
	if l.byText == nil {
		l.byText = make(map[string]*descriptor, len(all))
	}
	for i := range all {
		if len(b.faults) >= maxFaults || b.left < 0 {
			return
		}
		b.add(l, &all[i], fmt.Sprintf("%s[%d]", above.field, i), above)
	}
}

// add adds a descriptor and its children to l. field is its location in the file, for errors.
func (b *builder) add(l *level, d *Descriptor, field string, above branch) {
	text := d.Key
	if d.Value != "" {
		text += "_" + d.Value
	}
	b.check(d, field, text)
	b.left -= len(above.path) + 1 + len(text)
	if b.left < 0 {
		b.fault(d.Line, field, "the keys and values above the rules are too long: expected at most %d bytes for all paths", maxPaths)
		return
	}
	added := &descriptor{written: place{b.from.Source, d.Line}}
	if other := l.byText[text]; other != nil && d.Key != "" {
		b.fault(d.Line, field, "%.80q is given twice on this level, first in %v", text, other.written)
	} else {
		l.byText[text] = added
	}
	if strings.Contains(text, "*") {
		l.wildcards = append(l.wildcards, wildcard{newPattern(text), added})
	}
	shared := ""
	if d.ShareThreshold {
		shared = cmp.Or(d.Value, d.Key)
	}
	at := branch{
		path: above.path + "." + text, field: field + ".descriptors",
		patterns: append(slices.Clip(above.patterns), shared), shares: above.shares || shared != "",
	}
	if d.Limit != nil {
		added.rule = b.rule(d, at)
	}
	b.level(&added.below, d.Descriptors, at)
}

func (b *builder) rule(d *Descriptor, at branch) *Rule {
	r := &Rule{Limit: *d.Limit, Domain: b.from.Name, Path: at.path, Shadow: d.Shadow, Quota: d.Quota, Metadata: d.Metadata}
	if at.shares {
		r.Patterns = at.patterns
	}
	b.to.rules = append(b.to.rules, r)
	return r
}

// check validates one descriptor. text is its lookup key: "key" or "key_value".
func (b *builder) check(d *Descriptor, field, text string) {
	if d.Key == "" {
		b.fault(d.Line, field+".key", "is missing: expected the key of an entry that Envoy sends, such as key: user")
	}
	if d.ShareThreshold && !strings.Contains(text, "*") {
		b.fault(d.Line, field+".share_threshold", "needs a wildcard value: expected a * in it, such as value: /files/*")
	}
	l := d.Limit
	if l == nil {
		return
	}
	field += ".rate_limit"
	switch {
	case l.Unlimited && l.Unit != NoUnit:
		b.fault(d.Line, field+".unit", "cannot be combined with unlimited: expected one of the two")
	case l.Unlimited:
	case l.Unit == NoUnit:
		b.fault(d.Line, field+".unit", "is missing: %s, or unlimited: true", unitsAllowed)
	case l.Unit < Second || l.Unit > Week:
		b.fault(d.Line, field+".unit", "%d is not a unit: %s", l.Unit, unitsAllowed)
	}
	for i, name := range l.Replaces {
		at := fmt.Sprintf("%s.replaces[%d].name", field, i)
		if name == "" {
			b.fault(d.Line, at, "is missing: expected the name of another limit")
		} else if name == l.Name {
			b.fault(d.Line, at, "%.40q is the name of this limit itself: expected that of another", name)
		}
	}
}
