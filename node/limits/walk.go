package limits

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// A Fault is one thing that is wrong in a limits file.
type Fault struct {
	Line    int    `json:"line"`            // from 1 on; 0 if the limits come from no file
	Field   string `json:"field,omitempty"` // such as limits[1].rate; "" for the whole file
	Message string `json:"message"`
}

// A FileError has all faults of a limits file. Its text has one line for each.
type FileError struct {
	File   string // name of the file, which the caller of Parse may add
	Faults []Fault
}

const (
	maxShownFaults = 20   // faults in the text of an error
	maxFaults      = 1000 // faults after which the rest of a file is not read
)

func (e *FileError) Error() string {
	file := cmp.Or(e.File, "limits file")
	var lines []string
	for i, f := range e.Faults {
		if i == maxShownFaults {
			lines = append(lines, fmt.Sprintf("%s: and %d more", file, len(e.Faults)-maxShownFaults))
			break
		}
		place, field := file, f.Field
		if f.Line > 0 {
			place = fmt.Sprintf("%s:%d", file, f.Line)
		}
		if field != "" {
			field += ": "
		}
		lines = append(lines, fmt.Sprintf("%s: %s%s", place, field, f.Message))
	}
	return strings.Join(lines, "\n")
}

// A walker reads YAML nodes. Decoding them into structs would be shorter, but only nodes know their lines.
type walker struct {
	faults []Fault
	left   int // how many more nodes may be read
}

// allow bounds how many nodes of a document may be read: each one once, and some again through aliases.
// Without a bound, a file of some kilobytes could take gigabytes, with an alias for a long list in each of
// many limits.
func (w *walker) allow(bytes int) { w.left = 100_000 + bytes/2 }

// spend reports whether that many more nodes may be read. If not, it adds one fault, at n. It also ends the
// reading after maxFaults, since each fault takes a hundred times the memory of the part that is wrong.
func (w *walker) spend(n *yaml.Node, amount int) bool {
	if w.left < 0 {
		return false
	}
	if len(w.faults) >= maxFaults {
		w.left = -1
		w.fault(n, "", "too much is wrong: the file was read up to here")
		return false
	}
	w.left -= amount
	if w.left < 0 {
		w.fault(n, "", "aliases repeat too much of the file: expected fewer or smaller aliases")
		return false
	}
	return true
}

func (w *walker) fault(n *yaml.Node, field, format string, args ...any) {
	w.faults = append(w.faults, Fault{Line: n.Line, Field: strings.TrimPrefix(field, "."), Message: fmt.Sprintf(format, args...)})
}

// check adds a fault at n if err is not nil.
func (w *walker) check(err error, n *yaml.Node, field string) {
	if err != nil {
		w.fault(n, field, "%v", err)
	}
}

// fields are the values of a mapping by their names. Aliases are replaced by what they stand for.
type fields map[string]*yaml.Node

// fields returns the known fields of the mapping n, or nil if it is not a mapping or is too long to be read.
func (w *walker) fields(n *yaml.Node, path string, known []string) fields {
	n = follow(n)
	if !w.spend(n, 1) {
		return nil
	}
	if n.Kind != yaml.MappingNode {
		value := shown(n)
		if path == "" {
			value = "" // a file that holds a single word may be a token or a key
		}
		w.fault(n, path, "%sis not a mapping: expected %s", value, strings.Join(known, ", "))
		return nil
	}
	f := fields{}
	w.collect(n, path, known, f, map[*yaml.Node]bool{})
	if w.left < 0 {
		return nil
	}
	return f
}

// schemaField tells editors where the JSON Schema of a file is. It has no effect here.
const schemaField = "$schema"

// cutAtComma matches what YAML takes for the next field in {quota: 10,000/day}.
var cutAtComma = regexp.MustCompile(`^[0-9]{3}( ?/|$)`)

// collect adds the fields of the mapping n to f, unless f has them already. Fields of n itself come before
// those of mappings that are merged into n. Each mapping is read only once: a second time adds nothing, and a
// mapping may even be merged into itself.
func (w *walker) collect(n *yaml.Node, path string, known []string, f fields, done map[*yaml.Node]bool) {
	if done[n] || !w.spend(n, len(n.Content)/2) {
		return
	}
	done[n] = true
	own, outer := map[string]bool{}, maps.Clone(f)
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := follow(n.Content[i]), follow(n.Content[i+1])
		switch {
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			if w.spend(value, len(value.Content)) {
				merged = append(merged, value.Content...)
			}
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind == yaml.ScalarNode && strings.HasPrefix(key.Value, "x-"): // for parts that are merged elsewhere, as in Compose
		case path == "" && key.Value == schemaField:
			f[schemaField] = value
		case key.Kind == yaml.ScalarNode && n.Style&yaml.FlowStyle != 0 && cutAtComma.MatchString(key.Value):
			w.fault(n.Content[i], path, "%sis not a field: a comma ends a value inside { }, so put a number such as 10,000 in quotes", shown(key))
		case key.Kind != yaml.ScalarNode || !slices.Contains(known, key.Value):
			w.fault(n.Content[i], path, "%sis not a field: expected %s", shown(key), strings.Join(known, ", "))
		case own[key.Value]:
			w.fault(n.Content[i], path, "%q is given twice", key.Value)
		default:
			own[key.Value] = true
			if f[key.Value] == nil && !outer.overrule(key.Value) {
				f[key.Value] = value
			}
		}
	}
	for _, m := range merged {
		m = follow(m)
		if m.Kind != yaml.MappingNode {
			w.fault(m, path, "<< is not a mapping: expected one, or a list of them")
			continue
		}
		w.collect(m, path, known, f, done)
	}
}

// overrule reports whether a merged field does not count because of the mapping's own fields. For example, a
// limit with `unlimited: true` does not take over the rate of a mapping that is merged into it.
func (f fields) overrule(merged string) bool {
	switch merged {
	case "unlimited":
		return f["rate"] != nil || f["burst"] != nil
	case "rate", "burst":
		return f["unlimited"] != nil && f["unlimited"].Value == "true"
	}
	return false
}

// list returns the elements of a list, or nothing if n is nil.
func (w *walker) list(n *yaml.Node, field string) []*yaml.Node {
	if n == nil {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		w.fault(n, field, "%sis not a list: expected - before each entry, or [] for none", shown(n))
		return nil
	}
	if !w.spend(n, len(n.Content)) {
		return nil
	}
	return n.Content
}

// optionalList is list for a field that may be null, as when its last entry is commented out.
func (w *walker) optionalList(n *yaml.Node, field string) []*yaml.Node {
	if isNull(n) {
		return nil
	}
	return w.list(n, field)
}

func isNull(n *yaml.Node) bool { return n != nil && n.ShortTag() == "!!null" }

// isText reports whether n is a scalar that stands for its text. That of 007 is "007", although to YAML it is the number 7.
// A tag such as !env asks for another value.
func isText(n *yaml.Node) bool {
	switch n.ShortTag() {
	case "!!str", "!!int", "!!float", "!!bool", "!!timestamp":
		return n.Kind == yaml.ScalarNode
	}
	return false
}

// text returns the text at n as it was written, and reports whether there is one. It is no fault if n is nil.
func (w *walker) text(n *yaml.Node, field string) (string, bool) {
	switch {
	case n == nil:
		return "", false
	case isText(n):
		return n.Value, true
	case n.Kind == yaml.ScalarNode && n.ShortTag() != "!!null":
		w.fault(n, field, "%sis not a string: put it in quotes", shown(n))
	default:
		w.fault(n, field, "%sis not a string", shown(n))
	}
	return "", false
}

// truth returns the boolean at n, or false if n is nil.
func (w *walker) truth(n *yaml.Node, field string) (is bool) {
	if n == nil {
		return false
	}
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!str" && (n.Value == "true" || n.Value == "false") {
		return n.Value == "true" // templates may write it in quotes
	}
	if n.ShortTag() == "!!null" || n.Decode(&is) != nil {
		w.fault(n, field, "%sis not a boolean: expected true or false", shown(n))
	}
	return is
}

func follow(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// shown returns the value of n as the beginning of a message, or "" if n is a list or a mapping.
func shown(n *yaml.Node) string {
	switch {
	case n.Kind != yaml.ScalarNode:
		return ""
	case n.ShortTag() == "!!null":
		return "null "
	}
	return quote(n.Value) + " "
}
