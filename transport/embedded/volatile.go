package embedded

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

// volatile warns of usage that is only in memory. A nil one stands for a node with --data or Redis, and does nothing.
type volatile struct {
	log *slog.Logger

	mu     sync.Mutex // guards warned
	warned map[string]bool
}

// longQuota is the period from which a full cluster restart hands out a noticeable number of tokens.
const longQuota = 23 * time.Hour // a day on which clocks are set forward

func (n *Node) newVolatile() *volatile {
	if n.config.Data != nil || n.config.Backend == BackendRedis {
		return nil
	}
	return &volatile{log: n.log, warned: map[string]bool{}}
}

// limitsOf yields the limits of a set by name.
func limitsOf(set *limits.Set) iter.Seq2[string, bucket.Limit] {
	return func(yield func(string, bucket.Limit) bool) {
		for name := range set.Names() {
			if r := set.Resolve(name, ""); r != nil && !yield(name, r.Limit) {
				return
			}
		}
	}
}

// warnOf warns once of each long quota, window or lockout among some limits.
func (v *volatile) warnOf(all iter.Seq2[string, bucket.Limit]) {
	if v == nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	names := map[string][]string{}
	for name, l := range all {
		if what := longLived(l); what != "" && !v.warned[name] {
			names[what], v.warned[name] = append(names[what], name), true
		}
	}
	for _, what := range slices.Sorted(maps.Keys(names)) {
		v.log.Warn("a "+what+" of a day or longer runs without --data, so its usage is lost when all nodes stop",
			"limits", input.Cut(strings.Join(names[what], ","), 200))
	}
}

// billed returns the names of the first few billed quotas.
func (v *volatile) billed(set *limits.Set) (names []string) {
	if v == nil {
		return nil
	}
	for name, l := range limitsOf(set) {
		if l.Billing().Keep > 0 && len(names) < 5 {
			names = append(names, name)
		}
	}
	return names
}

// longLived returns what makes a limit remember a key for a day or longer, or "".
func longLived(l bucket.Limit) string {
	switch {
	case l.IsQuota() && l.FillTime() >= longQuota:
		return "quota"
	case l.IsWindow() && l.FillTime() >= longQuota:
		return "window"
	case l.Options().Lockout >= longQuota:
		return "lockout"
	}
	return ""
}

// warnOfLastStop is called when the node has handed over all that other nodes would take.
func (n *Node) warnOfLastStop() {
	if n.volatile == nil || n.notHandedOver() != nil { // Close reports that
		return
	}
	if used := n.buckets.InUse(); used > 0 {
		n.log.Warn("this is the last node, and no other takes over its buckets: without --data their usage is lost", "buckets", used)
	}
}
