package input

import (
	"bytes"
	"encoding/json"
	"regexp"
)

var (
	stringOrComment = regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"|//.*|/\*(?s:.*?)\*/`)
	trailingComma   = regexp.MustCompile(`,\s*([\]}])`) // editors that allow comments allow these too
)

// commentInJSON returns the line of the first comment in a text that would be JSON without its comments, or 0. The YAML
// library would take such a comment for a part of the next field, or of the value before it.
func commentInJSON(text []byte) (line int) {
	trimmed := bytes.TrimSpace(text)
	beginsLikeJSON := len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '/')
	if !beginsLikeJSON || json.Valid(text) {
		return 0
	}
	bare := bytes.Clone(text)
	for _, at := range stringOrComment.FindAllIndex(text, -1) {
		if text[at[0]] == '"' {
			continue
		}
		if line == 0 {
			line = lineOf(text, at[0])
		}
		copy(bare[at[0]:], bytes.Repeat([]byte(" "), at[1]-at[0]))
	}
	if line == 0 || !json.Valid(trailingComma.ReplaceAll(bare, []byte("$1"))) {
		return 0
	}
	return line
}
