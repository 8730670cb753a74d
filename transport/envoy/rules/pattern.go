package rules

import (
	"bytes"
	"strings"
)

// A pattern is a glob in which each * matches zero or more characters.
type pattern struct {
	begin, end []byte
	middle     [][]byte // the literal parts between the first and the last *, in order
}

func newPattern(text string) pattern {
	parts := strings.Split(text, "*")
	last := len(parts) - 1
	p := pattern{begin: []byte(parts[0]), end: []byte(parts[last])}
	for _, part := range parts[1:last] {
		if part != "" {
			p.middle = append(p.middle, []byte(part))
		}
	}
	return p
}

// match runs in linear time. It needs no backtracking, because the earliest match of each part leaves the most text for
// the later parts.
func (p *pattern) match(text []byte) bool {
	if len(text) < len(p.begin)+len(p.end) || !bytes.HasPrefix(text, p.begin) || !bytes.HasSuffix(text, p.end) {
		return false
	}
	text = text[len(p.begin) : len(text)-len(p.end)]
	for _, part := range p.middle {
		at := bytes.Index(text, part)
		if at < 0 {
			return false
		}
		text = text[at+len(part):]
	}
	return true
}
