package rules

import (
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// This file warns of values that envoyproxy/ratelimit accepts, but that are probably mistakes, such as a value that an
// unset template variable has left empty. A warning does not change how the value is interpreted.

// doubtValue warns if nothing follows "value:" in a descriptor. An explicit "" or null gets no warning, since config
// generators write those on purpose.
func (p *parser) doubtValue(n *yaml.Node, path string) {
	if n != nil && isAbsent(n) && n.Value == "" {
		p.warn(n, path, "is empty, so the descriptor matches every value of its key: set a value, or remove the field")
	}
}

// doubtRequests warns if requests_per_unit, at n, is empty or accidentally octal. l is the parsed limit.
func (p *parser) doubtRequests(n *yaml.Node, path string, l *Limit) {
	if n == nil || l.Unlimited {
		return
	}
	if isAbsent(n) {
		p.warn(n, path, "is empty and counts as 0, which denies every request: set a number, or 0 if that is intended")
		return
	}
	decimal, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimPrefix(n.Value, "+"), "_", ""), 10, 64)
	if err == nil && decimal != uint64(l.Requests) {
		p.warn(n, path, fmt.Sprintf("has a leading zero, so it is octal and means %d: write %d or %[1]d", l.Requests, decimal))
	}
}
