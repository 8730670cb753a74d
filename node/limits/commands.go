package limits

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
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

// PutLimit creates or replaces a limit. The body has the fields of the limits file, in JSON or YAML.
// Overrides that the body does not name stay. Edits carry the name of who made them, unless by is "".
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
		logWarnings(r.config.Logger.With("limit", name), p.warnings)
	}
	return err
}

// PutOverride creates or replaces the override of a limit for one key. As in the limits file, the override
// takes missing fields from the limit.
func (r *Registry) PutOverride(by string, id ID, body []byte) error {
	read := r.newParser()
	root := read.body(body) // before the lock is taken, since a long body takes time
	return r.putOverride(by, id, func(p *parser, _ *Set) (*yaml.Node, error) {
		*p = *read
		return root, nil
	})
}

// putOverride is PutOverride for a body that may depend on the present limits. Without a root, the parser's entries are the edits.
func (r *Registry) putOverride(by string, id ID, body func(p *parser, now *Set) (root *yaml.Node, err error)) error {
	if !ValidKey(id.Key) {
		return fmt.Errorf("%s is not a key: expected 1 to %d bytes of UTF-8", quote(id.Key), bucket.MaxKeyBytes)
	}
	p := r.newParser()
	err := r.command(by, id, func(now *Set) ([]Entry, error) {
		of := now.stored(ID{Limit: id.Limit})
		if of == nil {
			return nil, &NotDefinedError{ID{Limit: id.Limit}}
		}
		if root, err := body(p, now); err != nil {
			return nil, err
		} else if root != nil {
			p.bodyOverride(root, of, of.overrideKey(id.Key))
		}
		if doubt := new(of.fields()).KeyWarning(id.Key); doubt != "" {
			p.warnings = append(p.warnings, Fault{Field: "key", Message: doubt})
		}
		if len(p.entries) > 0 && p.entries[0].Expired(now.Now()) {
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
	p.ofCommand = true
	p.now = r.Now()
	return p
}

// body returns the root of a request body that has one limit or override, or nil.
func (p *parser) body(data []byte) *yaml.Node {
	if len(bytes.TrimSpace(data)) == 0 {
		p.faults = append(p.faults, Fault{Line: 1, Message: `the body is empty: expected JSON such as {"rate":"10/s","burst":20}`})
		return nil
	}
	p.byProgram = json.Valid(data)
	return p.document(data)
}

// bodyOverride reads a request body with one override. The request has named its key.
func (p *parser) bodyOverride(root *yaml.Node, of *Entry, key string) {
	last := cutNulls(root, []string{"then"}) != nil
	f := p.fields(root, "", overrideFields)
	if other, ok := p.text(f["key"], "key"); ok && of.overrideKey(other) != key {
		p.fault(f["key"], "key", "%s is another key: expected %s, or no key", quote(of.overrideKey(other)), quote(key))
	}
	if f != nil {
		p.overrideOf(root, f, "", of, key)
	}
	if last && len(p.entries) > 0 {
		p.entries[0].Origin = withoutThen
	}
}

// bodyError returns all faults of a request body as one error. It leaves out their lines, since a body is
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
	return errors.New(strings.Join(faults, "; "))
}

// Apply makes an edit of each entry in a limits file that differs from the present one. Other limits and
// overrides stay, or are deleted if prune is set, also dormant ones. If the file has a fault, nothing changes.
func (r *Registry) Apply(by string, file []byte, prune bool) error {
	wanted, err := r.parse(file)
	if err != nil {
		return err
	}
	err = r.command(by, ID{}, func(now *Set) ([]Entry, error) { return applying(wanted, now, prune), nil })
	if err == nil {
		logWarnings(r.config.Logger, wanted.warnings)
	}
	return err
}

// parse reads a limits file that came with a command.
func (r *Registry) parse(file []byte) (*Set, error) {
	p := r.newParser()
	p.byProgram = json.Valid(file)
	return p.set(file)
}

// Delete removes an override, or a limit with all its overrides, also dormant ones. The limit default becomes the
// built-in one.
func (r *Registry) Delete(by string, id ID) error {
	return r.command(by, id, func(now *Set) ([]Entry, error) {
		id := now.Locate(id)
		if now.stored(id) != nil || now.Find(id) != nil {
			return deletions(now, id), nil
		}
		if id, ok := now.locateDormant(id); ok {
			return deletions(now, id), nil
		}
		return nil, &NotDefinedError{id}
	})
}

// If returns a view of the registry whose commands fail with the error of a precondition, unless that is nil. It is called with the
// limits that the command would change, and must not call the registry.
func (r *Registry) If(precondition func(*Set) error) *Registry {
	view := *r
	view.precondition = precondition
	return &view
}

// command is edit for an operator, in its turn. The scope is as for RegistryConfig.Turn.
func (r *Registry) command(by string, scope ID, entries func(now *Set) ([]Entry, error)) error {
	if l := r.Set().limits[scope.Limit]; l != nil && scope.Key != "" {
		scope.Key = l.layerKey(scope.Key)
	}
	latest, end, err := r.config.Turn(scope)
	if err != nil {
		return err
	}
	defer end()
	r.followClock()
	for _, message := range latest {
		if _, err := r.Merge(message); err != nil {
			return err
		}
	}
	return r.edit(FromCommand, by, func(now *Set) ([]Entry, error) {
		if r.precondition != nil {
			if err := r.precondition(now); err != nil {
				return nil, err
			}
		}
		return entries(now)
	})
}
