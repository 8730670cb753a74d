package ledger

import "time"

// This file supports buckets and owners from older releases, which do not record which owner has counted which usage.

// Upgraded is a flag in the low bits of a Writer. It is set if the partition was handed over by a node that runs an older release.
const Upgraded Writer = 1 << 22

// WritersUntil returns an aggregate writer, which stands for all writers that began until t. It labels usage of unknown
// origin. [Ledger.Join] compares that usage with the usage of those writers instead of adding the two.
func WritersUntil(t time.Time) Writer { return Writer(t.UnixNano()) | TagMask }

// Supersedes reports whether a copy of a bucket from the writer other must be ignored by w. That is so if an owner of
// an older release had the bucket between the two, since it left no record of its refunds, resets and releases.
func (w Writer) Supersedes(other Writer) bool {
	predatesW := other.isAggregate() || other.began() < w.began()
	return w&Upgraded != 0 && other != 0 && predatesW
}
