// Package datadir keeps the state of a node in a directory, so that it outlives the end of all nodes: its
// buckets, and logs such as that of the edits of limits. Nothing else touches these files.
//
//	lock                locked while a node uses the directory; empty, or two numbers of 8 bytes: a segment and its
//	                    least size, or after a graceful stop 0 and the wall time of its snapshot (the mark); then two
//	                    more, its own birth time or 0, and its inode number (the identity)
//	buckets             all buckets of the node, replaced as a whole
//	changes.N           segments of the log of long-lived buckets that have changed since
//	changes.failed      empty; exists while the last write to that log has failed or was late
//	edits, limits       logs, to which records are added
//	envoy               a log with the last valid files of rules for Envoy: for each its path, a zero byte and its contents; then a checksum
//	members             a log with the last addresses of the nodes of the cluster, each a JSON object
//	NAME.unfinished     was being written when the node or the machine stopped; removed at the next start
//	NAME.damaged-TIME   could not be read completely; kept for the operator, and never read again
//	NAME.replaced-TIME  a segment that was here when a backup was extracted; likewise
//
// A file is replaced by one that was written beside it and is completely on disk. So a crash leaves the old
// file or the new one.
//
// # After a restart
//
// [Dir.ReadBuckets] says whether the directory shows the end of the last run, which means that it lacks at most the last two
// seconds. It is damaged if something inside is missing: the snapshot, a segment before the last one, or a record in the middle. It
// is outdated if it is whole up to its last note, but the run may have gone on:
//
//   - The last write of changes has failed, or had not returned after a second. Then changes.failed exists or, if that cannot be
//     created, the mark lies beyond any log.
//   - The log ends before the mark, or its last segment is missing.
//   - The directory is a copy: the lock file is not the one whose identity it records, or there are segments but no mark. Birth times
//     are compared if both are known, otherwise inode numbers. That includes a copy made after a graceful stop, since later runs may
//     have used the original. A run records the new identity only after its first batch or snapshot, whose note keeps the fact.
//
// Damage in the last batch of the last segment, at or beyond the mark, is neither: a power loss during a write leaves that. The
// segment is truncated at the damage, so the notes of that batch are dropped.
//
// Some losses leave no trace: the rollback of a whole volume, a plain copy that is written into the existing lock file, and a disk
// that accepts no write at all, not even the marker, until the machine fails.
//
// # Backups
//
// [Backup] archives the snapshot, its segments and the logs while a node uses them. The lock file of the archive has a mark beyond
// any log and an identity that no file has, so a restored directory is always outdated. Two more numbers follow: the first and the
// last segment of the archive. If it is extracted over existing files, the next start sets the other segments aside.
//
// # Files
//
// Every release reads the files of all earlier ones. All files have the same layout:
//
//	            head of the file                            record
//	┌────────────────────┬────────┬───────┐┌──────┬────────┬───────┬──────┬───────┐┌──────
//	│ tokenring \r \n \0 │ format │ check ││ kind │ length │ check │ body │ check ││ kind ...
//	└────────────────────┴────────┴───────┘└──────┴────────┴───────┴──────┴───────┘└──────
//	          12             4        4       1       4        4    length    4      bytes
//
// Numbers of four bytes have the lowest byte first. A check is the CRC-32C of the bytes before it in the head
// of the file, in the first two fields of a record, or in its body. The format is 1. A file of a later format
// begins with the same head. This release leaves it as it is.
//
// The kind and the length of a record have a check of their own, so that a damaged body costs one record: the
// length still says where the next one begins. If the length is damaged too, the reader looks for the next
// place where a record is whole.
//
// # Records
//
// A body consists of numbers and texts. A number is an unsigned varint, as encoding/binary writes it. A text
// is the number of its bytes, and then these bytes. A later release may add kinds of records, and add fields
// to the end of a body. A reader passes over what it does not know.
//
//	kind          body
//	1 owner       cluster: text, id of the node: text
//	2 time        boot: text, up: number, wall: number, members: number, then the id of each: text,
//	              latest: number, now: number
//	3 partition   see below
//	4 end         partitions: number, and the segment that follows, if any: number
//	5 entry       what was given to the log: any bytes
//
// The first record of each file is its owner. In a log, entries follow. In the file of buckets, the time
// follows at which it was begun, then the partitions, and then the end, which says how many there are. Its notes
// are entries before the time. A segment has batches: a time, partitions with the changed buckets, and notes. A graceful stop
// leaves no segment, so older releases find everything in the file of buckets.
//
// Two clocks give the time. Boot is the id of one run of the machine, or empty if the system has none. Up is
// how long the machine had run, in nanoseconds and with the time of sleep. Wall is the wall clock, in
// nanoseconds since 1970, as a signed number of 64 bits. In the same run of the machine the reader uses Up,
// since nobody can set that clock. The members are the nodes that were in the cluster. Latest is the latest begin
// of a period that a quota has had, in nanoseconds since 1970: no period before it begins again. Now is the wall clock as the
// cluster has corrected it. Files up to 72a1f5d lack it, and Wall counts instead.
//
// # Partitions
//
//	partition   number, last: epoch, version, after: number,
//	            rules: number, then each rule, buckets: number, then each bucket,
//	            other rules: number, then each, other buckets: number, then each,
//	            a ledger for each bucket, then for each other bucket,
//	            tiers: number, then each [bucket.Tiers]: text, then the position of each other bucket's: number
//	ledger      flags: number, then writer: number (flag 1), written: number (2), [bucket.Ledger]: text (4),
//	            billing day: number and nanoseconds for which usage is kept: number (8), [bucket.History]: text (16)
//	epoch       counter: number, boot: number
//	version     complete: 0 or 1, epoch, seq: number
//	rule        limit: text, tokens: number, per: number, burst: number, version: number
//	bucket      rule: number, key: text, deficit: number, and maybe common: number
//	other rule  limit: text, kind: text, burst: number, version: number
//	other bucket
//	            rule: number, key: text, deficit: number, common: number, end: number, leases: text
//
// The buckets are as they were after that many nanoseconds since the time of the file. Each refers to the
// rule of its limit: to twice its position, from 0 on, or to one more if the bucket has a common deficit.
//
// The figures of a rule are those of [bucket.Limit]: so many tokens come back in per nanoseconds, as a
// reduced fraction. Deficits are counted in units, so that nothing is rounded. A token has per units, and in
// each nanosecond as many units come back as the rule has tokens. With 5 tokens a second, which is 1 in 200
// 000 000 ns, a token has 200 000 000 units. If tokens is 0, nothing comes back, and per is 1. A bucket
// without a deficit is full, and is in the file only if it has a ledger or a history. Without flag 1, the writer is that of the
// bucket before in the same list, or 0. Files of e8f5857 end before the ledgers, and those of 56d3547 before the tiers.
//
// Other buckets are those of quotas and concurrent limits. Their kind is that of [bucket.Limit], and a token
// is one unit. The end is that of the period of a quota, in nanoseconds since 1970. Each lease has 24 bytes:
// its id in 16, and in 8, the highest first, how many nanoseconds it still runs.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package datadir
