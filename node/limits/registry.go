package limits

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// RegistryConfig says how a Registry is built. Functions may be nil.
type RegistryConfig struct {
	Node      string // id of this node, which its edits carry
	Read      *Set   // the limits that the node has read at its start
	OnFailure Policy // failure policy of limits without their own
	Keep      func(*Rule) error
	// OnChange gets each new set, one call after another. It must not call the registry.
	OnChange func(*Set)
	// Tell sends messages to all other nodes, which pass them to Merge. It may block.
	Tell func(messages [][]byte)
	// Older returns the ids of members that do not speak a version of the protocol between nodes. Require
	// refuses such nodes if they want to join later. It gets a lower version when the edits in force need less.
	Older   func(version int) []string
	Require func(version int)
	Logger  *slog.Logger
}

// A Registry has the limits of a running cluster, as far as this node has heard of edits. Its methods may be
// called concurrently.
type Registry struct {
	*registryState
	observe func([]Change) // may be nil; see Observed
}

// registryState is what all views of a registry share.
type registryState struct {
	config RegistryConfig

	mu      sync.Mutex     // guards the fields down to onError; not held while other nodes are told
	set     *Set           // the limits with all edits
	file    *Set           // the limits file as it was read last
	heard   map[ID][]Terms // edits that other nodes have made from their files, and this node not yet from its own
	version uint64         // highest version of all entries
	needs   int            // version of the protocol that all members must speak to understand the edits

	journals  Journals    // none without Restore
	compacted int64       // size of the journal of edits when it was last written anew
	vanished  vanished    // entries that left the limits file between two runs
	unwritten bool        // it has to be written anew
	unsaved   error       // why the journal lacks edits, or nil
	onError   func(error) // see Restore

	started int64 // when this node started, in Unix seconds
}

// NewRegistry returns a registry that begins with the limits in c.Read.
func NewRegistry(c RegistryConfig) *Registry {
	if c.Keep == nil {
		c.Keep = keepEvery
	}
	if c.OnChange == nil {
		c.OnChange = func(*Set) {}
	}
	if c.Tell == nil {
		c.Tell = func([][]byte) {}
	}
	if c.Older == nil {
		c.Older = func(int) []string { return nil }
	}
	if c.Require == nil {
		c.Require = func(int) {}
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Read = cmp.Or(c.Read, Default(c.OnFailure))
	return &Registry{registryState: &registryState{
		config: c, set: c.Read, file: c.Read, heard: map[ID][]Terms{}, needs: firstVersion, started: time.Now().Unix(),
	}}
}

// Set returns the present limits.
func (r *Registry) Set() *Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.set
}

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
	err := r.edit(FromCommand, by, func(*Set) ([]Entry, error) { return p.entries, nil })
	if err == nil {
		logWarnings(r.config.Logger.With("limit", name), p.warnings)
	}
	return err
}

// PutOverride creates or replaces the override of a limit for one key. As in the limits file, the override
// takes missing fields from the limit.
func (r *Registry) PutOverride(by string, id ID, body []byte) error {
	if !ValidKey(id.Key) {
		return fmt.Errorf("%s is not a key: want 1 to %d bytes of UTF-8", quote(id.Key), bucket.MaxKeyBytes)
	}
	p := r.newParser()
	root := p.body(body) // before the lock is taken, since a long body takes time
	if doubt := KeyWarning(id.Key); doubt != "" {
		p.warnings = append(p.warnings, Fault{Field: "key", Message: doubt})
	}
	err := r.edit(FromCommand, by, func(now *Set) ([]Entry, error) {
		of := now.Find(ID{Limit: id.Limit})
		if of == nil {
			return nil, &NotDefinedError{ID{Limit: id.Limit}}
		}
		if root != nil {
			p.bodyOverride(root, of, of.overrideKey(id.Key))
		}
		if len(p.entries) > 0 && p.entries[0].Expired(time.Now()) {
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
	return p
}

// body returns the root of a request body that has one limit or override, or nil.
func (p *parser) body(data []byte) *yaml.Node {
	if len(bytes.TrimSpace(data)) == 0 {
		p.faults = append(p.faults, Fault{Line: 1, Message: `the body is empty: want such as {"rate":"10/s","burst":20}`})
		return nil
	}
	p.byProgram = json.Valid(data)
	return p.document(data)
}

// bodyOverride reads a request body with one override. The request has named its key.
func (p *parser) bodyOverride(root *yaml.Node, of *Entry, key string) {
	f := p.fields(root, "", overrideFields)
	if other, ok := p.text(f["key"], "key"); ok && of.overrideKey(other) != key {
		p.fault(f["key"], "key", "%s is another key: want %s, or no key", quote(of.overrideKey(other)), quote(key))
	}
	if f != nil {
		p.overrideOf(root, f, "", of, key)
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
	err = r.edit(FromCommand, by, func(now *Set) ([]Entry, error) { return applying(wanted, now, prune), nil })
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
	return r.edit(FromCommand, by, func(now *Set) ([]Entry, error) {
		id := now.Locate(id)
		if now.Find(id) != nil {
			return deletions(now, id), nil
		}
		if id, ok := now.locateDormant(id); ok {
			return deletions(now, id), nil
		}
		return nil, &NotDefinedError{id}
	})
}

// edit makes edits of the entries that a function returns, and sends them to all other nodes.
func (r *Registry) edit(origin, by string, entries func(now *Set) ([]Entry, error)) error {
	made, before, after, err := r.record(origin, by, entries)
	if err != nil {
		return err
	}
	if r.observe != nil && len(made) > 0 {
		r.observe(changesBy(made, before, after))
	}
	if len(made) > 0 {
		r.config.Tell(messages(slices.Values(made)))
	}
	return nil
}

func (r *Registry) record(origin, by string, entries func(now *Set) ([]Entry, error)) (made []Entry, before, after *Set, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before = r.set
	made, err = entries(r.set)
	if err == nil {
		made, err = r.prepare(origin, by, made)
	}
	if len(made) == 0 || err != nil {
		return nil, nil, nil, err
	}
	r.adopt(made)
	return made, before, r.set, nil
}

// prepare validates entries against the present limits and members, and returns them as edits. It changes nothing.
// The caller holds the lock.
func (r *Registry) prepare(origin, by string, made []Entry) ([]Entry, error) {
	made = append(made, leftovers(r.set, made)...)
	err := r.understood(made)
	if err == nil && origin == FromCommand {
		err = fitsOverrides(r.set, made)
	}
	if err != nil || len(made) == 0 {
		return nil, err
	}
	version, err := r.next()
	if err != nil {
		return nil, err
	}
	made = r.set.concealed(made)
	r.stamp(made, origin, by, version)
	return made, nil
}

// stamp writes into new edits who made them and when. Those without a version get this one. The caller holds the lock.
func (r *Registry) stamp(made []Entry, origin, by string, version uint64) {
	by = input.Cut(strings.ToValidUTF8(by, ""), mostBy)
	if len(r.config.Older(namesAuthors)) > 0 {
		by = ""
	}
	withEarlier := len(r.config.Older(keepsEarlier)) == 0
	for i := range made {
		e := &made[i]
		if !withEarlier {
			e.Earlier, e.Displaced = "", ""
		} else if origin == FromCommand && (e.Key != "" || !e.isRemoval()) {
			e.Earlier = r.set.historyOf(e.ID)
		}
		if origin == FromFile && e.Origin == FromCommand {
			continue // fileEdits has added to its history, or restored it
		}
		e.Version, e.Node, e.Time, e.By = cmp.Or(e.Version, version), r.config.Node, time.Now().Unix(), by
		if e.Origin != FromNobody {
			e.Origin = origin
		}
	}
}

// nodeMask has the low bits of a version, which are a hash of the node's id. So nodes that edit at the same moment give
// their edits different versions, and a bucket can tell which rule is the newer one.
const nodeMask = 1<<12 - 1

// next returns a version that is higher than all that this node knows. It is the Unix time in microseconds, rounded up
// to 4 ms, so that of two edits on the sides of a network partition the newer one wins.
func (r *Registry) next() (uint64, error) {
	now := min(max(time.Now().UnixMicro(), 0), maxVersion/2) // a wrong clock must not use the versions up
	version := (max(r.version, uint64(now)) | nodeMask) + 1 + xxhash.Sum64String(r.config.Node)&nodeMask
	if version > maxVersion {
		return 0, errors.New("the version numbers of edits are used up: stop all nodes, then start them again")
	}
	return version, nil
}

// adopt adds entries to the set if they are newer. The caller holds the lock.
func (r *Registry) adopt(entries []Entry) {
	for i := range entries {
		r.version = max(r.version, entries[i].Version)
	}
	r.warnOfDeletions(entries)
	before := r.set
	r.set = r.set.With(entries)
	if version := r.set.needs(true); version != r.needs {
		r.needs = version
		r.config.Require(version)
	}
	r.unwritten = r.unwritten || slices.ContainsFunc(entries, before.becomesSecret) // the journal has its readable keys
	r.warnOfDormant(before, entries)
	r.warnOfCredentials(before, entries)
	r.warnOfFileEdits(before, entries)
	r.config.OnChange(r.set)
	r.report(entries)
	r.keep(entries)
}
