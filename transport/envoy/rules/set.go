package rules

import (
	"fmt"
	"iter"

	"github.com/tokenring/tokenring/node/limits"
)

// A Set has the rules of all domains. It never changes.
type Set struct {
	domains  map[string]*domain
	order    []*domain
	warnings []*limits.FileError
}

type domain struct {
	top     level
	rules   []*Rule
	written place
}

// A place is where something was written, for errors.
type place struct {
	source string
	line   int // 0 if the source has no lines
}

func (p place) String() string {
	if p.line == 0 {
		return p.source
	}
	return fmt.Sprintf("%s:%d", p.source, p.line)
}

// A level has sibling descriptors, indexed by "key" or "key_value". So the key a with the value b_c is the same as the
// key a_b with the value c.
type level struct {
	byText    map[string]*descriptor
	wildcards []wildcard // in the order of the file
}

type wildcard struct {
	pattern pattern
	to      *descriptor
}

type descriptor struct {
	rule    *Rule // nil if nothing is limited here
	below   level
	written place
}

// Has reports whether there are rules for a domain.
func (s *Set) Has(domain string) bool { return s.domains[domain] != nil }

// Domains returns how many domains there are.
func (s *Set) Domains() int { return len(s.domains) }

// Warnings returns what is valid in the files, but probably a mistake. Each FileError holds a single warning.
func (s *Set) Warnings() []*limits.FileError { return s.warnings }

// Match returns the rule that limits a descriptor, or nil if none does. It takes the first match at each level, and
// does not backtrack.
func (s *Set) Match(domain string, entries []Entry) *Rule {
	d := s.domains[domain]
	if d == nil {
		return nil
	}
	var room [512]byte // on the stack, so that only longer entries allocate
	at, rule := &d.top, (*Rule)(nil)
	for _, e := range entries {
		hit := at.find(room[:0], e)
		if hit == nil {
			return nil
		}
		at, rule = &hit.below, hit.rule
	}
	return rule
}

// find returns the descriptor for an entry, or nil. room is a scratch buffer.
func (l *level) find(room []byte, e Entry) *descriptor {
	if len(l.byText) == 0 {
		return nil
	}
	text := append(append(append(room, e.Key...), '_'), e.Value...)
	if d := l.byText[string(text)]; d != nil {
		return d
	}
	for i := range l.wildcards {
		if l.wildcards[i].pattern.match(text) {
			return l.wildcards[i].to
		}
	}
	return l.byText[e.Key]
}

// Rules returns all rules with a limit, domain by domain.
func (s *Set) Rules() iter.Seq[*Rule] {
	return func(yield func(*Rule) bool) {
		for _, d := range s.order {
			for _, r := range d.rules {
				if !yield(r) {
					return
				}
			}
		}
	}
}
