package admin

import (
	"cmp"
	"iter"
	"net/url"
	"slices"
	"sort"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// An envoyIndex is an Envoy that can also find the rules for a key.
type envoyIndex interface {
	Limits() iter.Seq2[string, bucket.Limit]
	RuleOf(key string) string
}

// checksInEnvoyRules returns a peek for each rule that limits a key, sorted by rule. The key is a whole descriptor, such as
// "shop user=ann", or the value of one that has a single entry, such as "ann".
func checksInEnvoyRules(envoy Envoy, key string) (checks []node.Check) {
	index, ok := envoy.(envoyIndex)
	if !ok {
		return nil
	}
	descriptors := []string{key}
	for rule := range index.Limits() {
		descriptors = append(descriptors, descriptorsOf(rule, key)...)
	}
	for _, descriptor := range descriptors {
		if c, ok, err := envoy.CheckOf(index.RuleOf(descriptor), descriptor, 0); ok && err == nil {
			c.Recall = true
			checks = append(checks, c)
		}
	}
	order := func(a, b node.Check) int { return cmp.Or(cmp.Compare(a.Limit, b.Limit), cmp.Compare(a.Key, b.Key)) }
	sort.Slice(checks, func(i, j int) bool { return order(checks[i], checks[j]) < 0 })
	return slices.CompactFunc(checks, func(a, b node.Check) bool { return order(a, b) == 0 })
}

// descriptorsOf returns the descriptors with one value that a rule such as envoy:shop.user may limit. Any dot may be the one
// between the domain and the entry, since both can have dots.
func descriptorsOf(rule, value string) (all []string) {
	path := url.PathEscape(strings.TrimPrefix(rule, "envoy:"))
	for i, c := range path {
		if c == '.' {
			all = append(all, path[:i]+" "+path[i+1:]+"="+url.PathEscape(value))
		}
	}
	return all
}
