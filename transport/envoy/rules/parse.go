package rules

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// Bounds on a rules file. maxBytes is well above the 1 MiB that a Kubernetes ConfigMap can hold.
const (
	maxBytes    = 4 << 20
	maxRepeated = 4 << 20 // bytes that expanding YAML aliases may add; each value counts nodeBytes extra
	nodeBytes   = 16
	maxNested   = 100 // nesting depth of lists and mappings; a level of descriptors takes two
	maxFaults   = 1000
	maxWarnings = 20
)

// The fields that have an effect in each kind of mapping. envoyproxy/ratelimit accepts any of them in any mapping.
// detailed_metric and value_to_metric affect only that server's metric names.
var (
	fileFields       = []string{"domain", "descriptors"}
	descriptorFields = []string{
		"key", "value", "rate_limit", "descriptors", "metadata", "shadow_mode", "quota_mode", "share_threshold", "detailed_metric",
		"value_to_metric",
	}
	limitFields    = []string{"unit", "requests_per_unit", "unlimited", "name", "replaces"}
	replacesFields = []string{"name"}
	allFields      = slices.Concat(fileFields[:1], descriptorFields, limitFields)
)

const unitsAllowed = "expected second, minute, hour, day, week, month or year"

// Parse reads one file. It is YAML 1.1, of which only the first document counts. The error is a *limits.FileError with
// all faults of the text. New finds out whether the rules make sense.
func Parse(file string, data []byte) (*Domain, error) {
	p := &parser{left: maxRepeated}
	d := &Domain{Source: file}
	if root := p.document(data); root != nil && p.bounded(root, 0, false) {
		p.domain(root, d)
	}
	if len(p.faults) > 0 {
		return nil, fileError(file, p.faults)
	}
	d.Warnings = p.warnings
	return d, nil
}

func fileError(file string, faults []limits.Fault) error {
	sort.SliceStable(faults, func(i, j int) bool { return faults[i].Line < faults[j].Line })
	return &limits.FileError{File: file, Faults: faults}
}

// A parser walks the yaml.Node tree instead of decoding into structs, since errors need the line numbers that only nodes have.
type parser struct {
	faults   []limits.Fault
	warnings []limits.Fault
	left     int  // bytes that expanding YAML aliases may still add, out of maxRepeated
	isJSON   bool // parsed as JSON, so all strings were quoted, although the nodes' Style does not show it
}

// isFull reports whether so much is wrong that the rest of the file is not read.
func (p *parser) isFull() bool { return len(p.faults) > maxFaults }

func (p *parser) fault(n *yaml.Node, field, format string, args ...any) {
	if p.isFull() {
		return
	}
	if len(p.faults) == maxFaults {
		field = ""
		format = "too many errors: the rest of the file was not checked"
		args = nil
	}
	p.faults = append(p.faults, limits.Fault{Line: n.Line, Field: strings.TrimPrefix(field, "."), Message: fmt.Sprintf(format, args...)})
}

// warn records a warning about something that envoyproxy/ratelimit accepts, but that is probably a mistake.
func (p *parser) warn(n *yaml.Node, field, message string) {
	if len(p.warnings) < maxWarnings {
		p.warnings = append(p.warnings, limits.Fault{Line: n.Line, Field: strings.TrimPrefix(field, "."), Message: message})
	}
}

// first decodes the first document of a text, and warns of another one.
func (p *parser) first(text []byte, into *yaml.Node) error {
	documents := yaml.NewDecoder(bytes.NewReader(text))
	if err := documents.Decode(into); err != nil && err != io.EOF {
		return err
	}
	var next yaml.Node
	if documents.Decode(&next) == nil && len(next.Content) > 0 && !isAbsent(next.Content[0]) {
		p.warn(&next, "", "what follows --- is not read: expected a file for each domain")
	}
	return nil
}

// document returns the root of the first document in the file, or nil if there is none.
func (p *parser) document(data []byte) *yaml.Node {
	top := &yaml.Node{Line: 1}
	if len(data) > maxBytes {
		p.fault(top, "", "the file has %d bytes: expected at most %d", len(data), maxBytes)
		return nil
	}
	var doc yaml.Node
	text, err := input.YAML(data)
	if err == nil {
		err = p.first(text, &doc)
	}
	if err != nil {
		// input.Document accepts JSON that the YAML library rejects, and gives better error messages.
		root, better := input.Document(data)
		if wrong, ok := errors.AsType[*input.LineError](better); ok {
			p.fault(&yaml.Node{Line: wrong.Line}, "", "%s", wrong.Message)
		} else if root == nil {
			p.fault(top, "", "%v", err)
		}
		p.isJSON = true
		return root
	}
	if len(doc.Content) == 0 || isAbsent(doc.Content[0]) {
		p.fault(top, "", "the first document of the file is empty, and only that is read: expected domain and descriptors")
		return nil
	}
	return doc.Content[0]
}

// bounded reports whether n stays within the size and depth limits when its aliases are expanded. Aliases can turn
// kilobytes into gigabytes, and can be cyclic.
func (p *parser) bounded(n *yaml.Node, depth int, repeated bool) bool {
	if depth > maxNested {
		p.fault(n, "", "is nested %d lists or mappings deep: expected fewer levels, and no alias inside its own anchor", depth)
		return false
	}
	if repeated {
		p.left -= nodeBytes + len(n.Value)
	}
	if p.left < 0 {
		p.fault(n, "", "aliases repeat too much of the file: expected them to add at most %d bytes", maxRepeated)
		return false
	}
	if n.Kind == yaml.AliasNode {
		return p.bounded(n.Alias, depth, true)
	}
	for _, c := range n.Content {
		if !p.bounded(c, depth+1, repeated) {
			return false
		}
	}
	return true
}

func (p *parser) domain(n *yaml.Node, d *Domain) {
	f := p.fields(n, "", fileFields)
	d.Name, d.Line = p.text(f["domain"], "domain"), n.Line
	if f["domain"] != nil {
		d.Line = f["domain"].Line
	}
	d.Descriptors = p.descriptors(f["descriptors"], "descriptors")
	p.unused(f, "", fileFields)
}

func (p *parser) descriptors(n *yaml.Node, path string) (all []Descriptor) {
	for i, e := range p.list(n, path) {
		if p.isFull() {
			break
		}
		at := fmt.Sprintf("%s[%d]", path, i)
		f := p.fields(e, at, descriptorFields)
		d := Descriptor{
			Line:           e.Line,
			Key:            p.text(f["key"], at+".key"),
			Value:          p.text(f["value"], at+".value"),
			Limit:          p.limit(f["rate_limit"], at+".rate_limit"),
			ShareThreshold: p.truth(f["share_threshold"], at+".share_threshold"),
			Shadow:         p.truth(f["shadow_mode"], at+".shadow_mode"),
			Quota:          p.truth(f["quota_mode"], at+".quota_mode"),
			Metadata:       p.metadata(f["metadata"], at+".metadata"),
			Descriptors:    p.descriptors(f["descriptors"], at+".descriptors"),
		}
		p.doubtValue(f["value"], at+".value")
		p.truth(f["detailed_metric"], at+".detailed_metric")
		p.truth(f["value_to_metric"], at+".value_to_metric")
		p.unused(f, at, descriptorFields)
		all = append(all, d)
	}
	return all
}

func (p *parser) limit(n *yaml.Node, path string) *Limit {
	if isAbsent(n) {
		return nil
	}
	f := p.fields(n, path, limitFields)
	l := &Limit{
		Requests:  p.count(f["requests_per_unit"], path+".requests_per_unit"),
		Unlimited: p.truth(f["unlimited"], path+".unlimited"),
		Name:      p.text(f["name"], path+".name"),
	}
	p.doubtRequests(f["requests_per_unit"], path+".requests_per_unit", l)
	if name := p.text(f["unit"], path+".unit"); name != "" {
		unit, ok := ParseUnit(name)
		if !ok {
			p.fault(f["unit"], path+".unit", "%.40q is not a unit: %s", name, unitsAllowed)
		}
		l.Unit = unit
	}
	for i, e := range p.list(f["replaces"], path+".replaces") {
		at := fmt.Sprintf("%s.replaces[%d]", path, i)
		other := p.fields(e, at, replacesFields)
		l.Replaces = append(l.Replaces, p.text(other["name"], at+".name"))
		p.unused(other, at, replacesFields)
	}
	p.unused(f, path, limitFields)
	return l
}

// count returns the integer at n. As in YAML 1.1, 0x10 is 16, 010 is 8, and 1_000 is 1000.
func (p *parser) count(n *yaml.Node, path string) uint32 {
	if isAbsent(n) {
		return 0
	}
	if n.ShortTag() == "!!int" {
		count, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimPrefix(n.Value, "+"), "_", ""), 0, 32)
		if err == nil {
			return uint32(count)
		}
	}
	_, err := input.Int(n.Value)
	if unclear, ok := errors.AsType[*input.ThousandsError](err); ok {
		p.fault(n, path, "%v", unclear)
	} else {
		p.fault(n, path, "%sis not a number of requests: expected 0 to %d, without quotes", shown(n), uint32(math.MaxUint32))
	}
	return 0
}
