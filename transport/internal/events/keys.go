package events

import (
	"net/url"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// selectsKey reports whether an event's key passes the key filter of q. The key of a rule for Envoy is a whole
// descriptor, such as "shop remote_address=203.0.113.7", of which an operator may know only one value.
func (q *request) selectsKey(limit, key string) bool {
	named := func(key string) bool { return slices.Contains(q.Keys, xxhash.Sum64String(key)) }
	if q.Keys == nil || named(key) {
		return true
	}
	if !strings.HasPrefix(limit, "envoy:") {
		return false
	}
	for entry := range strings.SplitSeq(key, " ") {
		_, escaped, isEntry := strings.Cut(entry, "=")
		if value, err := url.PathUnescape(escaped); isEntry && err == nil && named(value) {
			return true
		}
	}
	return false
}
