// Package datadir persists the state of a node in a directory, so that it survives a full cluster restart. Buckets are stored
// as a snapshot and a change log. Other state, such as the edits of limits, is in append-only logs. Only this package accesses
// these files:
//
//	lock                locked while a node uses the directory; empty, or numbers of 8 bytes. The first two are the watermark: a
//	                    segment and its minimum size, or after a graceful stop 0 and the wall time of the snapshot.
//	                    The identity follows: the lock file's birth time or 0, and its inode number
//	buckets             the snapshot: all buckets of the node, replaced as a whole
//	changes.N           segments of the change log: long-lived buckets that have changed since the snapshot
//	changes.failed      the failure marker: empty; exists while the last write to the change log has failed or was late
//	edits, limits       append-only logs
//	envoy               a log with the last valid files of rules for Envoy: for each its path, a zero byte and its contents; then a checksum
//	members             a log with the last addresses of the nodes of the cluster, each a JSON object
//	NAME.unfinished     was being written when the node or the machine stopped; removed at the next start
//	NAME.damaged-TIME   could not be read completely; kept for the operator, and never read again
//	NAME.replaced-TIME  a segment that was here when a backup was extracted; likewise
//
// Files are replaced atomically: a temporary file is written, synced and renamed. A crash leaves the old file or the new one.
//
// # After a restart
//
// Each snapshot and each batch of changes can carry notes, which are opaque records of the caller ([Head.Notes]).
//
// After a crash, the directory normally lacks at most the last two seconds. [Dir.ReadBuckets] reports two worse cases. The
// directory is damaged if data before its end is missing: the snapshot, a segment other than the last, or a record in the
// middle. It is outdated if it is intact up to its last note, but the node may have kept running after that:
//
//   - The last write of changes has failed, or had not returned after a second. Then changes.failed exists or, if that cannot be
//     created, the watermark lies beyond any log.
//   - The log ends before the watermark, or its last segment is missing.
//   - The directory is a copy: the lock file is not the one whose identity it records, or there are segments but no watermark. Birth times
//     are compared if both are known, otherwise inode numbers. That includes a copy made after a graceful stop, since later runs may
//     have used the original. A run records the new identity only after its first batch or snapshot, whose note records the copy.
//
// Damage in the last batch of the last segment, at or beyond the watermark, counts as neither, since it is the torn write of a
// power loss. The segment is truncated at the damage, so the notes of that batch are dropped.
//
// Some losses leave no trace: the rollback of a whole volume, a plain copy that is written into the existing lock file, and a disk
// that accepts no write at all, not even the marker, until the machine fails.
//
// # Backups
//
// [Backup] archives the snapshot, its segments and the logs while a node uses them. The lock file of the archive has a
// watermark beyond any log and an identity that no file has, so a restored directory is always outdated. Two more numbers
// follow: the first and the last segment of the archive. If it is extracted over existing files, the next start sets the other
// segments aside.
//
// # Files
//
// Every release reads the files of all earlier ones. All files have the same layout:
//
//	            file header                                 record
//	┌────────────────────┬────────┬───────┐┌──────┬────────┬───────┬──────┬───────┐┌──────
//	│ tokenring \r \n \0 │ format │  crc  ││ kind │ length │  crc  │ body │  crc  ││ kind ...
//	└────────────────────┴────────┴───────┘└──────┴────────┴───────┴──────┴───────┘└──────
//	          12             4        4       1       4        4    length    4      bytes
//
// Four-byte numbers are little-endian. Each crc is the CRC-32C of what precedes it: the file header, the kind and length of a
// record, or its body. The format is 1. Later formats keep the header, and this release leaves their files untouched.
//
// The kind and length have their own checksum, so that a damaged body loses only one record: the length still locates the next
// one. If the length is damaged too, the reader scans for the next intact record.
//
// # Records
//
// A body consists of numbers and texts. A number is an unsigned varint, as encoding/binary writes it. A text
// is the number of its bytes, and then these bytes. A later release may add kinds of records, and add fields
// to the end of a body. A reader skips what it does not know.
//
//	kind          body
//	1 owner       cluster: text, id of the node: text
//	2 time        boot: text, up: number, wall: number, members: number, then the id of each: text,
//	              latest: number, now: number
//	3 partition   see below
//	4 end         partitions: number, and the segment that follows, if any: number
//	5 entry       what was given to the log: any bytes
//
// Each file begins with an owner record. In a log, entries follow. The snapshot has its notes as entries, the time at which it
// was begun, the partitions, and an end record with their number. A segment has batches, each with a time, partitions with the
// changed buckets, and notes. A graceful stop leaves no segment, so older releases find everything in the snapshot.
//
// In a time record, boot is the kernel's boot id, or empty if there is none. Up is the uptime in nanoseconds, including
// suspension. Wall is the wall clock in Unix nanoseconds, as a signed 64-bit number. Unless the machine has rebooted, the
// reader measures elapsed time by up, which cannot be set. Members are the nodes that were in the cluster. Latest is the start
// of the newest period of any quota, in Unix nanoseconds: no earlier period may begin again. Now is the wall clock as the
// cluster has corrected it. Files up to v0.4.0 lack it, and wall is used instead.
//
// # Partitions
//
//	partition   number, last: epoch, version, after: number,
//	            rules: number, then each rule, buckets: number, then each bucket,
//	            other rules: number, then each, other buckets: number, then each,
//	            a ledger for each bucket, then for each other bucket,
//	            tiers: number, then each [bucket.Tiers]: text, then the position of each other bucket's: number
//	ledger      flags: number, then writer: number (flag 1), written: number (2), [bucket.Ledger]: text (4),
//	            billing day: number and nanoseconds for which usage is kept: number (8), [bucket.History]: text (16),
//	            longest wait and lockout in nanoseconds: numbers (32), start and end of a [bucket.Lock]: numbers (64);
//	            flag 128 means that the lock was lifted, and 256 that it is a pause
//	epoch       counter: number, boot: number
//	version     complete: 0 or 1, epoch, seq: number
//	rule        limit: text, tokens: number, per: number, burst: number, version: number
//	bucket      rule: number, key: text, deficit: number, and maybe common: number
//	other rule  limit: text, kind: text, burst: number, version: number
//	other bucket
//	            rule: number, key: text, deficit: number, common: number, end: number, leases: text
//
// After is when the buckets were captured, in nanoseconds since the time record. The rule field of a bucket is twice the
// zero-based index of its rule, plus one if the common field follows.
//
// A rule has the parameters of a [bucket.Limit]: its refill rate is tokens/per tokens per nanosecond, as a reduced fraction. A
// deficit is how far a bucket is below full. To avoid rounding, it is counted in units of 1/per token. For example, 5 tokens
// per second give tokens = 1 and per = 200,000,000. A limit that never refills has tokens = 0 and per = 1. A full bucket is
// stored only if it has a ledger, a history or a lock. Without flag 1, the writer is that of the previous bucket in the same
// list, or 0. Partitions of v0.2.0 end before the ledgers, and those of v0.3.0 before the tiers.
//
// The other buckets are those without a rate: quotas, concurrency limits and windows. Kind is [bucket.Limit.Kind], and a token
// is one unit. End is the end of a quota's period, in Unix nanoseconds. A lease has 24 bytes: a 16-byte id, and its remaining
// nanoseconds as a big-endian number.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package datadir
