package simulation

import (
	"cmp"
	"flag"
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/testseed"
)

var seeds = flag.Uint64("seeds", 0, "the number of seeds, counting up from SEED; 0 for the default of each test")

// seedRuntime is nil unless the command repeatable has built the test.
//
//go:linkname seedRuntime runtime.seedSimulation
var seedRuntime func(seed uint64, on bool)

// namedCases are the seeds that have found a fault in the product or in an audit.
var namedCases = []struct {
	name     string
	seed     uint64
	scenario func(*cluster)
	found    string
}{
	{"ReleaseLostWithItsTombstone", 874, (*cluster).run,
		"the audit allowed only refunds to be lost with a dropped tombstone, and not releases"},
	{"RefundWithoutItsTake", 614, (*cluster).run,
		"the refund of a withdrawal whose take was destroyed hid the digit of a later operation from the ledger"},
	{"PlanLoweredBeforeARepeat", 6535559644893954, (*cluster).run,
		"the audit judged a take whose response was lost by the quota of its repeat"},
	{"ReplicaBehindTwoRelays", 6515729056602590, (*cluster).run,
		"the audit allowed the replication lag of a direct link, although the connection was still relayed"},
	{"StopOfASupersededOwner", 6515729056602541, (*cluster).run,
		"a paused owner that stopped below the minimum sent its usage in an outdated epoch, which the receiver ignored"},
	{"ReplicaOlderThanTheOwnersLog", 1048, (*cluster).run,
		"a claim went on from the snapshot of a replica, although the restarted owner had more in its log"},
	{"ReplicaOutlivesItsOwnerBelowTheMinimum", 1381, (*cluster).run,
		"the last second of a crashed owner was on no disk for as long as its replica could not take over"},
	{"ReplicaCrashesDuringItsFailover", 1439, (*cluster).run, "it was on no disk during a failover"},
	{"ReplicaCrashesBehindABrokenLink", 1673, (*cluster).run, "it was on no disk while a broken link delayed a failover"},
	{"OwnerRestartsDuringABatch", 905, (*cluster).run, "the audit took the next run of an owner for the one that had allowed a check"},
	{"BanOutlastsTheFaults", 3422, (*cluster).run, "the audit read the usage of a banned key by a client's peek"},
	{"LateTransferOfALease", 83130, (*cluster).runPartial, "the audit took a lease whose transfer was held up for a renewed one"},
	{"RestartTakenForAReplacement", 147, (*cluster).runPartial,
		"the restart of one node let ledgers be compacted while another had usage on its disk that it had counted behind a firewall"},
	{"SlotOfALostAcquire", 111, (*cluster).runSeed,
		"a denied check kept its slot if the retry of its lost acquire could not be sent"},
	{"DoubtOlderThanTheSavedStatus", 52, (*cluster).runSeed,
		"a report was complete without operations that a cut-off node had had in doubt for over 2 s before its crash"},
	{"PendingAfterAStall", 1599, (*cluster).runPartial,
		"a report was complete although a node that had stalled still had usage that its successors lacked"},
	{"StashOfALeavingNode", 1743, (*cluster).runSeed,
		"a node below the minimum sent a stash back to a leaving node, which kept that node from ending"},
	{"CancelledTakeInAnEarlyPeriod", 1169, (*cluster).runSeed,
		"a cancelled take was refunded in the previous period, although the clock of a peer had begun the next"},
	{"DroppedDoubtAfterADamagedDisk", 984, (*cluster).runSeed,
		"a node with a damaged disk listed a dropped operation as a crash, which leaves reports complete"},
	{"CancellationWithoutItsTake", 1377, (*cluster).runSeed,
		"the refund of a cancelled take that another owner had counted hid the digit of a later operation from the ledger"},
	{"DamageBeforeTheFirstStart", 1545, (*cluster).runSeed,
		"the audit knew no cause for the gap of a new node that had found a truncated snapshot"},
	{"OwedRefundLostWithItsTombstone", 730, (*cluster).runSeed,
		"the audit took an owed refund for undelivered, although it was lost with a dropped tombstone"},
	{"LastCopyInTheStashOfAnOwner", 1392, (*cluster).runSeed,
		"the ledger missed that a power loss had destroyed the last copy of a lease, which was in the stash of its owner"},
	{"ResetOfAProbe", 899, (*cluster).runSeed,
		"live nodes took each other for gone, since the network had reset the connections of their probes"},
	{"LoneNodeWithoutTheQuota", 32, (*cluster).runMistakes,
		"a node that had reached no seed forgot in a restart that it had allowed checks of a billed quota"},
	{"DiscardAfterATimeWithoutKeepUsage", 65, (*cluster).runMistakes,
		"a discard left an open gap for what was counted without keep_usage"},
	{"LongerKeepUsageAfterAWrongPeriod", 336, (*cluster).runMistakes,
		"the gap of a wrong period vanished when keep_usage was raised"},
	{"ShortPeriodInAMerge", 354, (*cluster).runMistakes,
		"the history of a short period replaced the previous month in spite of protection"},
	{"OwnerWithAnotherFile", 401, (*cluster).runMistakes,
		"a complete report lacked the buckets of an owner with a wrong file, before any check"},
	{"DegradedWithoutKeepUsage", 501, (*cluster).runMistakes,
		"a complete report lacked degraded checks while keep_usage was missing"},
	{"KeepUsageRestoredInTime", 691, (*cluster).runMistakes,
		"the sweep dropped the previous period by a keep_usage that had been raised"},
	{"MistakeGoesOnAtAnotherNode", 695, (*cluster).runMistakes,
		"the gap of a mistake that was still in force ended a second ago"},
	{"OwedBeyondKeepUsage", 937, (*cluster).runMistakes,
		"an owed check counted in the next period, without a gap, once keep_usage was dropped"},
	{"NoKeepUsageAfterAWrongPeriod", 1055, (*cluster).runMistakes,
		"the gap of a wrong period vanished when keep_usage was dropped"},
	{"MistakeRightAfterItsAcceptance", 1597, (*cluster).runMistakes,
		"an acceptance covered the same mistake on a node that started later"},
	{"IdleBucketWithoutKeepUsage", 1743, (*cluster).runMistakes,
		"the sweep gave a wrong period to buckets that had yet to get their keep_usage back"},
	{"SaleHeldUpBeyondItsPeriod", 1974, (*cluster).runMistakes,
		"the audit held a check to its period although a partition had delayed it"},
	{"LastTokenWithALateResponse", 6, trialOf(onLink(2, 1, ways{out: true}, delayOf(139))),
		"a replica denied a check for the token that this check had taken"},
	{"OwnerResumesAndDropsItsReplica", 15, trialOf(onNode(0, time.Second, time.Second), onLink(2, 0, bothWays, delayOf(244))),
		"an owner that resumed told its own replica to drop the buckets"},
	{"LoneOwnerDropsItsReplica", 7710, trialOf(onAllLinks(0, bothWays, impairment{mtu: packetBytes})),
		"an owner that had lost all peers for a moment told its replica to drop the buckets"},
	{"SeveralLimitsAtSlowOwners", 3, trialOf(onAllLinks(3, ways{in: true}, delayOf(76))),
		"a multi-limit check left a slow owner too little time, or overran its timeout"},
	{"RoundTripOfHalfTheTimeout", 7718, trialOf(onAllLinks(3, ways{in: true}, delayOf(38))),
		"a multi-limit check left an owner too little time that was only sometimes slow"},
	{"OwnerBelowItsMinimum", 7711, trialOf(powerLossOf(2)), "a paused owner was not asked whether a key is exhausted"},
	{"OwnerAndReplicaStallInTurn", 83009,
		trialOf(onNode(2, 70*time.Millisecond, 360*time.Millisecond), onNode(1, 500*time.Millisecond, time.Second)),
		"an open breaker hid a node that had resumed"},
	{"LinkTooSlowToOpen", 7706, trialOf(onLink(5, 1, bothWays, delayOf(261))),
		"a link that was too slow for its handshake was never relayed"},
	{"ReplicaOverstatesARate", 16, (*cluster).auditCeilingInPauses,
		"an owner that had less usage than its replica seemed to have got a refund, which lifted the ceiling of a flood"},
	{"ReplicaLacksTheLastTakes", 38, (*cluster).auditCeilingInPauses,
		"a replica that lagged seemed to have got a refund, which lifted the ceiling of a flood"},
	{"FailoverLosesTheLastTake", 26, (*cluster).auditCeilingInPauses, "a new owner that lacked a take seemed to have got a refund too"},
	{"ReportOfALossyLink", 6, func(c *cluster) { c.relaySlowLink(impairment{loss: 30}) },
		"a relayed link was reported as not relayed whenever a test of it failed"},
}

func TestNamedCases(t *testing.T) {
	long.Only(t)
	for _, c := range namedCases {
		t.Run(c.name, func(t *testing.T) {
			t.Logf("seed %d has found that %s", c.seed, c.found)
			simulate(t, c.seed, new(totals), c.scenario)
		})
	}
}

// TestSeedRepeats runs each seed twice, with other seeds between, and compares the histories.
func TestSeedRepeats(t *testing.T) {
	if seedRuntime == nil {
		testneed.Missing(t, "the patched runtime of test/simulation/repeatable")
	}
	first, n := testseed.Get(t), cmp.Or(*seeds, long.Form[uint64](2, 10))
	digests := map[uint64]uint64{}
	for i := range 2 * n {
		seed := first + i%n
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, seed, new(totals), func(c *cluster) {
				c.runSeed()
				if earlier, ok := digests[seed]; ok && earlier != c.digest() {
					c.t.Errorf("the history has the digest %016x, and had %016x in the first run", c.digest(), earlier)
				}
				digests[seed] = c.digest()
			})
		})
	}
}

// eachSeed runs a scenario in a subtest for each of n seeds, or as many as -seeds says.
func eachSeed(t *testing.T, n uint64, sum *totals, scenario func(*cluster)) {
	first := testseed.Get(t)
	for i := range cmp.Or(*seeds, n) {
		seed := first + i
		t.Run(fmt.Sprintf("%d%v", seed, layoutOf(seed)), func(t *testing.T) {
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("repeat only this seed with SEED=%d and -seeds 1", seed)
				}
			})
			simulate(t, seed, sum, scenario)
		})
	}
}

// simulate runs a scenario on a new cluster. It must be the only call in its test or subtest, and neither may call t.Parallel.
func simulate(t *testing.T, seed uint64, sum *totals, scenario func(*cluster)) {
	if seedRuntime == nil {
		t.Parallel()
	} else {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		// The collector would preempt goroutines, so it runs only when none does. Two cycles empty every sync.Pool.
		defer debug.SetGCPercent(debug.SetGCPercent(-1))
		runtime.GC()
		runtime.GC()
		cryptotest.SetGlobalRandom(t, seed)
		seedRuntime(seed, true)
		defer seedRuntime(0, false)
	}
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, seed, sum)
		defer func() { t.Logf("seed %d has the digest %016x", seed, c.digest()) }()
		scenario(c)
	})
}

// collectEvery is in advances of the clock. More frequent collections cost CPU time, and save little memory.
const collectEvery = 400

// collectGarbage bounds the memory of a seed while the collector is off. All other goroutines must be blocked.
func (c *cluster) collectGarbage() {
	if c.advances++; seedRuntime != nil && c.advances%collectEvery == 0 {
		runtime.GC()
		seedRuntime(c.seed+uint64(time.Now().UnixNano()), true) // waiting for the collector has drawn random numbers
	}
}

// digest sums up the history of a run: its trace, and each write to a connection with its time and its bytes.
func (c *cluster) digest() uint64 {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	history := c.net.written
	for _, line := range c.trace {
		_, _ = history.WriteString(line)
	}
	return history.Sum64()
}
