package limits

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"sort"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// NamesAllowed says in words what ValidName accepts.
const NamesAllowed = "up to 64 letters, digits, dots, underscores and hyphens, the first a letter or digit"

const nameAllowed = "expected " + NamesAllowed

var (
	fileFields     = []string{"limits"}
	limitFields    = slices.Concat([]string{"name"}, FieldNames(InLimit), []string{"overrides"})
	overrideFields = slices.Concat([]string{"key"}, FieldNames(InOverride))
)

// Parse reads a limits file in YAML or JSON. A limit without a failure policy gets onFailure. The limit
// default is added if the file does not have it. All rules have version 0, the lowest. The error is a
// *FileError with all faults of the file.
//
// An override without a rate has the rate of its limit. An override without a burst has as many tokens as its
// own rate names, or the burst of its limit if it has no rate either. An override may be unlimited, and an
// override of an unlimited limit may have a rate.
func Parse(data []byte, onFailure Policy) (*Set, error) {
	return ParseFor(data, onFailure, keepEvery)
}

// ParseFor is Parse for a node that cannot apply every rule. For such a rule keep returns an error.
func ParseFor(data []byte, onFailure Policy, keep func(*Rule) error) (*Set, error) {
	return newParser(onFailure, keep).set(data)
}

func keepEvery(*Rule) error { return nil }

type parser struct {
	walker
	onFailure Policy
	keep      func(*Rule) error
	now       time.Time // by which overrides have expired
	entries   []Entry
	lines     map[string]int // line of each limit by its name
	warnings  []Fault
	byProgram bool // a program wrote the text, so that 20.000 in it is 20; people may mean 20000
	ofCommand bool // the text came with a command, for which warnOfCredentials gives the advice on secret

	catalogued Terms // the limit that catalog belongs to
	catalog    *catalog
}

func newParser(onFailure Policy, keep func(*Rule) error) *parser {
	return &parser{onFailure: onFailure, keep: keep, now: time.Now(), lines: map[string]int{}}
}

// set returns the limits in a limits file.
func (p *parser) set(data []byte) (*Set, error) {
	if root := p.document(data); root != nil {
		p.file(root)
	}
	if len(p.faults) > 0 {
		sort.SliceStable(p.faults, func(i, j int) bool { return p.faults[i].Line < p.faults[j].Line })
		return nil, &FileError{Faults: p.faults}
	}
	set := newSet(p.entries, p.onFailure)
	set.warnings = p.warnings
	return set, nil
}

// document returns the root of the only YAML document in the file, or nil if there is none.
func (p *parser) document(data []byte) *yaml.Node {
	p.allow(len(data))
	root, err := input.Document(data)
	if wrong, ok := errors.AsType[*input.LineError](err); ok {
		p.faults = append(p.faults, Fault{Line: wrong.Line, Message: wrong.Message})
	} else if root == nil {
		p.faults = append(p.faults, Fault{Line: 1, Message: "the file is empty: expected limits and a list"})
	}
	return root
}

func (p *parser) file(root *yaml.Node) {
	f := p.fields(root, "", fileFields)
	list := f["limits"]
	if f != nil && list == nil {
		p.fault(root, "limits", "is missing: expected a list, [] for none")
	}
	// Null is refused here: a file that is cut off after its first line would delete all limits.
	for i, n := range p.list(list, "limits") {
		p.limit(n, fmt.Sprintf("limits[%d]", i), "")
	}
}

// limit reads a limit and its overrides. The name is empty, unless the request has named the limit.
func (p *parser) limit(n *yaml.Node, path, name string) {
	f := p.fields(n, path, limitFields)
	if f == nil {
		return
	}
	e := Entry{ID: ID{Limit: name}, Origin: FromFile}
	if name == "" {
		e.Limit = p.name(n, f["name"], path+".name")
	} else if other, ok := p.text(f["name"], path+".name"); ok && other != name {
		p.fault(f["name"], path+".name", "%s is another limit: expected %q, or no name", quote(other), name)
	}
	s, ok := p.spec(f, path)
	ok = ok && p.terms(n, f, path, &s, &e)
	p.options(f, path, &s, &e)
	ok = ok && p.extras(f, path, &s, &e, &e)
	if advice := e.secretAdvice(); advice != "" && f["secret"] == nil && !p.ofCommand {
		p.warn(f["identify"], path+".identify", advice)
	}
	ok = ok && p.verify(n, f, path, &e, &e)
	p.entries = append(p.entries, e)
	keys := overrideKeys{given: map[string]bool{}, respelled: map[string]bool{}, clients: map[netip.Prefix]int{}}
	if e.Secret {
		defer p.redact(len(p.faults))
	}
	for i, o := range p.optionalList(f["overrides"], path+".overrides") {
		// If the limit has a fault, its overrides cannot be checked.
		if ok {
			p.override(o, fmt.Sprintf("%s.overrides[%d]", path, i), &e, keys)
		}
	}
}

// name returns the name of the limit at n, or "" if it is invalid.
func (p *parser) name(n, value *yaml.Node, path string) string {
	if value == nil {
		p.fault(n, path, "is missing: %s", nameAllowed)
		return ""
	}
	name, ok := p.text(value, path)
	switch first, again := p.lines[name]; {
	case !ok:
		return ""
	case !ValidName(name):
		p.fault(value, path, "%s is not a name: %s", quote(name), nameAllowed)
		return ""
	case slices.Contains(reserved, name):
		p.fault(value, path, "%q is reserved: expected another name", name)
		return ""
	case again:
		p.fault(value, path, "%q is given twice, first on line %d", name, first)
		return ""
	}
	p.lines[name] = value.Line
	return name
}

// overrideKeys are the keys of one limit that were read so far.
type overrideKeys struct {
	given     map[string]bool
	respelled map[string]bool      // canonical spellings of those that were given in another one
	clients   map[netip.Prefix]int // line of the first override for these addresses
}

func (p *parser) override(n *yaml.Node, path string, of *Entry, keys overrideKeys) {
	f := p.fields(n, path, overrideFields)
	if f == nil {
		return
	}
	key := of.overrideKey(p.key(n, f["key"], path+".key"))
	if keys.given[key] && key != "" {
		p.fault(f["key"], path+".key", "is given twice in this limit")
	} else if clients, ok := clientsOf(key); ok {
		if first, again := keys.clients[clients]; again {
			p.warn(f["key"], path+".key", fmt.Sprintf("is for the same clients as the override on line %d, "+
				"and only one of the two counts: remove one", first))
		} else {
			keys.clients[clients] = f["key"].Line
		}
	}
	spelled := CanonicalValue(of.Identify, key)
	if keys.respelled[spelled] || spelled != key && keys.given[spelled] {
		p.warn(f["key"], path+".key", "is another spelling of an earlier key, and only one of the two applies: remove one")
	}
	keys.given[key] = true
	if spelled != key {
		keys.respelled[spelled] = true
	}
	p.overrideOf(n, f, path, of, key)
}

// overrideOf reads the terms of an override for a key that is known.
func (p *parser) overrideOf(n *yaml.Node, f fields, path string, of *Entry, key string) {
	if e, ok := p.overrideTerms(n, f, path, of); ok {
		e.Key = key
		p.entries = append(p.entries, e)
	}
}

// overrideTerms returns an override without its key, and reports whether it has terms. They may still have faults.
func (p *parser) overrideTerms(n *yaml.Node, f fields, path string, of *Entry) (e Entry, ok bool) {
	a, ok := p.spec(f, path)
	if !ok {
		return e, false
	}
	if a == (Spec{Expires: a.Expires, Then: a.Then}) {
		p.fault(n, path, "changes nothing: expected %s", orList(thenFields))
		return e, false
	}
	e = Entry{ID: ID{Limit: of.Limit}, Origin: FromFile}
	if a.Amount != (Amount{}) {
		if err := a.completeBy(&of.Terms); err != nil {
			p.fault(f["burst"], path+".burst", "%v", err)
			return e, false
		}
		ok = p.terms(n, f, path, &a, &e)
	}
	if ok && p.extras(f, path, &a, &e, of) {
		p.verify(n, f, path, &e, of)
	}
	return e, true
}

// key returns the key of the override at n, or "" if it is invalid. Faults name the line of the key but do
// not quote it: they may be logged, and a key may be a secret token.
func (p *parser) key(n, value *yaml.Node, path string) string {
	if value == nil {
		p.fault(n, path, "is missing: expected the key that the override is for")
		return ""
	}
	if !isText(value) {
		p.fault(value, path, "is not a string: put it in quotes")
		return ""
	}
	if !ValidKey(value.Value) {
		p.fault(value, path, "is not a key: expected 1 to %d bytes of UTF-8", bucket.MaxKeyBytes)
		return ""
	}
	if doubt := KeyWarning(value.Value); doubt != "" {
		p.warn(value, path, doubt)
	} else if value.ShortTag() == "!!float" && printedAsFloat.MatchString(value.Value) {
		p.warn(value, path, "looks like an ID that a program has written as a floating-point number, and matches only this exact text: "+
			"write the ID as clients send it, in quotes")
	}
	return value.Value
}

// printedAsFloat matches whole numbers such as 12345.0 and 1.2345678e+07.
var printedAsFloat = regexp.MustCompile(`\.0$|[eE]\+[0-9]+$`)

func (p *parser) warn(n *yaml.Node, path, doubt string) {
	p.warnings = append(p.warnings, Fault{n.Line, strings.TrimPrefix(path, "."), doubt})
}

// spec reads the fields of the table, and reports whether those of the amount have the right types.
func (p *parser) spec(f fields, path string) (s Spec, ok bool) {
	ok = true
	for field := range Fields(InLimit | InOverride) {
		n := f[field.Name]
		if n == nil {
			continue
		}
		before, path := len(p.faults), path+"."+field.Name
		switch v := field.Of(&s); {
		case v.Switch != nil:
			*v.Switch = p.truth(n, path)
		case v.Number != nil:
			*v.Number = p.count(n, path, field)
		case field.isCollection() && isNull(n): // its last entry may be commented out
		case field.Name == "plans":
			*v.Text = p.plans(n, path)
		case field.Name == "notify_at" && n.Kind == yaml.SequenceNode:
			*v.Text = p.percentages(n, path)
		case field.Name == "then":
			*v.Text = p.then(n, path)
		case field.noun == "":
			if text, ok := p.text(n, path); ok {
				*v.Text = &text
			}
		case n.Kind != yaml.ScalarNode, field.Kind == "" && n.ShortTag() == "!!null":
			p.fault(n, path, "is not %s: %s", field.noun, field.Allowed)
		default:
			*v.Text = &n.Value // also if it is a number to YAML, as 0 is
		}
		ok = ok && (field.store != nil || len(p.faults) == before)
	}
	return s, ok
}

// count reads the text of a value, with or without quotes: to YAML 010 is 8, but the user means 10.
func (p *parser) count(n *yaml.Node, path string, field *Field) *int64 {
	count, err := ParseNumber(n.Value)
	unclear, thousands := errors.AsType[*input.ThousandsError](err)
	hasExponent := n.ShortTag() == "!!float" && strings.ContainsAny(n.Value, "eE") // as in 1e+06
	if whole, ok := input.Whole(n.Value); ok && whole >= 0 && (hasExponent || thousands && p.byProgram) {
		return &whole
	}
	switch {
	case thousands:
		p.fault(n, path, "%v", unclear)
	case n.Kind != yaml.ScalarNode || err != nil || count < 0:
		p.fault(n, path, "%sis not %s: %s", shown(n), field.noun, field.Allowed)
	}
	return &count
}

// terms sets the terms of e to the amount in s, and reports whether that is valid.
func (p *parser) terms(n *yaml.Node, f fields, path string, s *Spec, e *Entry) bool {
	var err error
	e.Terms, err = s.terms()
	if fe, ok := errors.AsType[*fieldError](err); ok {
		p.fault(cmp.Or(f[fe.field], n), path+"."+fe.field, "%v", fe.err)
	} else {
		p.check(err, n, path)
	}
	return err == nil
}

// options adds the fields that belong to no kind to the terms of e.
func (p *parser) options(f fields, path string, s *Spec, e *Entry) {
	for field := range Fields(InLimit | InOverride) {
		if field.store != nil && field.Of(s).Given() {
			p.check(field.store(s, &e.Terms), f[field.Name], path+"."+field.Name)
		}
	}
}

// extras adds the fields of ExtraTerms to e, and reports whether they are valid. Of is as for verify.
func (p *parser) extras(f fields, path string, s *Spec, e, of *Entry) bool {
	x, before := ExtraTerms{Inherits: e != of && s.Amount == Amount{}}, len(p.faults)
	for field := range Fields(InLimit | InOverride) {
		if field.extra == nil || !field.Of(s).Given() {
			continue
		}
		n, path := f[field.Name], path+"."+field.Name
		err := field.extra(s, &x, &of.Terms)
		if wrong, ok := errors.AsType[*planError](err); ok {
			n = planNode(n, wrong.plan)
			path = path + "." + wrong.plan
			err = wrong.err
			if fe, ok := errors.AsType[*fieldError](err); ok {
				path, err = path+"."+fe.field, fe.err
			}
		}
		p.check(err, n, path)
	}
	if s.Then != nil {
		x.Then = p.thenOf(f, path+".then", of)
	}
	if len(p.faults) > before {
		return false
	}
	e.Extras = extrasOf(x)
	if e != of && !e.Expired(p.now) { // an expired override may outlive its plan
		if wrong := p.catalogOf(of).admit(&e.Terms, &of.Terms); wrong != nil {
			p.fault(f[wrong.field], path+"."+wrong.field, "%v", wrong.err)
		}
	}
	return len(p.faults) == before
}

// catalogOf is Terms.catalog, which it calls once for all overrides of a limit.
func (p *parser) catalogOf(of *Entry) *catalog {
	if p.catalogued != of.Terms {
		p.catalogued, p.catalog = of.Terms, of.catalog()
	}
	return p.catalog
}

// verify reports whether this node can apply the entry e, and warns of fields without an effect. Of is the entry of
// the limit: e itself, unless e is an override.
func (p *parser) verify(n *yaml.Node, f fields, path string, e, of *Entry) bool {
	var err error
	if e.fits(&of.Terms) {
		err = p.keep(e.ruleFor(of, p.catalogOf(of), p.onFailure))
	} else {
		err = fmt.Errorf("the limit has a %s: expected an override with one too, or unlimited", nouns[of.kindOf()])
	}
	p.check(err, n, path)
	for _, w := range e.warnings(of, p.now) {
		p.warn(cmp.Or(f[w.Field], n), path+"."+w.Field, w.Message)
	}
	return err == nil
}
