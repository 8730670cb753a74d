// Package simulation tests that usage is counted exactly once while faults overlap, and that exhausted keys stay denied. It
// runs clusters of 3 to 6 nodes in one process, on the virtual clock of testing/synctest.
//
// A node consists of the production packages bucket, node, ownership, replication, datadir, usage and peer, with gRPC
// and real files. Only TCP and gossip are simulated, and the cluster has 16 partitions.
//
// # The ledger
//
// The n-th operation on a key costs 4^n tokens. So each base-4 digit of a key's usage says how often one operation
// has counted, and an operation that counts twice cannot hide behind one that was lost. The ledger records what
// each client was told. When a fault destroys memory or a disk, the ledger reads all that survive, and excuses only
// the operations that none of them holds. After healing, the audit reads every key:
//
//   - No operation counts twice, and none counts that was denied or reset.
//   - Every confirmed operation counts, unless it is excused.
//   - So does every operation that a node owed, up to the count of tokenring_unconfirmed_operations_total.
//   - Released leases are gone, and the others run until their last renewal ends.
//   - No node has evicted usage, although some seeds fill the fullest one to 90 % of --max-keys. A refund or a release may
//     be lost with its tombstone then, up to the count of tokenring_dropped_tombstones_total.
//
// # Plans and usage reports
//
// Three quotas have keep_usage: one with plans and billing days, one with the policy allow, and one in shadow mode. Their
// period ends during the faults. Callers name plans and days, alone or in checks of several limits with a cost for each.
// Meanwhile plans are repriced, and overrides are set, expire and are deleted. So are bans and grants.
//
//   - Each response has the quota of its plan and grant, and no take of a banned key is allowed, by limits no older than those of
//     the node that was called.
//   - The exports of the current and the previous period together meet the rules above, also beyond the quota. A confirmed
//     operation is in the period in which it was decided, and periods follow each other a month or more apart.
//   - A check that one limit denies counts for no other. If a fault or the end of the period has separated its take from
//     its refund, the usage of that key is off by at most its cost.
//   - An export during faults repeats no key, and counts nothing twice. If it is complete, it meets I17 too.
//
// # Gaps and disks
//
// Disks lose unsynced writes, fill up, hang, and are damaged, emptied or restored from a backup. Nodes are replaced under new ids.
//
//   - Each allowed check that the exports lack lies within a gap that they list (I14), unless every trace of the
//     node that allowed it is gone. The gap must be of its time, and of a node that had the check or was sent it for its partition.
//   - If the exports are complete, that gap is accepted, or that node has crashed within 2 s of the check (I17).
//   - In a healed cluster, each gap that makes an export incomplete has a fault that explains it. Once all are accepted, the
//     exports are complete.
//   - While all disks work, no crash destroys a confirmed operation on a quota that is older than 2 s.
//   - TestFloodsSpareBilledUsage adds --max-keys, --max-memory and invented keys.
//
// Seeds rarely have a fault by itself. TestVerdicts has one at a time, such as a witnessed crash, a power loss, a hung disk or a
// restored backup, and expects exactly its open gaps. It then accepts them, and crashes all nodes to see that this lasts.
// TestGracefulOperationsLeaveNoGap restarts, adds and removes nodes under traffic, also several at once, and expects no gap at all.
// TestCopiesOfStoppedDirectories starts nodes from copies. TestUsageThatArrivesLate crashes them just after an old debt has arrived.
//
// # Clocks
//
// In these two tests and in each seventh seed of TestUsageCountsOnce, every machine's clock is off by up to 4 s. Those seeds also
// let clocks jump by a minute to five years, and restart nodes with such clocks. They call only billed quotas, since the other
// audits compare times to the millisecond.
//
// # Wrong limits
//
// In TestWrongLimits each node has its own limits file, registry and journals, and even seeds run with --protect-usage. A billed
// quota gets another period or kind, becomes unlimited, secret or colocated, loses some or all of its keep_usage, or is deleted.
// That comes by a command, a reload, a restart or crash of one node or all, or a new node, also during a network partition. It is
// undone with or without checks in between. Seeds also draw harmless edits and discards, which a stopped node may miss, and the
// period ends at any point.
//
//   - With protection, no node that can know of the usage applies the mistake, and none of its checks is lost unless discarded (I18).
//   - Without it, a node lists an open gap as soon as it applies the mistake.
//   - Each missing check lies in a gap. A complete report is exact, except for the 2 s before a crash, and for what was damaged
//     before an acceptance or a discard (I17).
//   - No harmless edit, correction or discard is refused. None leaves an open gap, nor does a mistake that no check has met.
//   - A healed cluster lists a gap for each incomplete report, and accepting them makes the reports complete.
//
// # Windows, reservations and lockouts
//
// Their usage expires, so digits cannot show it. Instead, the test sees each decision of a store on these limits, and keeps
// the hits, reservations, locks and resets that it makes as facts. A later decision may reflect each fact once, and must
// reflect those that are due:
//
//   - always, those that its writer has made or has had in its bucket;
//   - in a calm cluster, where nodes at most restart one at a time, and after healing, all that no fault has destroyed;
//   - after one crash in a calm cluster with replicas, all but those within the replication lag.
//
// Each verdict, wait and figure must lie between these bounds. So no window holds more due hits than its number, no start
// time is closer to a due one than the rate allows, also across edits, and nothing is denied without usage. Further:
//
//   - A key shows the last lock, unlock or reset that is due, or a later one. Only the denial of a take begins a lock, at once
//     or when the hits that other checks hold are settled. Only an edit shortens it.
//   - A dry run makes no fact, and gets the verdict of a take. Dry runs also go to the keys of the ledger.
//   - A client is told what a store has decided. A request counts once, but that of a rate once for each owner that gets it.
//   - A check of two windows counts for both or neither while the cluster is steady.
//   - What a node owes is charged once or reported, and the start times that it gives out by itself keep to the rate.
//   - A steady cluster has each fact on a replica after the lag, and the snapshot of a graceful stop lacks none.
//
// # Colocated limits and pauses
//
// Families of colocated limits have all the audits above. They combine rates that wait, a rate in shadow mode, a concurrency
// limit, windows with a lockout, and the policies allow, deny and local. Each billed quota has a colocated limit too, and the
// ledger counts these checks like any other. One fault loses the responses to such checks after their owner has replicated them,
// so that they are repeated at that owner or the next.
//
//   - A store gets all limits of a check in one step. If an enforced one denies, it withholds all others, and only then.
//   - A check that an owner has denied counts for no limit, also after a repeat. Only a rate that is resent to a new owner may
//     have counted at the old one (I9). The slot of a denied check is released.
//   - The rates of a step get one start time, no later than one of them needs. Each counts as of that time (I2).
//   - A pause is a fact like a lock. No start that is granted while it is due lies inside it, and a rate resumes with one token.
//     As with locks, the later one wins if two writers have not seen each other's. A pause that an unlock did not see may stay.
//   - A confirmed pause is in a store. An owed one arrives with the time that is left, unless it has ended or is reported.
//
// TestWorkersShareAVendor lets workers with small and large calls wait for two rates, across a pause and a restart of the owner.
// The start times that they are told keep to both rates, and all workers get about the same number of starts.
//
// # Zones and the minimum
//
// Three of five seeds give their nodes --zone, --min-nodes above half, or both, and some only to a part of the nodes.
// These seeds also lose, stall and cut off whole zones, block connections in one direction, heal link by link, and
// restart in order. Further audits run at each step:
//
//   - No node decides after 1.5 s in a minority. Two nodes decide for a partition only within 1.5 s of a lost link.
//   - An owner that resumes has what other owners have confirmed meanwhile, if it is connected to a node that has it.
//   - A node does not stay paused on a calm side that is large enough.
//   - Below the minimum, a check that the policy allow lets pass is owed.
//   - Below the minimum, a graceful stop does not time out, and destroys nothing while a connected node stays.
//   - Even zones give each partition a replica in another zone. While all have one, the loss of a zone destroys no
//     confirmed operation that is older than the replication lag.
//
// # Broken links
//
// TestBrokenLinks draws any set of broken links, in one direction or both, that leaves the cluster connected. While they stay
// broken, and while they flap:
//
//   - After 5 s, each node gets a decision for each partition (I13), and after 15 s each partition has its replica.
//   - No partition moves, and the nodes report exactly these links.
//   - A node stops, crashes or loses power, and starts again. Its partitions have an owner within the bound of I6, and only
//     the replication lag is lost.
//
// After healing, no response is degraded, and no link is reported after 30 s.
//
// # Partial faults
//
// These faults leave a link or a node working, but badly. The first three hit one link or all links of a node, in one
// direction or both:
//
//   - Delay, from a tenth of the timeout to five times it.
//   - Loss of 2 to 30 % of the packets. A lost packet stalls its connection for 200 ms, and twice as long with each further
//     loss. Lost gossip is not repeated.
//   - A wrong MTU. A larger write stalls its connection, until the fault ends or TCP gives up after 3 s.
//   - Repeated stalls of a node, of 0.2 to 2 s.
//   - Throttling: a node runs for 20 to 80 ms, and then stalls for 80 to 400 ms.
//
// A stalled node neither receives, sends nor ticks, but its other timers still fire. So it cannot notice a stall by a late timer,
// and the simulation extends its calls to peers instead. Gossip is not delayed.
//
// Each third seed of TestUsageCountsOnce adds these faults to its mix. TestPartialFaults injects one or two of them into a
// settled cluster, or crashes or cuts off an owner. A second before, it has exhausted, locked or paused keys of rates, quotas, windows
// and lockouts, under the policies allow and local. It then calls every node, with single, colocated and other multi-limit checks,
// and audits each response from the first moment of the fault:
//
//   - No check of such a key is allowed (I16). Most go to a node that has not denied the key for over a second, and so cannot
//     remember a denial. A check is excused only if the injected fault keeps both the owner and the replica from responding in
//     time: within half of the timeout, or a quarter for a multi-limit check. A single fault is held to more: an owner that responds
//     within the whole timeout counts too.
//   - Under the policy allow, no key with tokens is denied. That includes a key's last token, and keys after a refund, a reset
//     or an unlock.
//   - Keys are also exhausted and restored during the fault. They are audited if the link from their owner to its replica is timely.
//     After 10 s in which checks keep timing out on one link, all are audited, since the link must be relayed by then.
//   - No check takes longer than its timeout, unless its own node stalls. A multi-limit check without a deadline may take
//     that long for each of its four round trips.
//
// With -v, the test logs for each fault how many checks it has audited and excused.
//
// TestCeiling audits what a node allows for keys that it has denied, under fast and slow rates, a window, and short and long
// quotas. A flood gets no more from the failure policy than from a full bucket. A client within its limit is never denied: not
// around a period's end, not after dry runs, and not after refunds through the same node or another.
//
// TestPromisesOfRelays keeps a link slow, lossy or without large packets for a minute, under traffic. After 10 s both ends
// report it as relayed, no response is degraded, and each replica has the usage of its owner. The link is direct again within 30 s
// of healing, and changes its way at no other time. A slow or throttled node is reported, and none of its links is relayed.
//
// # Seeds
//
// Each test counts up from the seed that SEED selects (see package testseed), and -seeds sets the count. The name of a seed's
// test has its flags, so -run 'Once/seed/minimum' selects the seeds with a minimum. A seed that has found a fault goes
// into namedCases, which always run.
//
// With plain go test, a seed fixes the faults and the workload, but not the order in which goroutines run. The command
// repeatable fixes that too, by a patched Go runtime. To repeat a failure:
//
//	SEED=7 go run ./test/simulation/repeatable -run TestUsageCountsOnce -seeds 1
//
// With -v, each seed logs a digest of its trace and of all bytes that its nodes have sent, with their times. Of 110 seeds
// that ran three times, once alone and twice after other seeds, all 110 had the same digest each time. That was with Go 1.26.8
// on linux/amd64, on two cores at a load average above 15. With plain go test, none of 20 seeds had the same digest twice.
// TestSeedRepeats compares two runs of each seed:
//
//	go run ./test/simulation/repeatable -run TestSeedRepeats -seeds 100
//
// Repeatable runs have limits:
//
//   - A change to the product, the simulation or Go can give a seed another order. A named case then keeps its faults, but
//     may miss what it once found.
//   - Seeds run one at a time on one core, and goroutines switch only where they block or yield. Use plain go test with
//     -race to find data races.
//   - A range over a map with more than 8 keys still varies if their type is or contains a pointer. An interface that holds
//     a pointer is safe as a key.
package simulation
