package rules

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/tokenring/tokenring/input"
)

// fields are the values of a mapping by their names. Aliases are replaced by what they stand for.
type fields map[string]*yaml.Node

// fields returns the fields of the mapping n. Its own fields override those from YAML merge keys (<<). here lists the
// expected fields, for error messages.
func (p *parser) fields(n *yaml.Node, path string, here []string) fields {
	n = follow(n)
	if n.Kind != yaml.MappingNode {
		value := shown(n)
		if path == "" {
			value = "" // keep the content out of the error: this may be a token or key file, given by mistake
		}
		p.fault(n, path, "%sis not a mapping: expected %s", value, strings.Join(here, ", "))
		return nil
	}
	f := fields{}
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := follow(n.Content[i]), follow(n.Content[i+1])
		switch {
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode || !slices.Contains(allFields, key.Value):
			p.fault(n.Content[i], path, "%sis not a field: expected %s", shown(key), strings.Join(here, ", "))
		case f[key.Value] != nil:
			p.fault(n.Content[i], path, "%q is given twice, first on line %d", key.Value, f[key.Value].Line)
		default:
			f[key.Value] = value
		}
	}
	for _, m := range merged {
		for name, value := range p.fields(m, path, here) {
			if f[name] == nil {
				f[name] = value
			}
		}
	}
	return f
}

// unused warns of known fields in the wrong mapping, where they have no effect. It still validates their values, as
// envoyproxy/ratelimit does.
func (p *parser) unused(f fields, path string, here []string) {
	for _, name := range allFields {
		if n := f[name]; n != nil && name != "metadata" && !slices.Contains(here, name) {
			p.anything(n, path+"."+name)
			generated := path == "" && name == "name" // config generators write a top-level name
			if here != nil && !isAbsent(n) && !generated {
				p.warn(n, path+"."+name, "has no effect here: check its indentation")
			}
		}
	}
}

func (p *parser) anything(n *yaml.Node, path string) {
	switch n.Kind {
	case yaml.MappingNode:
		p.unused(p.fields(n, path, allFields), path, nil)
	case yaml.SequenceNode:
		for i, e := range n.Content {
			at := path + "[" + strconv.Itoa(i) + "]"
			p.unused(p.fields(e, at, allFields), at, nil)
		}
	default:
		p.text(n, path)
	}
}

// list returns the entries of a list, or nothing if n is absent.
func (p *parser) list(n *yaml.Node, path string) []*yaml.Node {
	if isAbsent(n) {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		p.fault(n, path, "%sis not a list: expected - before each entry, or [] for none", shown(n))
		return nil
	}
	return n.Content
}

// text returns the scalar at n as it was written, even if YAML reads it as an integer or a boolean, or "" if n is absent.
func (p *parser) text(n *yaml.Node, path string) string {
	switch {
	case isAbsent(n):
		return ""
	case n.Kind != yaml.ScalarNode:
		p.fault(n, path, "is a list or a mapping: expected text")
	case n.ShortTag() == "!!float":
		p.fault(n, path, "%sis a number with a fraction or an exponent: put it in quotes if it is text", shown(n))
	case n.ShortTag() == "!!binary":
		p.fault(n, path, "is binary: expected text")
	case p.isPlain(n) && strings.TrimFunc(n.Value, isStray) != n.Value:
		p.fault(n, path, "%sbegins or ends with a character that is no usual space or quote: remove it, or put the text in quotes", shown(n))
	}
	return n.Value
}

// isStray reports whether r is a space, invisible character or typographic quote, as pasted from a web page. YAML would
// keep it in the value, and no request would match.
func isStray(r rune) bool {
	return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune("“”„‟‘’‚‛", r)
}

// isPlain reports whether n is an unquoted, untagged scalar, whose type YAML infers.
func (p *parser) isPlain(n *yaml.Node) bool {
	const quoted = yaml.DoubleQuotedStyle | yaml.SingleQuotedStyle | yaml.LiteralStyle | yaml.FoldedStyle
	return n.Kind == yaml.ScalarNode && n.Style&(quoted|yaml.TaggedStyle) == 0 && !p.isJSON
}

// truth returns the boolean at n, or false if n is absent.
func (p *parser) truth(n *yaml.Node, path string) bool {
	if isAbsent(n) {
		return false
	}
	is, ok := p.boolean(n)
	if !ok {
		p.fault(n, path, "%sis not a boolean: expected true or false, without quotes", shown(n))
	}
	return is
}

// boolean returns the boolean at n and whether it is one. YAML 1.1 has more words for them than the library knows.
func (p *parser) boolean(n *yaml.Node) (is, ok bool) {
	if n.ShortTag() != "!!bool" && !p.isPlain(n) {
		return false, false
	}
	switch n.Value {
	case "true", "True", "TRUE", "yes", "Yes", "YES", "on", "On", "ON", "y", "Y":
		return true, true
	case "false", "False", "FALSE", "no", "No", "NO", "off", "Off", "OFF", "n", "N":
		return false, true
	}
	return false, false
}

// metadata returns the mapping at n in the form in which Envoy gets it, or nil if n is absent.
func (p *parser) metadata(n *yaml.Node, path string) *structpb.Struct {
	if isAbsent(n) {
		return nil
	}
	if n.Kind != yaml.MappingNode {
		p.fault(n, path, "%sis bad metadata: expected a mapping", shown(n))
		return nil
	}
	return p.value(n, path, 1).GetStructValue()
}

// maxMetadata bounds the nesting depth of metadata. Envoy rejects protobuf messages that are nested 100 deep, and each
// mapping adds three levels.
const maxMetadata = 16

func (p *parser) value(n *yaml.Node, path string, depth int) *structpb.Value {
	n = follow(n)
	if depth > maxMetadata && n.Kind != yaml.ScalarNode {
		p.fault(n, path, "is bad metadata: expected at most %d levels of nested lists and mappings", maxMetadata)
		return nil
	}
	switch n.Kind {
	case yaml.MappingNode:
		return structpb.NewStructValue(&structpb.Struct{Fields: p.values(n, path, depth)})
	case yaml.SequenceNode:
		list := &structpb.ListValue{}
		for _, e := range n.Content {
			list.Values = append(list.Values, p.value(e, path, depth+1))
		}
		return structpb.NewListValue(list)
	}
	return p.scalar(n, path)
}

// values returns the fields of a mapping in metadata. Its own fields override those from YAML merge keys (<<).
func (p *parser) values(n *yaml.Node, path string, depth int) map[string]*structpb.Value {
	all := map[string]*structpb.Value{}
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := follow(n.Content[i]), follow(n.Content[i+1])
		switch {
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode:
			p.fault(n.Content[i], path, "is bad metadata: expected text before the colon")
		case all[key.Value] != nil:
			p.fault(n.Content[i], path, "is bad metadata: %.40q is given twice", key.Value)
		default:
			all[key.Value] = p.value(value, path, depth+1)
		}
	}
	for _, m := range merged {
		m = follow(m)
		if m.Kind != yaml.MappingNode {
			p.fault(m, path, "is bad metadata: expected a mapping after <<")
			continue
		}
		for name, value := range p.values(m, path, depth) {
			if all[name] == nil {
				all[name] = value
			}
		}
	}
	return all
}

func (p *parser) scalar(n *yaml.Node, path string) *structpb.Value {
	if is, ok := p.boolean(n); ok {
		return structpb.NewBoolValue(is)
	}
	switch n.ShortTag() {
	case "!!null":
		return structpb.NewNullValue()
	case "!!int", "!!float":
		var number float64
		if err := n.Decode(&number); err != nil || number-number != 0 {
			p.fault(n, path, "%sis bad metadata: expected a finite number, or quotes around it", shown(n))
		}
		return structpb.NewNumberValue(number)
	case "!!binary":
		p.fault(n, path, "is bad metadata: expected text, not binary")
	}
	return structpb.NewStringValue(n.Value)
}

func isAbsent(n *yaml.Node) bool {
	return n == nil || n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null"
}

func follow(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// shown quotes the value of n for the start of an error message. It returns "" for a list or a mapping.
func shown(n *yaml.Node) string {
	if n.Kind != yaml.ScalarNode {
		return ""
	}
	const most = 40 // bytes
	return strconv.Quote(input.Cut(n.Value, most)) + " "
}
