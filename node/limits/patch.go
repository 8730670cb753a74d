package limits

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Amend returns an override after an edit that names some of its fields. apply makes that edit to one set of fields, and Amend
// chooses the set:
//
//   - A plan or a billing day without an expiry belongs to the permanent override, also while a temporary one hides that.
//   - Other fields belong to the override that applies now. If they come with an expiry, a permanent one returns after it.
//
// The result is empty if nothing is left. Its Then is the JSON null if the edit has removed the permanent override.
func (s Spec) Amend(named []string, apply func(Spec) (Spec, error)) (Spec, error) {
	var permanent Spec
	if s.Then != nil {
		if err := json.Unmarshal([]byte(*s.Then), &permanent); err != nil {
			return Spec{}, fmt.Errorf("then: %w", err)
		}
	}
	if s.Expires != nil && !slices.ContainsFunc(named, func(name string) bool { return name != "plan" && name != "anchor_day" }) {
		below, err := apply(permanent)
		if endsTrial := s.Plan != nil && permanent.Plan == nil && below.Plan == nil && slices.Contains(named, "plan"); err != nil || !endsTrial {
			if slices.Contains(named, "anchor_day") && s.hasNumbers() {
				s.AnchorDay = below.AnchorDay
			}
			return s.followedBy(below), err
		}
	}
	next, err := apply(s)
	switch {
	case err != nil:
	case slices.Contains(named, "then"):
		if next.Then == nil && next.Expires != nil {
			next.Then = new(null)
		}
	case s.Expires != nil && !next.hasNumbers() && (s.hasNumbers() || next.AnchorDay == nil):
		if slices.Contains(named, "anchor_day") {
			permanent.AnchorDay = next.AnchorDay
		}
		if slices.Contains(named, "plan") && s.Plan == nil {
			permanent.Plan = nil
		}
		next = permanent
	case next.Expires == nil:
		next.Then = nil
	case len(named) == 1:
	case s.Expires == nil && s != Spec{}:
		next = next.followedBy(s)
	case s.outlasts(next):
		next = s
	}
	if next == (Spec{Expires: next.Expires, Then: next.Then}) {
		return Spec{}, err
	}
	return next, err
}

const null = "null"

func (s Spec) hasNumbers() bool { return s.Amount != Amount{} || s.Plan != nil }

func (s Spec) followedBy(then Spec) Spec {
	if then != (Spec{}) {
		s.Then = new(then.text())
	} else if s.Then != nil {
		s.Then = new(null)
	}
	return s
}

func (s Spec) text() string {
	text, _ := s.MarshalJSON() // cannot fail
	return string(text)
}

// outlasts reports whether a temporary override is the same as another, and expires later.
func (s Spec) outlasts(other Spec) bool {
	if s.Expires == nil {
		return false
	}
	own, _ := ParseExpires(*s.Expires)
	at, err := ParseExpires(*other.Expires)
	other.Expires = s.Expires
	return err == nil && at.Before(own) && other.text() == s.text()
}

// PatchOverride changes those fields of an override that the body names, as Spec.Amend describes. It creates the override if there
// is none, and deletes it if no field is left. null removes a field.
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
	if err = errors.Join(p.bodyError(), err); err != nil {
		return err
	}
	if len(named) == 0 {
		return fmt.Errorf("the body names no field: expected some of %s", strings.Join(FieldNames(InOverride), ", "))
	}
	return r.putOverride(by, id, func(p *parser, now *Set) (*yaml.Node, error) {
		var current Spec
		if e := now.viewer()(id); e != nil {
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

// patched returns an override with the named fields of a patch. A plan and parameters replace each other, and so do the kinds.
func (s Spec) patched(patch *Spec, named []string) Spec {
	switch {
	case patch.Rate != nil || patch.Burst != nil:
		s.Amount, s.Plan = Amount{Rate: s.Rate, Burst: s.Burst}, nil
	case patch.hasNumbers():
		s.Amount, s.Plan = Amount{}, nil
	}
	for f := range Fields(InOverride) {
		if slices.Contains(named, f.Name) {
			f.Of(&s).Set(f.Of(patch))
		}
	}
	return s
}

// cutNulls removes those of some members from a mapping whose value is null, and returns their names.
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
