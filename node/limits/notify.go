package limits

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/input"
)

// This file reads notify_at, the thresholds of a quota. They apply to all its overrides and plans.

const (
	mostThresholds = 10  // of one limit
	mostPercent    = 500 // charges and shadow mode count beyond the quota
	notifyAllowed  = "expected up to 10 whole percentages from 1 to 500, such as [80, 100]"
)

// parseNotifyAt returns the distinct percentages of a list in ascending order. Brackets and percent signs are optional.
func parseNotifyAt(s string) (all []int, err error) {
	list := strings.TrimSpace(s)
	if inner, found := strings.CutPrefix(list, "["); found && strings.HasSuffix(inner, "]") {
		list = strings.TrimSuffix(inner, "]")
	}
	if strings.TrimSpace(list) == "" {
		return nil, fmt.Errorf("is empty: %s, or remove the field", notifyAllowed)
	}
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		whole, err := input.Int(strings.TrimSpace(strings.TrimSuffix(item, "%")))
		if err != nil || whole < 1 || whole > mostPercent {
			return nil, fmt.Errorf("%s is not a valid percentage: %s", quote(item), notifyAllowed)
		}
		percent := int(whole)
		if at, found := slices.BinarySearch(all, percent); !found {
			all = slices.Insert(all, at, percent)
		}
		if len(all) > mostThresholds {
			return nil, errors.New("has too many percentages: " + notifyAllowed)
		}
	}
	return all, nil
}

func canonicalNotifyAt(s string) (string, error) {
	all, err := parseNotifyAt(s)
	text, _ := json.Marshal(all) // cannot fail for this type
	return string(text), err
}

func storeNotifyAt(s *Spec, x *ExtraTerms, of *Terms) (err error) {
	if blocks := of.kindOf() == "" && !of.Unlimited; of.Quota == "" && !blocks { // a block keeps them for the quota that follows it
		return errors.New("only applies to a quota: expected a limit with one, such as 1000/month, or no notify_at")
	}
	x.NotifyAt, err = canonicalNotifyAt(*s.NotifyAt)
	return err
}

// percentages returns the YAML list at n as the text of Spec.NotifyAt, or nil if it is empty.
func (p *parser) percentages(n *yaml.Node, path string) *string {
	if len(n.Content) == 0 {
		return nil
	}
	var items []string
	for _, item := range p.list(n, path) {
		item = follow(item)
		if item.Kind != yaml.ScalarNode || strings.Contains(item.Value, ",") {
			p.fault(item, path, "%sis not a percentage: %s", shown(item), notifyAllowed)
		}
		items = append(items, item.Value)
	}
	return new("[" + strings.Join(items, ",") + "]")
}

// NotifyAt returns the thresholds of a quota in percent, in ascending order. The caller must not change them.
func (r *Rule) NotifyAt() []int {
	if c := r.catalog(); c != nil {
		return c.notifyAt
	}
	return nil
}
