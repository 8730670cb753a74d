package ledger

import "time"

// This file serves only buckets and owners of releases that record no writers.

// Upgraded is a bit of a writer's tag: its line continues that of such an owner.
const Upgraded Writer = 1 << 22

// WritersUntil returns a writer that stands for all that began until t. It labels usage of unknown origin, which
// [Ledger.Join] compares with theirs instead of adding it.
func WritersUntil(t time.Time) Writer { return Writer(t.UnixNano()) | TagMask }

// Supersedes reports whether a bucket of another writer has to be ignored. An owner of an older release has had
// that bucket since, and has left no record of its refunds, resets and releases.
func (w Writer) Supersedes(other Writer) bool {
	predatesW := other.isAggregate() || other.began() < w.began()
	return w&Upgraded != 0 && other != 0 && predatesW
}
