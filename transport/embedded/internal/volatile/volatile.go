// Package volatile warns operators when long-lived usage, such as that of a monthly quota, is kept only in memory and
// would be lost in a full cluster restart.
package volatile

import (
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// longPeriod is the shortest period for which losing usage is worth a warning. It is 23 hours so that it includes a
// daily quota on the day when daylight saving time begins.
const longPeriod = 23 * time.Hour

// A Warner warns that long-lived usage would be lost in a full restart, on a node that keeps its buckets only in
// memory. A node with a data directory or the Redis backend has a nil Warner, whose methods do nothing.
type Warner struct {
	log *slog.Logger

	mu     sync.Mutex      // guards warned
	warned map[string]bool // the names of the limits for which a warning has been logged
}

// New returns a Warner that writes to log.
func New(log *slog.Logger) *Warner {
	return &Warner{log: log, warned: map[string]bool{}}
}

// LimitsOf yields the name and the parameters of each limit in a set, ignoring overrides.
func LimitsOf(set *limits.Set) iter.Seq2[string, bucket.Limit] {
	return func(yield func(string, bucket.Limit) bool) {
		for name := range set.Names() {
			if r := set.Resolve(name, ""); r != nil && !yield(name, r.Limit) {
				return
			}
		}
	}
}

// WarnAbout logs a warning for the limits with a quota, window or lockout of a day or longer. It names each limit only
// once in the life of the process.
func (w *Warner) WarnAbout(all iter.Seq2[string, bucket.Limit]) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	namesByFeature := map[string][]string{}
	for name, l := range all {
		if feature := longLivedFeature(l); feature != "" && !w.warned[name] {
			namesByFeature[feature] = append(namesByFeature[feature], name)
			w.warned[name] = true
		}
	}
	for _, feature := range slices.Sorted(maps.Keys(namesByFeature)) {
		w.log.Warn("a "+feature+" of a day or longer runs without --data, so its usage is lost when all nodes stop",
			"limits", input.Cut(strings.Join(namesByFeature[feature], ","), 200))
	}
}

// BilledQuotas returns the names of up to five quotas that retain usage for billing (keep_usage), whose usage reports a
// full cluster restart would lose.
func (w *Warner) BilledQuotas(set *limits.Set) (names []string) {
	if w == nil {
		return nil
	}
	for name, l := range LimitsOf(set) {
		if l.Billing().Keep > 0 && len(names) < 5 {
			names = append(names, name)
		}
	}
	return names
}

// longLivedFeature names the feature that makes a limit keep the state of a key for a day or longer, or returns "".
func longLivedFeature(l bucket.Limit) string {
	switch {
	case l.IsQuota() && l.FillTime() >= longPeriod:
		return "quota"
	case l.IsWindow() && l.FillTime() >= longPeriod:
		return "window"
	case l.Options().Lockout >= longPeriod:
		return "lockout"
	}
	return ""
}
