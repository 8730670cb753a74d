package limits

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/internal/protocol"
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
	// Turn waits until no other command in the cluster edits this override, or anything of this limit if the key is "", or
	// anything at all if the limit is "" too. That lasts until end is called. It returns messages for Merge with the last such edits.
	Turn func(ID) (messages [][]byte, end func(), err error)
	// Isolated reports whether this node has yet to reach its cluster. Its edits then yield to those that it has not seen. It must not
	// call the registry.
	Isolated func() bool
	// Now returns the time by which edits are dated and expire: that of the cluster, if the clock of this machine is wrong.
	Now    func() time.Time
	Logger *slog.Logger
}

// A Registry has the limits of a running cluster, as far as this node has heard of edits. Its methods may be
// called concurrently.
type Registry struct {
	*registryState
	observe      func([]Change)   // may be nil; see Observed
	precondition func(*Set) error // may be nil; see If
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

	provisional provisional

	journals  Journals    // none without Restore
	compacted int64       // size of the journal of edits when it was last written anew
	replaced  []Entry     // limits as they were before the limits file changed between two runs
	vanished  vanished    // entries that left the limits file between two runs
	unwritten bool        // it has to be written anew
	unsaved   error       // why the journal lacks edits, or nil
	onError   func(error) // see Restore

	fileDigest atomic.Pointer[fileDigest] // the last result of FileDigest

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
	if c.Turn == nil {
		c.Turn = func(ID) ([][]byte, func(), error) { return nil, func() {}, nil }
	}
	if c.Require == nil {
		c.Require = func(int) {}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Read = cmp.Or(c.Read, Default(c.OnFailure))
	return &Registry{registryState: &registryState{
		config: c, set: c.Read, file: c.Read, heard: map[ID][]Terms{}, needs: protocol.Rates, started: time.Now().Unix(),
	}}
}

// Set returns the present limits.
func (r *Registry) Set() *Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.set
}

// Now returns the time by which edits are dated.
func (r *Registry) Now() time.Time { return r.config.Now() }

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
		r.config.Tell(after.messages(slices.Values(made)))
	}
	return nil
}

func (r *Registry) record(origin, by string, entries func(now *Set) ([]Entry, error)) (made []Entry, before, after *Set, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before = r.set
	isolated := r.Isolated()
	made, err = entries(r.set)
	if err == nil {
		made, err = r.prepare(origin, by, made)
	}
	if len(made) == 0 || err != nil {
		return nil, nil, nil, err
	}
	if isolated {
		r.noteProvisional(made)
	}
	r.adopt(made)
	return made, before, r.set, nil
}

// prepare validates entries against the present limits and members, and returns them as edits. It changes nothing.
// The caller holds the lock.
func (r *Registry) prepare(origin, by string, made []Entry) ([]Entry, error) {
	made = append(made, leftovers(r.set, made)...)
	if err := cmp.Or(r.understood(made), r.set.admit(made, origin)); err != nil || len(made) == 0 {
		return nil, err
	}
	if origin == FromCommand {
		made = r.layerEdits(made)
	}
	version, err := r.next()
	if err != nil {
		return nil, err
	}
	made = r.set.concealed(made)
	r.stamp(made, origin, by, version)
	if origin == FromCommand {
		err = r.refuseProvisionalPeriods(made)
	}
	return made, err
}

// stamp writes into new edits who made them and when. Those without a version get this one. The caller holds the lock.
func (r *Registry) stamp(made []Entry, origin, by string, version uint64) {
	by = input.Cut(strings.ToValidUTF8(by, ""), mostBy)
	if len(r.config.Older(protocol.EditAuthors)) > 0 {
		by = ""
	}
	now := r.Now().Unix()
	withEarlier := len(r.config.Older(protocol.EditHistory)) == 0
	for i := range made {
		e := &made[i]
		if !withEarlier || e.layer() != "" {
			e.Earlier, e.Displaced = "", ""
		} else if origin == FromCommand && (e.Key != "" || !e.isRemoval()) {
			e.Earlier = r.set.historyOf(e.ID)
		}
		if origin == FromFile && e.Origin == FromCommand {
			continue // fileEdits has added to its history, or restored it
		}
		e.Version = cmp.Or(e.Version, version)
		e.Node = r.config.Node
		e.Time = now
		e.By = by
		if e.Origin == backToFile {
			e.Origin = FromFile
		} else if e.Origin != FromNobody {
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
	now := min(max(r.Now().UnixMicro(), 0), maxVersion/2) // a wrong clock must not use the versions up
	version := (max(r.version, uint64(now)) | nodeMask) + 1 + xxhash.Sum64String(r.config.Node)&nodeMask
	if r.Isolated() {
		version = r.provisionalVersion(now)
	}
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
	r.publish(r.set.With(entries))
	r.unwritten = r.unwritten || slices.ContainsFunc(entries, before.becomesSecret) // the journal has its readable keys
	r.warnOfDormant(before, entries)
	r.warnOfCredentials(before, entries)
	r.warnOfFileEdits(before, entries)
	r.warnOfLosses(before, entries)
	r.report(entries)
	r.keep(entries)
}

// publish puts a set in force. The caller holds the lock.
func (r *Registry) publish(s *Set) {
	r.set = s
	if version := s.needs(true); version != r.needs {
		r.needs = version
		r.config.Require(version)
	}
	r.config.OnChange(s)
}
