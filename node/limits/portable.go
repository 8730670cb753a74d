package limits

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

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
	top := w.fields(root, "", fileFields)
	w.respelled = top[schemaField] != nil
	for _, limit := range w.list(top["limits"], "") {
		f := w.open(limit, "name", limitFields)
		w.respelled = w.respelled || isNull(f["overrides"])
		w.out = append(w.out, `,"overrides":[`...)
		for _, override := range w.optionalList(f["overrides"], "") {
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
	name, named := w.text(f[id], id)
	if named && f[id].ShortTag() != "!!str" {
		w.respelled = true
	}
	written, _ := w.spec(f, "")
	s, err := written.Canonical()
	w.check(err, n, "")
	for field := range Fields(InLimit | InOverride) {
		if node := f[field.Name]; node != nil && olderNodesMayRefuse(field, node, &written, &s) {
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

// olderNodesMayRefuse reports whether the field at n is written in a form that not all releases with that field parse.
func olderNodesMayRefuse(field *Field, n *yaml.Node, written, canonical *Spec) bool {
	switch v := field.Of(canonical); {
	case v.Switch != nil:
		return false
	case !v.Given(): // an empty collection
		return true
	case field.Name == "notify_at":
		return strings.Contains(*written.NotifyAt, ".")
	case v.JSON:
		return hasFloat(n)
	default:
		return v.String() != n.Value
	}
}

// hasFloat reports whether there is a floating-point number at n or below. It takes an alias for one, since following
// aliases could take for ever.
func hasFloat(n *yaml.Node) bool {
	return n.Kind == yaml.AliasNode || n.ShortTag() == "!!float" || slices.ContainsFunc(n.Content, hasFloat)
}
