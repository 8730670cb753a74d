package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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

var (
	fileFields     = []string{"limits"}
	limitFields    = slices.Concat([]string{"name"}, FieldNames(InLimit), []string{"overrides"})
	overrideFields = slices.Concat([]string{"key"}, FieldNames(InOverride))
)

// Parse reads a limits file in YAML or JSON. onFailure is the failure policy of limits that set none. The limit named
// default is added if the file lacks it. All rules have version 0, the lowest. The error is a [*FileError] that lists
// all faults of the file.
//
// An override without a rate inherits the rate of its limit. An override without a burst gets the token count of its
// own rate, or the burst of its limit if it has no rate either. An override may be unlimited, and an override of an
// unlimited limit may have a rate.
func Parse(data []byte, onFailure Policy) (*Set, error) {
	return ParseFor(data, onFailure, acceptAll)
}

// ParseFor is Parse for a node that cannot enforce every rule. keep is called with each rule, and an error from it is
// reported as a fault of the file.
func ParseFor(data []byte, onFailure Policy, keep func(*Rule) error) (*Set, error) {
	return newParser(onFailure, keep).set(data)
}

func acceptAll(*Rule) error { return nil }

// A parser converts the YAML or JSON of a limits file or a request body to entries, and collects errors (faults) and
// warnings.
type parser struct {
	walker
	onFailure   Policy
	accept      func(*Rule) error
	now         time.Time // the time against which expiries are compared
	entries     []Entry
	lines       map[string]int // line of each limit by its name
	colocated   []colocatedLimit
	warnings    []Fault
	isJSON      bool // generated JSON may write 20 as 20.000; in YAML that is ambiguous, since a person might mean 20000
	fromCommand bool // set for admin API input; the parser then leaves the advice to use `secret: true` to the Registry

	catalogTerms Terms // the limit whose plans and billing settings are cached in catalog; see catalogOf
	catalog      *catalog
}

func newParser(onFailure Policy, keep func(*Rule) error) *parser {
	return &parser{onFailure: onFailure, accept: keep, now: time.Now(), lines: map[string]int{}}
}

// set parses a whole limits file.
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
	p.setNodeLimit(len(data))
	root, err := input.Document(data)
	if invalid, ok := errors.AsType[*input.LineError](err); ok {
		p.faults = append(p.faults, Fault{Line: invalid.Line, Message: invalid.Message})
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
	// A null list is an error. Otherwise a file that is truncated after its first line would delete all limits.
	for i, n := range p.list(list, "limits") {
		p.limit(n, fmt.Sprintf("limits[%d]", i), "")
	}
	p.checkColocations()
}

// limit reads a limit and its overrides. name is the name from the request, or "" in a file, where the limit has a name
// field.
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
	if advice := e.secretAdvice(); advice != "" && f["secret"] == nil && !p.fromCommand {
		p.warn(f["identify"], path+".identify", advice)
	}
	ok = ok && p.verify(n, f, path, &e, &e)
	p.entries = append(p.entries, e)
	if e.colocateWith() != "" {
		p.colocated = append(p.colocated, colocatedLimit{e.Limit, f["colocate_with"], path + ".colocate_with"})
	}
	keys := overrideKeys{given: map[string]bool{}, respelled: map[string]bool{}, clients: map[netip.Prefix]int{}}
	if e.Secret {
		defer p.redact(len(p.faults))
	}
	for i, o := range p.optionalList(f["overrides"], path+".overrides") {
		// If the limit is invalid, its overrides cannot be validated against it.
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

// overrideKeys tracks the override keys of one limit that have been read so far, to detect duplicates.
type overrideKeys struct {
	given     map[string]bool
	respelled map[string]bool      // canonical form of each key that was written in a non-canonical one
	clients   map[netip.Prefix]int // line of the first override for each network
}

func (p *parser) override(n *yaml.Node, path string, parent *Entry, keys overrideKeys) {
	f := p.fields(n, path, overrideFields)
	if f == nil {
		return
	}
	key := parent.overrideKey(p.key(n, f["key"], path+".key"))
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
	spelled := CanonicalValue(parent.Identify, key)
	respellsEarlierKey := spelled != key && keys.given[spelled]
	if keys.respelled[spelled] || respellsEarlierKey {
		p.warn(f["key"], path+".key", "is the same key as an earlier one, written differently, and only one of the two applies: remove one")
	}
	keys.given[key] = true
	if spelled != key {
		keys.respelled[spelled] = true
	}
	p.overrideOf(n, f, path, parent, key)
}

// overrideOf reads the fields of an override whose key the caller has already determined, and adds it to p.entries.
func (p *parser) overrideOf(n *yaml.Node, f fields, path string, parent *Entry, key string) {
	if e, ok := p.overrideTerms(n, f, path, parent); ok {
		e.Key = key
		p.entries = append(p.entries, e)
	}
}

// overrideTerms reads all fields of an override except its key. ok is false if no entry could be built. Even if it is
// true, faults may have been recorded.
func (p *parser) overrideTerms(n *yaml.Node, f fields, path string, parent *Entry) (e Entry, ok bool) {
	a, ok := p.spec(f, path)
	if !ok {
		return e, false
	}
	if a.isEmptyOverride() {
		p.fault(n, path, "changes nothing: expected %s", orList(thenFields))
		return e, false
	}
	e = Entry{ID: ID{Limit: parent.Limit}, Origin: FromFile}
	if a.Amount != (Amount{}) {
		if err := a.inheritRate(&parent.Terms); err != nil {
			p.fault(f["burst"], path+".burst", "%v", err)
			return e, false
		}
		ok = p.terms(n, f, path, &a, &e)
		e.blockIfClosed()
	}
	if ok && p.extras(f, path, &a, &e, parent) {
		p.verify(n, f, path, &e, parent)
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
	if warning := KeyWarning(value.Value); warning != "" {
		p.warn(value, path, warning)
	} else if value.ShortTag() == "!!float" && printedAsFloat.MatchString(value.Value) {
		p.warn(value, path, "looks like an ID that a program has written as a floating-point number, and matches only this exact text: "+
			"write the ID as clients send it, in quotes")
	}
	return value.Value
}

// printedAsFloat matches integers that were formatted as floating-point numbers, such as 12345.0 and 1.2345678e+07.
var printedAsFloat = regexp.MustCompile(`\.0$|[eE]\+[0-9]+$`)

func (p *parser) warn(n *yaml.Node, path, warning string) {
	p.warnings = append(p.warnings, Fault{n.Line, strings.TrimPrefix(path, "."), warning})
}

// spec reads the settings of a limit or an override. ok is false if a value has the wrong type and validation cannot
// continue. Fields with a Field.store, such as on_failure, do not affect ok, since no other validation depends on them.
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
			*v.Switch = p.boolean(n, path)
		case v.Number != nil:
			*v.Number = p.count(n, path, field)
		case field.isCollection() && isNull(n): // null counts as empty, since all its entries may be commented out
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
			*v.Text = &n.Value // use the text even if YAML sees a number, as in rate: 0
		}
		ok = ok && (field.store != nil || len(p.faults) == before)
	}
	return s, ok
}

// count parses an integer field from its text, quoted or not. It bypasses YAML's number parsing, which reads 010 as 8
// although the user means 10.
func (p *parser) count(n *yaml.Node, path string, field *Field) *int64 {
	count, err := ParseNumber(n.Value)
	unclear, thousands := errors.AsType[*input.ThousandsError](err)
	hasExponent := n.ShortTag() == "!!float" && strings.ContainsAny(n.Value, "eE") // as in 1e+06
	writtenAsFloat := hasExponent || (thousands && p.isJSON)
	if whole, ok := input.Whole(n.Value); ok && whole >= 0 && writtenAsFloat {
		return &whole
	}
	switch {
	case thousands:
		p.fault(n, path, "%v", unclear)
	case n.Kind != yaml.ScalarNode || err != nil || count < 0:
		p.fault(n, path, "%sis not %s: %s", quotedValue(n), field.noun, field.Allowed)
	}
	return &count
}

// terms validates the parameters in s (rate, quota and so on), stores them in e, and reports whether they are valid.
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

// options validates the fields that every kind of limit has, such as on_failure and identify, and stores them in e.
func (p *parser) options(f fields, path string, s *Spec, e *Entry) {
	for field := range Fields(InLimit | InOverride) {
		if field.store != nil && field.Of(s).Given() {
			p.check(field.store(s, &e.Terms), f[field.Name], path+"."+field.Name)
		}
	}
}

// extras stores the fields of ExtraTerms in e, and reports whether they are valid. parent is the entry of the limit,
// which is e itself unless e is an override.
func (p *parser) extras(f fields, path string, s *Spec, e, parent *Entry) bool {
	x, before := ExtraTerms{Inherits: e != parent && s.Amount == Amount{}}, len(p.faults)
	for field := range Fields(InLimit | InOverride) {
		if field.extra == nil || !field.Of(s).Given() {
			continue
		}
		n, path := f[field.Name], path+"."+field.Name
		err := field.extra(s, &x, &parent.Terms)
		if invalid, ok := errors.AsType[*planError](err); ok {
			n = planNode(n, invalid.plan)
			path = path + "." + invalid.plan
			err = invalid.err
			if fe, ok := errors.AsType[*fieldError](err); ok {
				path, err = path+"."+fe.field, fe.err
			}
		}
		p.check(err, n, path)
	}
	if s.Then != nil {
		x.Then = p.thenOf(f, path+".then", parent)
	}
	if len(p.faults) > before {
		return false
	}
	e.Extras = extrasOf(x)
	if e != parent && !e.Expired(p.now) { // an expired override may name a plan that no longer exists
		if invalid := p.catalogOf(parent).checkOverride(&e.Terms, &parent.Terms); invalid != nil {
			p.fault(f[invalid.field], path+"."+invalid.field, "%v", invalid.err)
		}
	}
	return len(p.faults) == before
}

// catalogOf returns the plans, billing and usage thresholds of the limit parent, cached so that they are built only
// once for all its overrides.
func (p *parser) catalogOf(parent *Entry) *catalog {
	if p.catalogTerms != parent.Terms {
		p.catalogTerms, p.catalog = parent.Terms, parent.catalog()
	}
	return p.catalog
}

// verify reports whether this node can enforce the entry e, and warns about fields that have no effect. parent is the
// entry of the limit, which is e itself unless e is an override.
func (p *parser) verify(n *yaml.Node, f fields, path string, e, parent *Entry) bool {
	var err error
	if e.fits(&parent.Terms) {
		err = p.accept(e.ruleFor(parent, p.catalogOf(parent), p.onFailure))
	} else {
		err = fmt.Errorf("the limit has a %s: expected an override with one too, or unlimited", kindNouns[parent.kindOf()])
	}
	p.check(err, n, path)
	for _, w := range e.warnings(parent, p.now) {
		p.warn(cmp.Or(f[w.Field], n), path+"."+w.Field, w.Message)
	}
	return err == nil
}

// plans returns the YAML mapping of plans at n as JSON for Spec.Plans, or nil if it is empty.
func (p *parser) plans(n *yaml.Node, path string) *string {
	plans := map[string]Spec{}
	p.collectPlans(n, path, plans, map[*yaml.Node]bool{})
	if len(plans) == 0 {
		return nil
	}
	return new(FormatPlans(plans))
}

// collectPlans adds the plans of the YAML mapping n to plans, followed by those of the mappings that n merges with <<.
// The first definition of a name wins.
func (p *parser) collectPlans(n *yaml.Node, path string, plans map[string]Spec, done map[*yaml.Node]bool) {
	n = resolveAlias(n)
	switch {
	case done[n] || !p.spend(n, 1+len(n.Content)/2):
		return
	case n.Kind != yaml.MappingNode:
		p.fault(n, path, "%sis not a mapping: %s", quotedValue(n), plansAllowed)
		return
	case len(n.Content)/2 > maxPlans+1:
		p.fault(n, path, "has %d plans: expected at most %d", len(n.Content)/2, maxPlans)
		return
	}
	done[n] = true
	var merged []*yaml.Node
	own := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := resolveAlias(pair[0]), resolveAlias(pair[1])
		switch _, known := plans[key.Value]; {
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, p.list(value, path)...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		case key.Kind != yaml.ScalarNode || !ValidName(key.Value):
			p.fault(key, path, "%sis not the name of a plan: %s", quotedValue(key), nameAllowed)
		case own[key.Value]:
			p.fault(key, path, "%q is given twice", key.Value)
		case !known:
			path := path + "." + key.Value
			plans[key.Value], _ = p.spec(p.fields(value, path, FieldNames(InPlan)), path)
		}
		own[key.Value] = true
	}
	for _, m := range merged {
		p.collectPlans(m, path, plans, done)
	}
}

// planNode returns the YAML node of a plan's name in the mapping n, so that an error can cite its line. It falls back
// to n.
func planNode(n *yaml.Node, name string) *yaml.Node {
	for pair := range slices.Chunk(n.Content, 2) {
		if resolveAlias(pair[0]).Value == name {
			return pair[0]
		}
	}
	return n
}

// percentages returns the YAML list at n as the text of Spec.NotifyAt, or nil if it is empty.
func (p *parser) percentages(n *yaml.Node, path string) *string {
	if len(n.Content) == 0 {
		return nil
	}
	var items []string
	for _, item := range p.list(n, path) {
		item = resolveAlias(item)
		if item.Kind != yaml.ScalarNode || strings.Contains(item.Value, ",") {
			p.fault(item, path, "%sis not a percentage: %s", quotedValue(item), notifyAllowed)
		}
		items = append(items, item.Value)
	}
	return new("[" + strings.Join(items, ",") + "]")
}

// then returns the YAML mapping at n, the override that applies after an expiry, as JSON for Spec.Then.
func (p *parser) then(n *yaml.Node, path string) *string {
	if f := p.fields(n, path, thenFields); f != nil {
		s, _ := p.spec(f, path)
		text, _ := json.Marshal(s) // cannot fail for this type
		return new(string(text))
	}
	return nil
}

// thenOf validates an override's field `then`, which has the override that applies after the expiry, and returns it as
// canonical JSON.
func (p *parser) thenOf(f fields, path string, parent *Entry) string {
	if f["expires"] == nil {
		p.fault(f["then"], path, "only applies after an expiry: expected expires too")
		return ""
	}
	e, _ := p.overrideTerms(f["then"], p.fields(f["then"], path, thenFields), path, parent)
	text, _ := json.Marshal(e.spec()) // cannot fail for this type
	return string(text)
}

// misplaced matches the fault messages that quote input of an unexpected shape, which may be a credential.
var misplaced = regexp.MustCompile(`^".* (is not a (mapping|field|list):)`)

// redact removes the quoted input from p.faults[from:]. If a limit's keys are credentials (`secret: true`), text in the
// wrong place may be one, and parse errors are logged.
func (p *parser) redact(from int) {
	for i := from; i < len(p.faults); i++ {
		p.faults[i].Message = misplaced.ReplaceAllString(p.faults[i].Message, "the text here $1")
	}
}

// A Fault is one thing that is wrong in a limits file.
type Fault struct {
	Line    int    `json:"line"`            // starts at 1; 0 if the limits do not come from a file
	Field   string `json:"field,omitempty"` // such as limits[1].rate; "" for the whole file
	Message string `json:"message"`
}

// A FileError has all faults of a limits file. Its text has one line for each.
type FileError struct {
	File   string // name of the file, which the caller of Parse may add
	Faults []Fault
}

const (
	maxShownFaults = 20   // maximum number of faults in the text of an error
	maxFaults      = 1000 // parsing stops after this many faults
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
	left   int // how many more YAML nodes may be read; see setNodeLimit
}

// setNodeLimit bounds how many YAML nodes may be visited in a document of the given size: each node once, plus some
// repeats through YAML aliases. Without a bound, a file of a few kilobytes could take gigabytes, by using an alias for
// a long list in each of many limits.
func (w *walker) setNodeLimit(bytes int) { w.left = 100_000 + bytes/2 }

// spend deducts amount from the budget of YAML nodes (see setNodeLimit), and reports whether parsing may continue. The
// first time that it may not, spend records a fault at n. It also stops after maxFaults faults, since each takes a
// hundred times the memory of the input that caused it.
func (w *walker) spend(n *yaml.Node, amount int) bool {
	if w.left < 0 {
		return false
	}
	if len(w.faults) >= maxFaults {
		w.left = -1
		w.fault(n, "", "too many errors: the rest of the file was not checked")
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

// check records a parse error at the YAML node n if err is not nil.
func (w *walker) check(err error, n *yaml.Node, field string) {
	if err != nil {
		w.fault(n, field, "%v", err)
	}
}

// fields maps the field names of a YAML mapping to their values, with YAML aliases resolved.
type fields map[string]*yaml.Node

// fields returns the known fields of the mapping n, or nil if it is not a mapping or is too long to be read.
func (w *walker) fields(n *yaml.Node, path string, known []string) fields {
	n = resolveAlias(n)
	if !w.spend(n, 1) {
		return nil
	}
	if n.Kind != yaml.MappingNode {
		value := quotedValue(n)
		if path == "" {
			value = "" // do not quote it: a file with a single word may be a credential passed by mistake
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

// cutAtComma matches the remainder of a number that YAML has split at a comma: in {quota: 10,000/day}, it takes 000/day
// for the next field.
var cutAtComma = regexp.MustCompile(`^[0-9]{3}( ?/|$)`)

// collect adds the fields of the YAML mapping n to f, unless f has them already. The fields of n itself take precedence
// over those of mappings that it merges with <<. Each mapping is read only once, since a second pass adds nothing and a
// mapping may even merge itself.
func (w *walker) collect(n *yaml.Node, path string, known []string, f fields, done map[*yaml.Node]bool) {
	if done[n] || !w.spend(n, len(n.Content)/2) {
		return
	}
	done[n] = true
	own, outer := map[string]bool{}, maps.Clone(f)
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := resolveAlias(n.Content[i]), resolveAlias(n.Content[i+1])
		switch {
		case key.ShortTag() == "!!merge" && value.Kind == yaml.SequenceNode:
			if w.spend(value, len(value.Content)) {
				merged = append(merged, value.Content...)
			}
		case key.ShortTag() == "!!merge":
			merged = append(merged, value)
		// Ignore x- fields, which hold anchors for use elsewhere, as in Docker Compose.
		case key.Kind == yaml.ScalarNode && strings.HasPrefix(key.Value, "x-"):
		case path == "" && key.Value == schemaField:
			f[schemaField] = value
		case key.Kind == yaml.ScalarNode && n.Style&yaml.FlowStyle != 0 && cutAtComma.MatchString(key.Value):
			w.fault(n.Content[i], path, "%sis not a field: a comma ends a value inside { }, so put a number such as 10,000 in quotes", quotedValue(key))
		case key.Kind != yaml.ScalarNode || !slices.Contains(known, key.Value):
			w.fault(n.Content[i], path, "%sis not a field: expected %s", quotedValue(key), strings.Join(known, ", "))
		case own[key.Value]:
			w.fault(n.Content[i], path, "%q is given twice", key.Value)
		default:
			own[key.Value] = true
			if f[key.Value] == nil && !outer.excludes(key.Value) {
				f[key.Value] = value
			}
		}
	}
	for _, m := range merged {
		m = resolveAlias(m)
		if m.Kind != yaml.MappingNode {
			w.fault(m, path, "<< is not a mapping: expected one, or a list of them")
			continue
		}
		w.collect(m, path, known, f, done)
	}
}

// excludes reports whether the mapping's own fields rule out a field that it would get through a YAML merge (<<). For
// example, a limit with `unlimited: true` does not inherit the rate of a merged mapping.
func (f fields) excludes(merged string) bool {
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
		w.fault(n, field, "%sis not a list: expected - before each entry, or [] for none", quotedValue(n))
		return nil
	}
	if !w.spend(n, len(n.Content)) {
		return nil
	}
	return n.Content
}

// optionalList is like list, but also accepts null, which results when all entries are commented out.
func (w *walker) optionalList(n *yaml.Node, field string) []*yaml.Node {
	if isNull(n) {
		return nil
	}
	return w.list(n, field)
}

func isNull(n *yaml.Node) bool { return n != nil && n.ShortTag() == "!!null" }

// isText reports whether n is a scalar whose source text can be used as a string. For 007 that is "007", although YAML
// sees the number 7. It is false for custom tags such as !env, whose author expects a substitution.
func isText(n *yaml.Node) bool {
	switch n.ShortTag() {
	case "!!str", "!!int", "!!float", "!!bool", "!!timestamp":
		return n.Kind == yaml.ScalarNode
	}
	return false
}

// text returns the source text of the scalar n, and reports whether there is one. A nil n is an absent field, which is
// not a fault.
func (w *walker) text(n *yaml.Node, field string) (string, bool) {
	switch {
	case n == nil:
		return "", false
	case isText(n):
		return n.Value, true
	case n.Kind == yaml.ScalarNode && n.ShortTag() != "!!null":
		w.fault(n, field, "%sis not a string: put it in quotes", quotedValue(n))
	default:
		w.fault(n, field, "%sis not a string", quotedValue(n))
	}
	return "", false
}

// boolean returns the boolean at n, or false if n is nil.
func (w *walker) boolean(n *yaml.Node, field string) (is bool) {
	if n == nil {
		return false
	}
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!str" && (n.Value == "true" || n.Value == "false") {
		return n.Value == "true" // templates may quote the boolean
	}
	if n.ShortTag() == "!!null" || n.Decode(&is) != nil {
		w.fault(n, field, "%sis not a boolean: expected true or false", quotedValue(n))
	}
	return is
}

// resolveAlias returns the node that a YAML alias refers to, or n itself if it is not an alias.
func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// quotedValue returns the value of n in quotes and followed by a space, to begin an error message. It returns "" for a
// list or a mapping.
func quotedValue(n *yaml.Node) string {
	switch {
	case n.Kind != yaml.ScalarNode:
		return ""
	case n.ShortTag() == "!!null":
		return "null "
	}
	return quote(n.Value) + " "
}
