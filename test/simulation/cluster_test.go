package simulation

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/test/support/long"
)

const (
	stepEvery = 25 * time.Millisecond // on average
	turmoil   = 30 * time.Second
	// Seeds with flags have faults that take many seconds and run past the end.
	flagsTurmoil = 18 * time.Second
)

// A cluster is one run of the simulation. All of its times are virtual.
type cluster struct {
	t          *testing.T
	seed       uint64
	rand       *rand.Rand
	begin      time.Time
	replicas   int
	maxKeys    int // 0 for the default
	maxBytes   int64
	diskFaults bool      // have occurred
	together   time.Time // see noteAcquaintances
	acquainted int
	skew       time.Duration // the most by which a clock that counts is off
	layout     layout
	watch      watch
	sum        *totals
	net        *network
	machines   []*machine
	processes  []*process // ended ones too
	registry   *limits.Registry
	edits      []edit
	deployment *deployment // replaces the two above, if each node has its own limits
	ledger     *ledger
	timed      *timeline
	attempts   attempts
	renewals   renewals
	trace      []string
	advances   int
	background sync.WaitGroup

	twoFaults bool // of a trial: see timelinessFor
}

// An edit is one version of the limits.
type edit struct {
	set    *limits.Set
	prices priceList
}

func TestUsageCountsOnce(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(200)) // a cluster has little live memory, and makes much garbage
	var sum totals
	t.Run("seed", func(t *testing.T) { eachSeed(t, long.Form[uint64](8, 200), &sum, (*cluster).runSeed) })
	t.Logf("%d operations had to count, %d more were destroyed with all their copies, %d owed ones were dropped and reported",
		sum.required.Load(), sum.excused.Load(), sum.dropped.Load())
	t.Logf("audited: %d minorities, %d resumed partitions, %d checks of the policy allow below the minimum, %d stops below it, %d lost zones",
		sum.minorities.Load(), sum.resumed.Load(), sum.ownShare.Load(), sum.retreats.Load(), sum.zones.Load())
	t.Logf("exported: %d operations in the previous period; %d were withdrawn, and %d keys have only half of a withdrawal; "+
		"%d exports ran during faults", sum.previous.Load(), sum.withdrawn.Load(), sum.blurred.Load(), sum.exports.Load())
	t.Logf("timed limits: %d decisions, %d of them calm or after one crash, %d with a wait, %d locked; %d facts on replicas, "+
		"%d degraded start times, %d withdrawn hits", sum.rulings.Load(), sum.exact.Load(), sum.waits.Load(), sum.locked.Load(),
		sum.copied.Load(), sum.paced.Load(), sum.refunds.Load())
	t.Logf("colocated limits: %d steps, %d of them with a joint wait; %d takes were withheld, and %d were in denied checks, "+
		"of which %d had counted before a failover; %d pauses, %d of them owed; %d starts after a pause", sum.steps.Load(), sum.jointWaits.Load(), sum.withheld.Load(),
		sum.deniedSteps.Load(), sum.resent.Load(), sum.pauses.Load(), sum.owedPauses.Load(), sum.resumes.Load())
	t.Logf("missing from reports: %d checks within a gap, %d of nodes that have left no trace; %d losses were held to the bound of the log",
		sum.listed.Load(), sum.traceless.Load(), sum.bounded.Load())
	t.Logf("verdicts: %d exports during faults were complete; %d gaps were accepted; a complete report may lack %d of %d allowed checks",
		sum.complete.Load(), sum.accepted.Load(), sum.excusable.Load(), sum.allowed.Load())
	// A few seeds other than the recorded ones may lack an occasion by chance.
	if *seeds != 0 || testing.Short() && os.Getenv("SEED") != "" {
		return
	}
	if min(sum.exact.Load(), sum.waits.Load(), sum.locked.Load(), sum.copied.Load(), sum.paced.Load()) == 0 {
		t.Error("an audit of the timed limits has had no occasion")
	}
	if min(sum.jointWaits.Load(), sum.withheld.Load(), sum.deniedSteps.Load(), sum.owedPauses.Load(), sum.resumes.Load()) == 0 {
		t.Error("an audit of the colocated limits has had no occasion")
	}
	if sum.excused.Load() > sum.required.Load()/2 {
		t.Error("so many operations are excused that the audit shows little")
	}
}

func newCluster(t *testing.T, seed uint64, sum *totals) *cluster {
	r := rand.New(rand.NewPCG(seed, 0))
	time.Sleep(time.Until(periodEnd) - 5*time.Second - time.Duration(r.Int64N(int64(flagsTurmoil))))
	c := &cluster{
		t: t, seed: seed, rand: r, begin: time.Now(), replicas: min(r.IntN(5), 1), ledger: newLedger(), layout: layoutOf(seed), sum: sum,
		timed: newTimeline(seed),
	}
	c.net = newNetwork(seed, c.upTo(8*time.Millisecond))
	prices := priceList{policy: pick(r, policies), pro: 5_000_000, overrides: map[string][]override{}}
	set, err := limits.Parse([]byte(limitsFile+billedLimits(prices)+timedFile()+colocatedFile()), limits.Allow)
	c.must(err)
	c.registry, c.edits = limits.NewRegistry(limits.RegistryConfig{Read: set}), []edit{{set, prices}}
	disks := r.IntN(5) > 0
	for i := range 3 + r.IntN(4) {
		m := &machine{id: fmt.Sprint("n", i)}
		if disks {
			c.mount(m, nil)
		}
		c.machines = append(c.machines, m)
	}
	c.arrange()
	if seed%crowdedEvery == 2 {
		c.maxKeys = c.crowdedKeys()
	}
	c.logf("%d nodes, %d replicas, disks %t, latency %v, tiers with the policy %s",
		len(c.machines), c.replicas, disks, c.net.latency, prices.policy)
	return c
}

// With every partialEvery-th seed, the usage audit also draws partial faults. That is no multiple of the periods of the
// layouts and of crowdedEvery, so all combinations come up.
const partialEvery = 3

func (c *cluster) runSeed() {
	var more []fault
	if c.seed%partialEvery == 0 {
		more = partialFaults
	}
	if c.seed%skewedEvery == 0 {
		c.skewClocks()
		more = slices.Concat(more, clockFaults)
	} else {
		more = slices.Concat(more, []fault{(*cluster).loseResponses, (*cluster).loseResponses})
	}
	c.runWith(more)
}

// run and runPartial are scenarios of their own, so that the faults of a named case do not depend on partialEvery.
func (c *cluster) run()        { c.runWith(nil) }
func (c *cluster) runPartial() { c.runWith(partialFaults) }

func (c *cluster) runWith(more []fault) {
	defer c.close()
	c.heal()
	c.prepay()
	if c.maxKeys > 0 {
		c.loadBallast()
	}
	// Each seed has its own mix of faults, so that rare combinations come up.
	mix := slices.DeleteFunc(slices.Concat(faults, c.layout.faults(), more), func(fault) bool { return c.rand.IntN(2) == 0 })
	mix = slices.Concat(mix, repairs, c.layout.repairs())
	pace := 15 + c.rand.IntN(60)
	end := time.Now().Add(turmoil)
	if c.layout.hasFlags() {
		end = time.Now().Add(flagsTurmoil)
	}
	for ; time.Now().Before(end); c.step() {
		if c.rand.IntN(pace) == 0 {
			pick(c.rand, mix)(c)
		}
		c.call()
	}
	c.serve(time.Until(periodEnd) + c.skew + time.Second)
	c.pauseEverywhere()
	c.heal()
	c.audit()
	c.auditEvictions()
}

func (c *cluster) close() {
	for _, p := range c.running() {
		c.end(p, false)
	}
	c.background.Wait()
	synctest.Wait() // for writes that were abandoned
	if c.t.Failed() {
		c.t.Log("\n" + strings.Join(c.trace, "\n"))
	}
}

// step advances the virtual clock, and does what is due.
func (c *cluster) step() {
	c.advance(min(c.upTo(2*stepEvery), c.untilRhythm()))
	for _, p := range c.running() {
		if time.Now().Before(p.resumes) {
			continue
		}
		p.resume()
		switch {
		case p.left.Load():
			c.logf("%s has stopped", p.id)
			p.graceful = true
			c.auditStop(p, c.destroy(func() { c.saveLast(p); c.end(p, false) }))
		default:
			c.keepWriting(p)
			c.gossip(p)
		}
	}
	c.keepRhythms()
	c.noteAcquaintances()
}

// advance moves the virtual clock, and returns when all other goroutines are blocked.
func (c *cluster) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	c.collectGarbage()
	c.watchLinks()
	for len(c.ledger.responses) > 0 {
		(<-c.ledger.responses)()
	}
	c.enterTimed()
	c.watchDebts()
	c.watchOwners()
	c.endPeriod()
}

func (c *cluster) play(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		c.step()
	}
}

// serveUntil plays with clients until done or a timeout, and reports whether it was done.
func (c *cluster) serveUntil(timeout time.Duration, done func() bool) bool {
	for end := time.Now().Add(timeout); !done(); c.step() {
		if time.Now().After(end) {
			return false
		}
		c.call()
	}
	return true
}

func (c *cluster) serve(d time.Duration) { c.serveUntil(d, func() bool { return false }) }

// heal lifts all faults, and waits until the cluster has been settled for two seconds.
func (c *cluster) heal() {
	c.reconnect()
	for begin, unsettled := time.Now(), time.Now(); time.Since(unsettled) < settling; c.step() {
		if !c.settled() {
			unsettled = time.Now()
			c.startOne()
		}
		if time.Since(begin) > time.Minute {
			for _, p := range c.running() {
				c.logf("%s: %q %+v", p.id, p.keeper.NotReady(), p.keeper.Counts())
			}
			c.t.Fatal("the cluster does not settle")
		}
	}
	c.logf("settled")
	c.timed.state = calm
	c.auditSpread()
}

func (c *cluster) settled() bool { return len(c.running()) == len(c.machines) && c.replicated() }

// replicated reports whether the running nodes are ready, and each partition has one owner and its replica.
func (c *cluster) replicated() bool {
	held, copied := 0, 0
	for _, p := range c.running() {
		if p.stalled() || p.leaving() || p.keeper.NotReady() != "" {
			return false
		}
		counts := p.keeper.Counts()
		held, copied = held+counts.Roles[ownership.Holds], copied+counts.Copied
	}
	return held == partitions && copied == c.replicas*partitions
}

func (c *cluster) running() (all []*process) {
	for _, m := range c.machines {
		if m.process != nil {
			all = append(all, m.process)
		}
	}
	return all
}

func (c *cluster) upTo(d time.Duration) time.Duration {
	return 1 + time.Duration(c.rand.Int64N(int64(d)))
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func (c *cluster) logf(format string, args ...any) {
	c.trace = append(c.trace, fmt.Sprintf("%7.3fs ", time.Since(c.begin).Seconds())+fmt.Sprintf(format, args...))
}

// failf fails the test, and marks the moment in the trace.
func (c *cluster) failf(format string, args ...any) {
	c.logf("FAILED: "+format, args...)
	c.t.Fatalf(format, args...)
}

func (c *cluster) must(err error) {
	if err != nil {
		c.t.Error(err)
	}
}
