package daemon

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/tokenring/tokenring/input"
)

// A warner receives warnings with pairs of a name and a value. *slog.Logger and *notes implement it.
type warner interface {
	Warn(text string, pairs ...any)
	Error(text string, pairs ...any)
}

// standingWarnings logs warnings about flags and files, and keeps them so that "tokenring doctor" can list the current ones. It is
// safe for concurrent use. A nil *standingWarnings only logs.
type standingWarnings struct {
	rules sync.Map // a func(warner) for each subject
}

// set runs rule, a function that emits the current warnings about a subject, and logs them. It stores rule in place of the
// subject's earlier one. Each call of list runs the rule again, possibly concurrently.
func (s *standingWarnings) set(subject string, log *slog.Logger, rule func(warner)) {
	if s != nil {
		s.rules.Store(subject, rule)
	}
	rule(log)
}

// list returns the current warnings.
func (s *standingWarnings) list() (all []string) {
	const perSubject = 10
	for subject, rule := range s.rules.Range {
		var found notes
		rule.(func(warner))(&found)
		if len(found) > perSubject {
			found = append(found[:perSubject], fmt.Sprintf("%s: the log has %d more warnings", subject, len(found)-perSubject))
		}
		all = append(all, found...)
	}
	slices.Sort(all)
	return all
}

type notes []string

func (n *notes) Error(text string, pairs ...any) { n.Warn(text, pairs...) }

func (n *notes) Warn(text string, pairs ...any) {
	var about []string
	for pair := range slices.Chunk(pairs, 2) {
		about = append(about, fmt.Sprintf("%v=%v", pair...))
	}
	if len(about) > 0 {
		text += " (" + strings.Join(about, " ") + ")"
	}
	*n = append(*n, input.Cut(text, 1000))
}
