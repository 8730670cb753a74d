package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/node/limits"
)

// This file has the conditional requests of RFC 9110. A tag is the same on all nodes that have the same entry.

var errChanged = errors.New("the entry is not as If-Match or If-None-Match expects, so nothing was changed: read it again, and repeat the edit")

// etagOf returns the tag of some entries, or "" if the only one is nil.
func etagOf(entries iter.Seq[*limits.Entry]) string {
	sum := xxhash.New()
	text := json.NewEncoder(sum)
	for e := range entries {
		if e == nil {
			return ""
		}
		_ = text.Encode([...]any{e.ID, e.Version, &e.Terms}) // neither the types nor the hash can fail
	}
	return fmt.Sprintf(`"%016x"`, sum.Sum64())
}

// tagOf returns the tag of a limit without its overrides, of an override, or of everything for the zero ID.
func tagOf(set *limits.Set, id limits.ID) string {
	if id == (limits.ID{}) {
		return etagOf(set.Entries())
	}
	return etagOf(slices.Values([]*limits.Entry{set.Find(set.Locate(id))}))
}

// precondition returns the test for the headers of an edit, or nil if it has none.
func precondition(r *http.Request, id limits.ID) func(*limits.Set) error {
	match, noneMatch := r.Header.Values("If-Match"), r.Header.Values("If-None-Match")
	if match == nil && noneMatch == nil {
		return nil
	}
	return func(set *limits.Set) error {
		if tag := tagOf(set, id); match != nil && !listsTag(match, tag) || listsTag(noneMatch, tag) {
			return errChanged
		}
		return nil
	}
}

// listsTag also accepts a weak tag, since proxies that compress responses weaken them.
func listsTag(values []string, tag string) bool {
	return tag != "" && slices.ContainsFunc(strings.Split(strings.Join(values, ","), ","), func(listed string) bool {
		listed = strings.TrimPrefix(strings.TrimSpace(listed), "W/")
		return listed == tag || listed == "*"
	})
}

// unconditional returns an error for a condition on a key, which its sender would otherwise rely on.
func unconditional(r *http.Request) error {
	if r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != "" {
		return errors.New("keys, bans and grants have no ETag: expected a request without If-Match and If-None-Match")
	}
	return nil
}
