package limits

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/bucket"
)

// A NotDefinedError says that there is no limit or override with this ID.
type NotDefinedError struct{ ID }

func (e *NotDefinedError) Error() string {
	if e.Key == "" {
		return fmt.Sprintf("limit %q is not defined", e.Limit)
	}
	return fmt.Sprintf("limit %q has no override for the key %s", e.Limit, quote(e.Key))
}

// PutLimit creates or replaces a limit. The body has the fields of the limits file, in JSON or YAML. Overrides that the
// body does not name are kept. by is recorded as the author of the edit, and may be "".
func (r *Registry) PutLimit(by, name string, body []byte) error {
	if !ValidName(name) || slices.Contains(reserved, name) {
		return fmt.Errorf("%s cannot name a limit: %s, and neither inline nor unknown", quote(name), nameAllowed)
	}
	p := r.newParser()
	if root := p.body(body); root != nil {
		p.limit(root, "", name)
	}
	if err := p.bodyError(); err != nil {
		return err
	}
	err := r.command(by, ID{Limit: name}, func(*Set) ([]Entry, error) { return p.entries, nil })
	if err == nil {
		logWarnings(r.config.Logger.With("limit", name), append(p.warnings, r.Set().colocationWarnings(name)...))
	}
	return err
}

// PutOverride creates or replaces the override of a limit for one key. As in the limits file, the override
// takes missing fields from the limit.
func (r *Registry) PutOverride(by string, id ID, body []byte) error {
	read := r.newParser()
	root := read.body(body) // parse before taking the lock, since a long body takes time
	return r.putOverride(by, id, func(p *parser, _ *Set) (*yaml.Node, error) {
		*p = *read
		return root, nil
	})
}

// putOverride implements PutOverride and PatchOverride. Its callback, body, runs under the lock, so it can depend on the
// current limits. The callback returns the YAML of the override, or nil if it has put the edits into p.entries itself.
func (r *Registry) putOverride(by string, id ID, body func(p *parser, current *Set) (root *yaml.Node, err error)) error {
	if !ValidKey(id.Key) {
		return fmt.Errorf("%s is not a key: expected 1 to %d bytes of UTF-8", quote(id.Key), bucket.MaxKeyBytes)
	}
	p := r.newParser()
	err := r.command(by, id, func(current *Set) ([]Entry, error) {
		parent := current.stored(ID{Limit: id.Limit})
		if parent == nil {
			return nil, &NotDefinedError{ID{Limit: id.Limit}}
		}
		if root, err := body(p, current); err != nil {
			return nil, err
		} else if root != nil {
			p.bodyOverride(root, parent, parent.overrideKey(id.Key))
		}
		if warning := new(parent.fields()).KeyWarning(id.Key); warning != "" {
			p.warnings = append(p.warnings, Fault{Field: "key", Message: warning})
		}
		if len(p.entries) > 0 && p.entries[0].Expired(current.Now()) {
			return nil, fmt.Errorf("expires: %s has passed: expected a time in the future", p.entries[0].Extras.Terms().Expires)
		}
		return p.entries, p.bodyError()
	})
	if err == nil {
		logWarnings(r.config.Logger.With("limit", id.Limit), p.warnings)
	}
	return err
}

// newParser returns a parser for the text of a command.
func (r *Registry) newParser() *parser {
	p := newParser(r.config.OnFailure, r.config.Keep)
	p.fromCommand = true
	p.now = r.Now()
	return p
}

// body parses a request body that contains one limit or override. It returns the root node, or nil after adding an
// error to p.faults.
func (p *parser) body(data []byte) *yaml.Node {
	if len(bytes.TrimSpace(data)) == 0 {
		p.faults = append(p.faults, Fault{Line: 1, Message: `the body is empty: expected JSON such as {"rate":"10/s","burst":20}`})
		return nil
	}
	p.isJSON = json.Valid(data)
	return p.document(data)
}

// bodyOverride reads an override from a request body. The request names the key separately, so a key in the body must
// match it.
func (p *parser) bodyOverride(root *yaml.Node, parent *Entry, key string) {
	last := cutNulls(root, []string{"then"}) != nil
	f := p.fields(root, "", overrideFields)
	if other, ok := p.text(f["key"], "key"); ok && parent.overrideKey(other) != key {
		p.fault(f["key"], "key", "%s is another key: expected %s, or no key", quote(parent.overrideKey(other)), quote(key))
	}
	if f != nil {
		p.overrideOf(root, f, "", parent, key)
	}
	if last && len(p.entries) > 0 {
		p.entries[0].Origin = withoutThen
	}
}

// bodyError joins all faults of a request body into one error, or returns nil. It omits line numbers, since a body is
// short.
func (p *parser) bodyError() error {
	var faults []string
	for i, f := range p.faults {
		if i == maxShownFaults {
			faults = append(faults, fmt.Sprintf("and %d more", len(p.faults)-maxShownFaults))
			break
		}
		if f.Field != "" {
			f.Message = f.Field + ": " + f.Message
		}
		faults = append(faults, f.Message)
	}
	if faults == nil {
		return nil
	}
	return &invalidBodyError{text: strings.Join(faults, "; "), faults: &FileError{Faults: p.faults}}
}

// An invalidBodyError lists the faults of a request body in one line. It wraps a FileError, so that the admin port can
// name the faulty fields.
type invalidBodyError struct {
	text   string
	faults *FileError
}

func (e *invalidBodyError) Error() string { return e.text }
func (e *invalidBodyError) Unwrap() error { return e.faults }

// Apply makes the limits match a limits file: each limit or override in the file that differs from the current one
// becomes an edit. Those that the file lacks are kept, unless prune is set, which deletes them along with inactive
// overrides (see [Set.Dormant]). If the file is invalid, nothing changes.
func (r *Registry) Apply(by string, file []byte, prune bool) error {
	wanted, err := r.parse(file)
	if err != nil {
		return err
	}
	err = r.command(by, ID{}, func(current *Set) ([]Entry, error) { return r.editsToApply(wanted, current, prune), nil })
	if err == nil {
		logWarnings(r.config.Logger, wanted.warnings)
	}
	return err
}

// parse reads a limits file that came with a command.
func (r *Registry) parse(file []byte) (*Set, error) {
	p := r.newParser()
	p.isJSON = json.Valid(file)
	return p.set(file)
}

// Delete removes an override, or a limit with all its overrides, including inactive ones (see [Set.Dormant]). Deleting
// the limit named default resets it to the built-in parameters.
func (r *Registry) Delete(by string, id ID) error {
	return r.command(by, id, func(current *Set) ([]Entry, error) {
		id := current.Locate(id)
		if current.stored(id) != nil || current.Find(id) != nil {
			return deletions(current, id), nil
		}
		if id, ok := current.locateDormant(id); ok {
			return deletions(current, id), nil
		}
		return nil, &NotDefinedError{id}
	})
}

// If returns a view of the registry whose commands first call precondition with the current limits, and fail with its
// error if it returns one. precondition runs under the registry's lock, so it must not call the registry.
func (r *Registry) If(precondition func(*Set) error) *Registry {
	view := *r
	view.precondition = precondition
	return &view
}

// command runs an operator's edit while it holds the cluster-wide lock for scope (see RegistryConfig.Turn). It first
// merges the latest edits of that scope from other nodes, so that the callback computes its entries from current data.
func (r *Registry) command(by string, scope ID, entries func(current *Set) ([]Entry, error)) error {
	if l := r.Set().limits[scope.Limit]; l != nil && scope.Key != "" {
		scope.Key = l.layerKey(scope.Key)
	}
	latest, end, err := r.config.Turn(scope)
	if err != nil {
		return err
	}
	defer end()
	r.syncClock()
	for _, message := range latest {
		if _, err := r.Merge(message); err != nil {
			return err
		}
	}
	checked := func(current *Set) ([]Entry, error) {
		if r.precondition != nil {
			if err := r.precondition(current); err != nil {
				return nil, err
			}
		}
		return entries(current)
	}
	return r.withCurrentUsage(func(r *Registry) error { return r.edit(FromCommand, by, checked) })
}

// PatchOverride changes only the fields of an override that the body names, as [Spec.Amend] describes. A null value
// removes a field. The override is created if it does not exist, and deleted if no field is left.
func (r *Registry) PatchOverride(by string, id ID, body []byte) error {
	p := r.newParser()
	var patch Spec
	var removed, named []string
	if root := p.body(body); root != nil {
		removed = cutNulls(root, FieldNames(InOverride))
		f := p.fields(root, "", FieldNames(InOverride))
		patch, _ = p.spec(f, "")
		named = slices.DeleteFunc(FieldNames(InOverride), func(name string) bool { return f[name] == nil && !slices.Contains(removed, name) })
	}
	patch, err := patch.Canonical()
	if err := errors.Join(p.bodyError(), err); err != nil {
		return err
	}
	if len(named) == 0 {
		return fmt.Errorf("the body names no field: expected some of %s", strings.Join(FieldNames(InOverride), ", "))
	}
	return r.putOverride(by, id, func(p *parser, now *Set) (*yaml.Node, error) {
		var current Spec
		if e := now.viewFinder()(id); e != nil {
			current = e.fields()
		}
		next, err := current.Amend(named, func(s Spec) (Spec, error) { return s.patched(&patch, named), nil })
		switch {
		case err != nil:
			return nil, err
		case next != Spec{}:
			return p.body([]byte(next.text())), nil
		case patch.Expires != nil || patch.Then != nil:
			return nil, errors.New("the override would change nothing: expected " + orList(thenFields))
		case current != Spec{}:
			p.entries = deletions(now, now.Locate(id))
		}
		return nil, nil
	})
}

// cutNulls removes the fields from the YAML mapping n that are listed in names and have the value null. It returns the
// names of the removed fields.
func cutNulls(n *yaml.Node, names []string) (cut []string) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); {
		if name := n.Content[i].Value; n.Content[i+1].ShortTag() == "!!null" && slices.Contains(names, name) {
			cut, n.Content = append(cut, name), slices.Delete(n.Content, i, i+2)
		} else {
			i += 2
		}
	}
	return cut
}

// deletions returns the edits that delete a limit with all its overrides, or one override under all spellings and the
// digest of its key.
func deletions(current *Set, id ID) []Entry {
	e := Entry{ID: id, Terms: Terms{Deleted: true}}
	if id == (ID{Limit: DefaultName}) {
		e.Terms, e.Origin = builtIn, FromNobody
	}
	entries := []Entry{e}
	l := current.limits[id.Limit]
	if l == nil {
		return entries
	}
	keys, usual := l.aliasesOf(id.Key), CanonicalValue(l.entry.Identify, id.Key)
	if id.Key == "" {
		keys = slices.Collect(l.overrides.keys)
	} else if usual != id.Key {
		// Also delete the key's canonical spelling. Other nodes' limits files may spell the key differently, and only
		// this deletion applies to all their spellings (see limit.newest).
		entries = append(entries, Entry{ID: ID{id.Limit, usual}, Terms: Terms{Deleted: true}})
	}
	for _, key := range keys {
		if key != id.Key && key != usual && !l.overrides.get(key).entry.Deleted {
			entries = append(entries, Entry{ID: ID{id.Limit, key}, Terms: Terms{Deleted: true}})
		}
	}
	return entries
}

// deletionsOfMissing returns a deletion for each entry that is in the sequence `from` but not in the set `to`.
func deletionsOfMissing(from iter.Seq[*Entry], to, current *Set) []Entry {
	var entries []Entry
	find := to.aliasFinder()
	for e := range from {
		gone := find(e.ID) == nil
		withLimit := e.Key != "" && to.stored(ID{Limit: e.Limit}) == nil
		if gone && !withLimit {
			entries = append(entries, deletions(current, e.ID)...)
		}
	}
	return entries
}

// editsToApply returns the edits that make the set current contain the entries of the set wanted. With prune, they also
// delete all other entries.
func (r *Registry) editsToApply(wanted, current *Set, prune bool) (entries []Entry) {
	for e := range wanted.allStored() {
		old, is := current.Find(e.ID), e.unexpired(current.Now())
		isWanted := e.Origin != FromNobody || prune // FromNobody marks the built-in default limit, which only prune restores
		switch {
		case current.isRefused(e.ID) && isWanted:
			entries = append(entries, *e)
		case old != nil && old.Terms == e.Terms:
		case is == nil && old != nil:
			entries = append(entries, deletions(current, e.ID)...)
		case is != nil && isWanted && (old == nil || old.asWritten() != is.Terms):
			entries = append(entries, *is)
		}
	}
	markApplied(entries)
	if prune {
		entries = slices.Concat(entries, deletionsOfMissing(r.prunable(current), wanted, current), unwantedDormant(current, wanted))
	}
	return entries
}

// leftoverDeletions returns the edits that delete stale overrides when a limit is created again after a command deleted
// it. Another node may have added an override concurrently with that deletion. The override has been invisible since,
// and must not reappear.
func leftoverDeletions(current *Set, proposed []Entry) []Entry {
	wanted := map[ID]bool{}
	for i := range proposed {
		wanted[proposed[i].ID] = true
	}
	var entries []Entry
	for _, e := range proposed {
		l := current.limits[e.Limit]
		if e.Key != "" || e.Deleted || l == nil || !l.isRemoved() {
			continue
		}
		for key, o := range l.overrides.all {
			if id := (ID{e.Limit, key}); !o.entry.Deleted && !wanted[id] {
				entries = append(entries, Entry{ID: id, Terms: Terms{Deleted: true}})
			}
		}
	}
	return entries
}

// unwantedDormant returns the edits that delete the dormant overrides (those whose limit is missing or has another
// kind) that the set wanted lacks.
func unwantedDormant(current, wanted *Set) (entries []Entry) {
	find := wanted.aliasFinder()
	for name := range current.Dormant() {
		if whole := (ID{Limit: name}); find(whole) == nil {
			if current.stored(whole) == nil { // if the limit exists, pruning it already deletes all its overrides
				entries = append(entries, deletions(current, whole)...)
			}
			continue
		}
		for _, e := range current.dormant(name) {
			if find(e.ID) == nil {
				entries = append(entries, deletions(current, e.ID)...)
			}
		}
	}
	return entries
}
