// Package protocol is the table of the peer protocol's versions: which version introduced which feature.
//
// Each node gossips the range of versions that it supports, and a pair of nodes uses the highest one that both have. Code that
// must not surprise an older node compares that node's version with the constant of the feature it is about to use:
//
//	if member.Protocol < protocol.UsageReports {
//		return usage.ErrTooOld
//	}
//
// To add a feature that an older node would misread, add a block for the next version and raise [Max], unless the highest
// version has not been released yet. The constant of a released feature never changes its value.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package protocol

// The range of versions that this binary supports. Min is that of the first release, since clusters are upgraded node by node
// from any release.
const (
	Min = v3
	Max = v8
)

const (
	v3 = 3 // release v0.1.0
	v4 = 4 // release v0.2.0
	v5 = 5 // release v0.3.0
	v6 = 6 // release v0.4.0
	v7 = 7 // releases v0.5.0 and v0.6.0
	v8 = 8
)

// Version 3.
const (
	// Rates is the baseline: rate limits, overrides, runtime edits, and checks forwarded in custom binary frames.
	Rates = v3
)

// Version 4.
const (
	// Quotas adds quotas and concurrency limits.
	Quotas = v4
	// ChecksOverGRPC forwards checks on a gRPC stream instead of in the custom binary frames of version 3.
	ChecksOverGRPC = v4
	// OrderedReplication numbers the changes of a partition, so that a replica applies them in order.
	OrderedReplication = v4
	// ActivityReports lets a node request another one's recent activity for the admin page.
	ActivityReports = v4
	// AddressedGossip prefixes gossip packets with the receiver's incarnation (process run), so that other processes drop them.
	AddressedGossip = v4
	// EditAuthors records who has made an edit.
	EditAuthors = v4
)

// Version 5.
const (
	// Windows adds sliding windows.
	Windows = v5
	// SecretLimits adds limits whose keys are stored as digests.
	SecretLimits = v5
	// LimitOptions adds reservations, lockouts, plans, billing and overrides that expire.
	LimitOptions = v5
	// Ledgers adds a ledger to each bucket, with a usage counter for each of its owners, so that diverged copies merge
	// exactly. It also gives each operation an id, so that a retry counts once.
	Ledgers = v5
	// RefundPeriods lets a refund name the quota period in which its tokens were taken.
	RefundPeriods = v5
	// UsageReports lets a node request the quota usage of the keys that another node owns.
	UsageReports = v5
	// EditHistory adds hashes of a limit's or override's earlier values to each edit, to detect a rollback of the limits file.
	EditHistory = v5
)

// Version 6.
const (
	// Layers adds bans, grants and temporary overrides.
	Layers = v6
	// Unlocks adds the operation that ends a lockout.
	Unlocks = v6
	// EditTurns adds a cluster-wide lock, so that edits of the same limit or override run one at a time.
	EditTurns = v6
	// Thresholds lets edits of a limit carry notify_at, the percentages of a quota at which a key's usage causes an event.
	Thresholds = v6
	// Queries lets a node request another one's events and traffic samples.
	Queries = v6
	// UsageSelections lets a usage request list all keys or the locked-out keys, instead of only those that have used a quota.
	UsageSelections = v6
	// GapRegister adds a replicated list of gaps: incidents, such as a crash, in which usage may have been lost from reports.
	GapRegister = v6
	// SlotPlacement lets a cluster assign the keys of Redis clients to partitions by their Redis Cluster hash slot.
	SlotPlacement = v6
)

// Version 7.
const (
	// Colocation adds colocate_with, which stores a limit's buckets with another limit's, so that one node decides both at once.
	Colocation = v7
	// Pauses adds max_pause, and the operation that pauses a key.
	Pauses = v7
	// Cancellations lets a node undo a quota check that it has forwarded, if the key's owner has not responded.
	Cancellations = v7
	// LimitsFiles lets a starting node request the limits file of a member.
	LimitsFiles = v7
)

// Version 8.
const (
	// ProductChanges adds quotas of 0, and the erasure of discarded usage.
	ProductChanges = v8
)
