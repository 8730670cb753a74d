// Package limits has the limits of a node. It reads them from a limits file and from commands, finds the rule
// for each check, and keeps the limits the same on all nodes of a running cluster.
//
//	limits file ── Parse ──> Set ──> Registry ── OnChange ──> Node.SetLimits
//	file changed ── Reload ──┐         │  ^
//	command ── PutLimit ... ─┴─ edits ─┘  └── Merge ── messages of other nodes
//	                             └── Tell ──> all other nodes
//
// A Set has all limits at one moment and never changes. An edit makes a new Set, which shares everything that
// is the same with the one before. Checks read the present Set through an atomic pointer.
//
// # How nodes agree
//
// Each limit is an Entry with a version, and so is each override of a limit for one key. Of two entries for
// the same limit or override, the one with the higher version counts. So nodes that have got the same edits
// have the same limits, whatever the order, and no node has to coordinate them. A deletion is an Entry too,
// and it is kept: a node that joins later may still have the limit in its file.
//
// Entries that a node reads from its file at its start have version 0 and are not sent to others. So every
// edit overrides them. While a new file is deployed node by node, each node uses its own file.
//
// A limits file may be truncated, misspelled or rolled back, so its changes never delete what a command has made:
// see fileEdits. Overrides whose limit is gone are dormant until it returns.
//
// Bans, grants and boosts are entries of their own, so that none overwrites another: see layers.go. An edit that reads what it
// changes would still race with another node's, so commands take turns: see RegistryConfig.Turn. That was chosen over
// forwarding them to a leader, since validation, the journal and the audit log stay on the node that got the command.
//
// Every edit passes the rules in gate.go, wherever it comes from.
//
// # New fields
//
// A field is a row of the table in fields.go, with a member of Spec for what was written and one of Terms for what is
// stored, or of ExtraTerms if few entries use the field. The row adds the field to the limits file, the admin API, inline
// checks over HTTP and the flags of limits set.
//
// Nodes of different releases exchange edits. An older node drops fields that it does not know, and passes on
// the rest. So a new field of Terms needs a case in Terms.ownerNeeds, with the constant of package protocol
// that introduces it. A command that uses the field is refused until all members speak this version,
// and the error names those that do not. While a limit in force has the field, older nodes cannot join. Each Rule
// states its version, so a limit from a file is not decided beside them either.
//
// An older program may still read the field from a journal after a rollback. Released programs take an entry
// without a known amount for a burst of 0, so a new kind of limit must also store a fallback in fields that they
// know. TestOlderReadersAllowSomething needs a row for each new field. This program skips an entry that has unknown
// fields and no known amount.
//
// A new field of Entry, which no rule depends on, is written under the same condition, and stands last. A node of an
// older release may have dropped it from a copy that it sends back. Of two copies that differ in this alone,
// the shorter one wins on all nodes, so they still agree.
package limits
