// Package limits parses Tokenring's limits file, and finds the rule that applies to a key.
//
// Use [Parse] to read or validate a limits file in YAML or JSON. It returns a [Set], or a [*FileError] with the line of
// each mistake. [Set.Resolve] returns the [Rule] for one key, with the key's override applied. To enforce the limits,
// pass the set to a node from [github.com/tokenring/tokenring/transport/embedded]:
//
//	set, err := limits.Parse([]byte("limits: [{name: api, rate: 100/m, burst: 20}]"), limits.Allow)
//	if err != nil {
//		return err
//	}
//	fmt.Println(set.Resolve("api", "user:7").Limit.Burst()) // 20
//
//	node, err := embedded.Run(ctx, embedded.Config{ID: "replica-1", Limits: set})
//
// The second argument of Parse is the failure [Policy] of limits that set none. A Set is immutable and safe for
// concurrent use. The remaining sections are for contributors.
//
// # Files
//
// Start with entry.go and set.go, then read registry.go.
//
//	Data model
//	  entry.go        Entry and Terms: a stored limit or override, and its validation
//	  extras.go       Extras: the rarely used fields, parsed once and interned
//	  spec.go         Spec and Amount: the fields as a user has written them
//	Parsing
//	  fields.go       the table of all fields
//	  syntax.go       values such as rates, quotas, durations and times
//	  file.go         the YAML or JSON of a limits file
//	  warnings.go     settings that are valid, but probably a mistake
//	Resolving a check
//	  set.go          Set: all limits at one moment
//	  match.go        which overrides, bans and grants cover a key or an IP address
//	  rule.go         Rule: the parameters for one key
//	  plans.go        plans and billing
//	  secret.go       keys that are credentials: their spellings and digests
//	  layers.go       bans and grants, and how they and temporary overrides are stored
//	  boosts.go       temporary overrides, and their expiry
//	Changing limits at runtime
//	  registry.go     Registry: versions, installs and logs each edit
//	  commands.go     edits from the admin API and the CLI
//	  reload.go       edits from a changed limits file
//	  guard.go        the safety checks that every edit must pass
//	  changes.go      before-and-after views, for dry runs and the audit log
//	  sync.go         replication of edits, and edits made before a node reaches its cluster
//	  journal.go      persistence on disk
//	  older_nodes.go  protocol versions, and compatibility with other releases
//
// A command is a change through the admin API or the CLI. A boost is a temporary override that a command has set. A
// layer is a ban, a grant (extra tokens for a quota) or the boosts of a key. An override is dormant (stored but
// inactive) while its limit is missing or has another kind, such as a quota instead of a rate.
//
// # How nodes agree
//
//	limits file ── Parse ──> Set ──> Registry ── OnChange ──> Node.SetLimits
//	file changed ── Reload ──┐         │  ^
//	command ── PutLimit ... ─┴─ edits ─┘  └── Merge ── messages of other nodes
//	                             └── Tell ──> all other nodes
//
// An edit creates a new Set, which shares everything unchanged with the previous one. Checks read the current Set
// through an atomic pointer.
//
// Each limit and each override is an [Entry] with a version. Of two entries with the same ID, the higher version wins
// (last writer wins). So nodes that have received the same edits have the same limits, in any order and without a
// coordinator. A deletion is an Entry too, and this tombstone is kept, because a node that joins later may still have
// the limit in its file.
//
// Entries that a node reads from its file at startup have version 0 and are not sent to other nodes, so every edit
// overrides them. While a new file is deployed node by node, each node uses its own file.
//
// A limits file may be truncated, mistyped or rolled back, so its changes never delete what a command has set: see
// Registry.fileEdits. Overrides whose limit is removed from the file stay stored but inactive until it returns.
//
// A key's ban, grant and temporary overrides are separate entries, so that setting one never overwrites another. A
// read-modify-write edit could still race with one on another node, so commands take a cluster-wide lock: see
// RegistryConfig.Turn. They are not forwarded to a leader, so that validation, the journal and the audit log stay on
// the node that received the command.
//
// # Adding a field
//
// A field is a row of the table in fields.go, a member of [Spec] for the value as written, and a member of [Terms] for
// the stored value. The row adds the field to the limits file, the admin API, inline checks over HTTP and the flags of
// "tokenring limits set". If few entries use the field, store it in [ExtraTerms] and parsedExtras instead of Terms. If
// its text needs parsing, pass it through parseOnce in extrasOf, and report the error in Entry.validateExtras.
//
// Nodes of different releases exchange edits. An older node drops the fields that it does not know, and forwards the
// rest. So a new field needs a constant in internal/protocol, and a case in Terms.ownerNeeds, or in Terms.needs if it
// does not affect how a check is decided. TestEachTermHasAVersion fails until a new member of Terms has a version. A
// command that uses the field is then rejected until all members support that version, and the error names those that
// do not. While an active limit has the field, older nodes cannot join. Each Rule states the version that it needs, so
// a limit from a file is not enforced beside older nodes either.
//
// An older binary may still read the field from a journal after a downgrade. Released binaries take an entry without
// known parameters for a burst of 0, so a new kind of limit must also store a fallback in fields that they know.
// TestOlderReadersAllowSomething needs a row for each new field. This binary skips an entry that has unknown fields and
// no known parameters.
//
// A new member of Entry that no rule depends on is likewise written only when all members support it, and must come
// last in the struct. An older node may drop it from a copy that it sends back. Of two copies that differ only in this
// member, the shorter one wins on all nodes, so they still agree.
//
// Stability: this package is part of Tokenring's supported Go API, and its released names keep working. The supported
// part is [Parse] and [Set], with the types that they use. The [Registry] is a building block of a node, which most
// programs do not need.
package limits
