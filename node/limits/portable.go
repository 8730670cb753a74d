package limits

import (
	"bytes"
	"encoding/json"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// Portable returns a limits file with the same meaning in the spellings that older nodes parse, such as 100/m for
// 100/minute. A file that needs no change is returned as it is, and so is one with malformed fields.
func Portable(file []byte) []byte {
	w := rewriter{parser: newParser(Allow, keepEvery), out: []byte(`{"limits":[`), line: 1}
	w.byProgram = json.Valid(file)
	root := w.document(file)
	if root == nil {
		return file
	}
	for _, limit := range w.list(w.fields(root, "", fileFields)["limits"], "") {
		f := w.open(limit, "name", limitFields)
		w.out = append(w.out, `,"overrides":[`...)
		for _, override := range w.list(f["overrides"], "") {
			w.open(override, "key", overrideFields)
			w.out = append(w.out, '}')
		}
		w.out = append(w.out, "]}"...)
	}
	if !w.respelled || len(w.faults) > 0 {
		return file
	}
	return append(w.out, "]}\n"...)
}

// A rewriter writes a limits file as JSON. Each entry stays on its line, so that a node's errors fit the original.
type rewriter struct {
	*parser
	out       []byte
	line      int // the last one in out
	respelled bool
}

// open writes the limit or override at n without its closing brace, and returns its fields. id names the field that
// identifies it.
func (w *rewriter) open(n *yaml.Node, id string, known []string) fields {
	f := w.fields(n, "", known)
	name, _ := w.text(f[id], id)
	written, _ := w.spec(f, "")
	s, err := written.Canonical()
	w.check(err, n, "")
	for field := range Fields(InLimit | InOverride) {
		if v := field.Of(&s); v.Switch == nil && !v.JSON && v.Given() && v.String() != f[field.Name].Value {
			w.respelled = true
		}
	}
	if w.out[len(w.out)-1] != '[' {
		w.out = append(w.out, ',')
	}
	if n.Line > w.line {
		w.out, w.line = append(w.out, bytes.Repeat([]byte("\n"), n.Line-w.line)...), n.Line
	}
	quoted, _ := json.Marshal(name) // cannot fail for a string
	w.out = s.appendMembers(fmt.Appendf(w.out, "{%q:%s", id, quoted))
	return f
}
