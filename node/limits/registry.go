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
	"github.com/tokenring/tokenring/node/protocol"
)

// RegistryConfig configures a Registry. Each function may be nil.
type RegistryConfig struct {
	Node      string // id of this node, which is recorded in its edits
	Read      *Set   // the limits that the node has read at startup
	OnFailure Policy // failure policy of limits without their own
	Keep      func(*Rule) error
	// OnChange is called with each new set, never concurrently. It must not call the registry.
	OnChange func(*Set)
	// Tell sends messages to all other nodes, which pass them to Merge. It may block.
	Tell func(messages [][]byte)
	// Older returns the ids of the members that do not support the given version of the peer protocol. Require sets the
	// minimum version for nodes that join later. It is called with a lower version when the active edits need less.
	Older   func(version int) []string
	Require func(version int)
	// Turn acquires a cluster-wide lock for a command, which is held until end is called. The lock covers one override,
	// or a whole limit if the ID's key is "", or all limits if its limit is "" too. Turn returns messages for Merge
	// with the latest edits in that scope.
	Turn func(ID) (messages [][]byte, end func(), err error)
	// Isolated reports whether this node has yet to reach its cluster. Its edits then get low versions, so that they
	// lose to edits of the cluster that it has not seen. Isolated must not call the registry.
	Isolated func() bool
	// Now returns the time for the timestamps and the expiry of edits. If this machine's clock is wrong, it should return
	// the cluster's time.
	Now    func() time.Time
	Logger *slog.Logger
	// InRedis says that the node runs in Redis mode. Fields that only work in cluster mode then cause warnings.
	InRedis bool
	// Usage says which limits have billed usage (quota usage that keep_usage retains), and may be nil. With ProtectUsage,
	// edits and limits files that would lose such usage are refused.
	Usage        BilledUsage
	ProtectUsage bool
}

// A Registry holds this node's copy of the cluster's limits. It applies commands and file reloads, and merges the edits
// of other nodes. It is safe for concurrent use.
type Registry struct {
	*registryState
	observe      func([]Change)   // may be nil; see Observed
	precondition func(*Set) error // may be nil; see If
	usage        usagePolicy
}

// registryState is the state that a Registry shares with the views that Observed and If return.
type registryState struct {
	config RegistryConfig

	mu   sync.Mutex // guards the fields down to onError; not held while sending to other nodes
	set  *Set       // the limits with all edits
	file *Set       // the limits file as it was read last
	// peerFileEdits has the edits that other nodes have made from their files, and that this node's file does not have
	// yet.
	peerFileEdits map[ID][]Terms
	version       uint64 // highest version of all entries
	needs         int    // protocol version that all members must support to understand the edits

	provisional provisional

	followsUsage bool  // set if definitions that would lose billed usage are kept from taking effect: see FollowUsage
	fileRefusal  error // set if the limits file was refused because it would lose billed usage; a successful reload clears it

	journals       Journals       // zero until Restore is called
	compactedSize  int64          // size of the journal of edits after its last rewrite
	previousLimits []Entry        // limits as they were before the limits file changed between two runs
	removed        removedEntries // entries that were removed from the limits file between two runs
	needsRewrite   bool           // the journal of edits must be rewritten instead of appended to
	saveErr        error          // why the journal lacks some edits, or nil if it has all
	onError        func(error)    // is called when writing a journal fails; see Restore

	fileDigest atomic.Pointer[fileDigest] // caches the last result of FileDigest

	started int64 // when this node started, in Unix seconds
}

// NewRegistry returns a registry that begins with the limits in c.Read.
func NewRegistry(c RegistryConfig) *Registry {
	if c.Keep == nil {
		c.Keep = acceptAll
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
	set := c.Read
	if c.InRedis {
		set = set.With(nil)
		set.inRedis = true
		for _, name := range set.names {
			for _, w := range set.redisWarnings(name) {
				c.Logger.Warn("limits file: "+w.Message, "limit", name, "field", w.Field)
			}
		}
	}
	return &Registry{usage: usagePolicy{protects: c.ProtectUsage}, registryState: &registryState{
		config: c, set: set, file: c.Read, peerFileEdits: map[ID][]Terms{}, needs: protocol.Rates, started: time.Now().Unix(),
	}}
}

// Set returns the current limits.
func (r *Registry) Set() *Set {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.set
}

// Now returns the time that is used for the timestamps of edits. See RegistryConfig.Now.
func (r *Registry) Now() time.Time { return r.config.Now() }

// edit passes the current limits to the callback, applies the entries that it returns, and sends them to all other nodes.
func (r *Registry) edit(origin, by string, entries func(current *Set) ([]Entry, error)) error {
	proposed, before, after, err := r.record(origin, by, entries)
	if err != nil {
		return err
	}
	if r.observe != nil && len(proposed) > 0 {
		r.observe(changesBy(proposed, before, after, r.usage.isGuarded()))
	}
	if len(proposed) > 0 {
		r.publishDiscards()
		r.config.Tell(after.messages(slices.Values(proposed)))
	}
	return nil
}

// record validates and applies edits, which is the part of Registry.edit that runs under the lock. It returns the
// edits, and the limits before and after them.
func (r *Registry) record(origin, by string, entries func(current *Set) ([]Entry, error)) (proposed []Entry, before, after *Set, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isolated := r.Isolated()
	proposed, err = entries(r.set)
	if err == nil {
		proposed, err = r.prepare(origin, by, proposed)
	}
	if err == nil {
		err = r.eraseUsage(proposed)
	}
	if len(proposed) == 0 || err != nil {
		return nil, nil, nil, err
	}
	before = r.set
	if isolated {
		r.recordUndo(proposed)
	}
	r.discardUsage(proposed, proposed[0].By)
	r.install(proposed)
	for i := range proposed {
		if e := &proposed[i]; e.Key == "" {
			r.logEditWarnings(e.Limit, before.definition(e.Limit), r.set.definition(e.Limit))
		}
	}
	return proposed, before, r.set, nil
}

// prepare validates the proposed entries against the current limits and members, and returns them as versioned edits.
// It does not change the registry. The caller holds the lock.
func (r *Registry) prepare(origin, by string, proposed []Entry) ([]Entry, error) {
	proposed = append(proposed, leftoverDeletions(r.set, proposed)...)
	err := cmp.Or(r.checkMembersSupport(proposed), r.checkBilledUsage(proposed, origin), r.set.checkEdits(proposed, origin), r.checkMoves(proposed))
	if err != nil || len(proposed) == 0 {
		return nil, err
	}
	if origin == FromCommand {
		proposed = r.layerEdits(proposed)
	}
	version, err := r.nextVersion()
	if err != nil {
		return nil, err
	}
	proposed = r.set.withStoredKeys(proposed)
	r.stamp(proposed, origin, by, version)
	if origin == FromCommand {
		err = r.refuseProvisionalPeriods(proposed)
	}
	return proposed, err
}

// stamp fills in the origin, author, node, time and history of new edits. Edits that have no version yet get the given
// one. The caller holds the lock.
func (r *Registry) stamp(proposed []Entry, origin, by string, version uint64) {
	by = input.Cut(strings.ToValidUTF8(by, ""), maxByBytes)
	if len(r.config.Older(protocol.EditAuthors)) > 0 {
		by = ""
	}
	now := r.Now().Unix()
	withEarlier := len(r.config.Older(protocol.EditHistory)) == 0
	for i := range proposed {
		e := &proposed[i]
		if !withEarlier || e.layer() != "" {
			e.Earlier, e.Displaced = "", ""
		} else if origin == FromCommand && (e.Key != "" || !e.isRemoval()) {
			e.Earlier = r.set.historyOf(e.ID)
		}
		if origin == FromFile && e.Origin == FromCommand {
			continue // a reload is re-sending an entry that a command has set, which keeps its author and time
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

// nodeMask selects the low bits of a version, which are a hash of the node's id. So concurrent edits on different nodes
// get different versions, which a bucket needs to decide which of two rules is newer.
const nodeMask = 1<<12 - 1

// nextVersion returns a version that is higher than all that this node knows. Versions are based on the Unix time in
// microseconds, rounded up to 4 ms, so that the later of two edits wins after a network partition.
func (r *Registry) nextVersion() (uint64, error) {
	now := min(max(r.Now().UnixMicro(), 0), maxVersion/2) // a clock far in the future must not exhaust the versions
	version := (max(r.version, uint64(now)) | nodeMask) + 1 + xxhash.Sum64String(r.config.Node)&nodeMask
	if r.Isolated() {
		version = r.provisionalVersion(now)
	}
	if version > maxVersion {
		return 0, errors.New("the version numbers of edits are used up: stop all nodes, then start them again")
	}
	return version, nil
}

// install applies the entries that are newer than the current ones, logs the change, and writes it to the journal. The
// caller holds the lock.
func (r *Registry) install(entries []Entry) {
	for i := range entries {
		r.version = max(r.version, entries[i].Version)
	}
	r.warnOfDeletions(entries)
	before := r.set
	r.publish(r.set.with(entries, r.pins()))
	// When a limit begins to hash its keys (`secret: true`), the journal must be rewritten to remove its plaintext
	// keys.
	r.needsRewrite = r.needsRewrite || slices.ContainsFunc(entries, before.becomesSecret)
	r.warnOfDormant(before, entries)
	r.warnOfCredentials(before, entries)
	r.warnOfFileEdits(before, entries)
	r.warnOfColocations(before)
	r.logChange(entries)
	r.appendToJournal(entries)
}

// publish makes s the current set, and passes it and the protocol version that it needs to the callbacks. The caller
// holds the lock.
func (r *Registry) publish(s *Set) {
	r.logRefusals(s)
	r.set = s
	if version := s.needs(true); version != r.needs {
		r.needs = version
		r.config.Require(version)
	}
	r.config.OnChange(s)
}

// minCorrection is the smallest clock offset that is corrected. Smaller ones may be measurement noise.
const minCorrection = time.Second

// syncClock measures the offset between this machine's clock and the cluster's time, and publishes a set with the new
// offset if it has changed.
func (r *Registry) syncClock() {
	before := time.Now()
	correct := r.Now()
	after := time.Now()
	if after.Sub(before) > minCorrection/2 { // the process stalled between the readings, so the offset is unreliable
		return
	}
	correction := correct.Sub(after)
	if correction.Abs() < minCorrection {
		correction = 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if (correction - time.Duration(r.set.clock)).Abs() >= minCorrection {
		r.publish(r.set.withClock(clock(correction)))
	}
}

// logChange logs which limits have changed, and at which node. It leaves out keys, which may be secret.
func (r *Registry) logChange(entries []Entry) {
	names, overrides := summarize(entries)
	about := []any{"limits", names, "overrides", overrides, "origin", entries[0].Origin, "by", entries[0].Node}
	if by := entries[0].By; by != "" {
		about = append(about, "token", by)
	}
	if len(entries) == 1 {
		now := entries[0].Describe()
		if kind := entries[0].layer(); entries[0].Key != "" && kind != Ban && kind != Grant {
			now = "override: " + now
		}
		about = append(about, "now", now)
	}
	r.config.Logger.Info("limits changed", about...)
}

// logWarnings logs the warnings about a command: settings that are valid, but probably a mistake. The messages contain
// no secret key.
func logWarnings(log *slog.Logger, warnings []Fault) {
	for i, w := range warnings {
		if i == maxShownFaults {
			log.Warn("limit edit: more warnings omitted: tokenring validate lists them all", "omitted", len(warnings)-i)
			break
		}
		log.Warn("limit edit: "+w.Message, "field", w.Field)
	}
}

// warnOfDeletions logs the limits that are about to be deleted because a limits file no longer has them. That may be a
// mistake, and gateways allow all requests for an unknown limit.
func (r *Registry) warnOfDeletions(entries []Entry) {
	var names []string
	for _, e := range entries {
		if e.Key == "" && e.Deleted && e.Origin == FromFile && r.set.stored(e.ID) != nil {
			names = append(names, e.Limit)
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		r.config.Logger.Warn("limits are gone from the limits file, so gateways let requests for them through: "+
			"if that is a mistake, put them back or run tokenring limits apply", "deleted", strings.Join(names, ","))
	}
}

// warnOfDormant logs a warning if overrides have become inactive because their limit was removed or has changed its
// kind.
func (r *Registry) warnOfDormant(before *Set, entries []Entry) {
	for _, e := range entries {
		if e.Key != "" {
			continue
		}
		was, is := before.stored(e.ID), r.set.stored(e.ID)
		staysUndefined := was == nil && is == nil
		keepsKind := was != nil && is != nil && was.kindOf() == is.kindOf()
		if staysUndefined || keepsKind {
			continue
		}
		if overrides := len(r.set.dormant(e.Limit)); overrides > 0 {
			r.reportDormant(e.Limit, overrides)
		}
	}
}

func (r *Registry) reportDormant(name string, overrides int) {
	r.config.Logger.Warn("overrides are dormant, since their limit is gone or has another kind: they apply again when it returns. "+
		"To delete them, use tokenring limits rm or limits apply --prune", "limit", name, "overrides", overrides)
}

// warnOfSpared logs the changes of the limits file that were ignored because commands have set the same entries.
func (r *Registry) warnOfSpared(changes []Entry) {
	var removed, returned []Entry
	for _, e := range changes {
		if e.isRemoval() {
			removed = append(removed, e)
		} else {
			returned = append(returned, e)
		}
	}
	if names, overrides := summarize(removed); names != "" {
		r.config.Logger.Warn("limits or overrides are gone from the limits file, but stay since a command has set them: "+
			"to delete them, use tokenring limits rm or limits apply --prune", "limits", names, "overrides", overrides)
	}
	if names, overrides := summarize(returned); names != "" {
		r.config.Logger.Warn("the limits file has returned to earlier values, which do not replace those of commands: "+
			"to enforce the file, use tokenring limits apply", "limits", names, "overrides", overrides)
	}
}

// warnOfFileEdits logs the changes of a limits file that replace what a command has set, or that turn off the hashing
// of keys (`secret`) and so expose credentials. A half-written file can do both.
func (r *Registry) warnOfFileEdits(before *Set, entries []Entry) {
	var displacing []Entry
	for _, e := range entries {
		old := before.lastWritten(e.ID)
		causedByFile := e.Origin == FromFile || (e.Displaced != "" && e.Displaced != appliedMark)
		modifies := !e.Deleted && old != nil && !old.Deleted
		if !causedByFile || !modifies {
			continue
		}
		if old.Origin == FromCommand && old.Terms != e.Terms {
			displacing = append(displacing, e)
		}
		if old.Secret && !e.Secret {
			r.config.Logger.Warn("the limits file turns secret off, so keys are stored and shown in plain text, and start with new buckets", "limit", e.Limit)
		}
	}
	if names, overrides := summarize(displacing); names != "" {
		r.config.Logger.Warn("the limits file has new values for entries that commands have set. The file's values apply, "+
			"and those of the commands return if the file is rolled back",
			"limits", names, "overrides", overrides)
	}
}

// warnOfCredentials logs a warning if a command sets a limit that identifies clients by a credential header, but does
// not hash its keys (`secret: true`). For files, the parser gives this warning.
func (r *Registry) warnOfCredentials(before *Set, entries []Entry) {
	for _, e := range entries {
		if e.Key != "" || e.Origin != FromCommand || r.set.lastWritten(e.ID).Version != e.Version {
			continue
		}
		if old, advice := before.stored(e.ID), e.secretAdvice(); advice != "" && (old == nil || old.secretAdvice() != advice) {
			r.config.Logger.Warn(advice, "limit", e.Limit)
		}
	}
}

// warnOfFile logs a message if edits that were made before this node started override the limits file that it read at
// startup. A user who deploys a new file by replacing processes expects that file to apply. Times are whole seconds, so
// an edit in the second of the start counts as earlier.
func (r *Registry) warnOfFile(newer []Entry) {
	var overruled []Entry
	for _, e := range newer {
		old := r.set.lastWritten(e.ID)
		readAtStartup := old != nil && old.Version == 0 && old.Origin == FromFile
		predatesStartup := e.Time <= r.started
		if e.layer() == "" && readAtStartup && predatesStartup && old.Terms != e.Terms {
			overruled = append(overruled, e)
		}
	}
	if len(overruled) > 0 {
		names, overrides := summarize(overruled)
		r.config.Logger.Info("earlier edits in the cluster take precedence over the limits file of this node. To enforce the file, run tokenring limits apply",
			"limits", names, "overrides", overrides)
	}
}

// summarize returns the names of up to ten limits, and how many of the entries are overrides.
func summarize(entries []Entry) (names string, overrides int) {
	const most = 10
	var limits []string
	for _, e := range entries {
		if e.Key != "" {
			overrides++
		}
		if !slices.Contains(limits, e.Limit) && len(limits) < most {
			limits = append(limits, e.Limit)
		}
	}
	return strings.Join(limits, ","), overrides
}

// logEditWarnings logs warnings about a limit that this node has just edited: what its keys lose by the change, and which fields
// Redis mode ignores. `was` has the old terms, or nil for a new limit. `is` has the new terms, or nil for a deleted limit.
func (r *Registry) logEditWarnings(name string, was, is *Terms) {
	if is == nil || (was != nil && *was == *is) {
		return
	}
	warnings := r.set.redisWarnings(name)
	if was != nil {
		warnings = append(warnings, editWarnings(was, is, r.usage.isGuarded())...)
	}
	logWarnings(r.config.Logger.With("limit", name), warnings)
}
