package simulation

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// A ledger records what clients were told.
type ledger struct {
	responses chan func() // each enters one response; only the goroutine of the test touches the accounts
	accounts  []*account
	owed      []*entry                  // billed ones that their origin may still send
	prepaid   map[string][]bucket.State // by key, before any refund
	ended     bool                      // periodEnd has passed
}

// An account has the operations on one key. They do not overlap.
type account struct {
	limit, key string
	entries    []*entry
	reset      *entry
	emptied    bool // a fault has destroyed every copy of the prepaid tokens
	busy       bool // the last entry has no response yet
	joint      bool // its checks may have other limits too
	movesDay   bool // its checks and overrides name any billing day
}

// knowledge is what a response says about the effect of an operation.
type knowledge string

const (
	confirmed knowledge = "confirmed"
	refused   knowledge = "refused"
	owed      knowledge = "owed"
	unknown   knowledge = "unknown"
	withdrawn knowledge = "withdrawn" // its limit has allowed it, and another limit of the check has not
)

// An entry is one operation.
type entry struct {
	*account
	position int
	op       bucket.Op
	origin   *process // the node that was called
	at       time.Time
	known    knowledge
	decision
	bill
	cleared   int64 // the usage that a reset saw
	lease     *lease
	excused   bool       // a fault has destroyed every copy
	lostWith  []*process // that had a copy when they ended
	unsettled bool       // a fault or the end of the period may have come between the take and the refund of a withdrawal
}

// A decision says how a take, a charge or a refund was answered.
type decision struct {
	owner    string   // id of the node that confirmed it
	decider  *process // that node, if it still ran when the response was entered
	answered time.Time
	ownShare bool // the policy allow has let it pass below the minimum
}

type lease struct {
	text, id string
	released bool
}

type totals struct {
	required, excused, dropped                            atomic.Int64 // operations
	minorities, resumed, ownShare, retreats, zones        atomic.Int64 // occasions for the audits of zones and the minimum
	previous, withdrawn, blurred, exports                 atomic.Int64 // see auditExport
	listed, traceless, bounded, accepted                  atomic.Int64 // see gaps_test.go
	complete, allowed, excusable                          atomic.Int64 // see export_test.go
	rulings, exact, waits, locked, copied, paced, refunds atomic.Int64 // occasions for the audits of timed limits
	steps, jointWaits, withheld, deniedSteps, resent      atomic.Int64 // see steps_test.go
	pauses, owedPauses, resumes                           atomic.Int64 // see pauses_test.go
}

// newLedger returns accounts for each limit in each partition.
func newLedger() *ledger {
	l := &ledger{responses: make(chan func(), 2*len(keys()))}
	for i, id := range keys() {
		a := &account{limit: id.Limit, key: id.Key}
		a.joint, a.movesDay = a.billed() && i%2 == 0, a.limit == "tiers" && i%4 < 2
		l.accounts = append(l.accounts, a)
	}
	return l
}

// of returns the accounts of a limit.
func (l *ledger) of(limit string) []*account {
	return l.accounts[slices.Index(limitNames, limit)*partitions:][:partitions]
}

var limitNames = slices.Concat(plain, billed)

var keys = sync.OnceValue(func() (all []limits.ID) {
	for _, limit := range limitNames {
		for i, partition := 0, 0; partition < partitions; i++ {
			if key := fmt.Sprintf("%s-%d-%d", limit, partition, i); ring.Partition(limit, key) == partition {
				all, partition = append(all, limits.ID{Limit: limit, Key: key}), partition+1
			}
		}
	}
	return all
})

func (e *entry) String() string { return fmt.Sprintf("%s #%d", e.key, e.position) }

// lasting reports whether the operation stays visible in its bucket after any later operation.
func (e *entry) lasting() bool { return slices.Contains(policies, e.limit) || e.billed() && !e.joint }

func (e *entry) cost() int64 { return 1 << (2 * e.position) }

// times returns how often the operation counts in the usage of its key.
func (e *entry) times(used int64) int64 {
	if e.op == bucket.OpRefund && used > 0 {
		used = prepaid - used
	}
	return used / e.cost() & 3
}

// in reports whether a copy of the bucket has the effect of the operation.
func (e *entry) in(st bucket.State) bool {
	if e.limit != "jobs" {
		return e.times(e.withoutStrayRefunds(st.Deficit)) > 0
	}
	if e.lease == nil { // the response is still on its way, so the newest lease stands in
		newest := string(st.Leases[max(len(st.Leases)-len(bucket.LeaseID{})-8, 0):])
		isAnothers := slices.ContainsFunc(e.entries, func(o *entry) bool { return o.lease != nil && strings.HasPrefix(newest, o.lease.id) })
		return newest != "" && !isAnothers && e.lasts(newest[len(bucket.LeaseID{}):])
	}
	_, left, held := strings.Cut(string(st.Leases), e.lease.id)
	if e.op == bucket.OpRelease {
		return !held && strings.Contains(fmt.Sprint(st), e.lease.id)
	}
	return held && e.lasts(left)
}

// withoutStrayRefunds adds back the refunds of earlier withdrawals and cancellations whose take a copy lacks. Such a refund has
// the digit -1, which shows as 3 and borrows from the digits of later operations.
func (e *entry) withoutStrayRefunds(used int64) int64 {
	for _, earlier := range e.entries[:e.position] {
		mayBeCancelled := earlier.known == unknown && earlier.op == bucket.OpTake
		if (mayBeCancelled || earlier.known == withdrawn && earlier.unsettled) && earlier.times(used) == 3 {
			used += earlier.cost()
		}
	}
	return used
}

// lasts reports whether a lease with this encoded remaining time was acquired or renewed no earlier than e.
func (e *entry) lasts(left string) bool {
	return time.Duration(binary.BigEndian.Uint64([]byte(left))) >= hold-time.Since(e.at)
}

// withPrepaid makes the refunds in a copy visible, even if it lacks the usage that they refund.
func (l *ledger) withPrepaid(st bucket.State) bucket.State {
	if l.prepaid[st.Key] == nil || st.Deficit > 0 {
		return st
	}
	s := bucket.New(bucket.Config{})
	s.Join(0, append([]bucket.State{st}, l.prepaid[st.Key]...))
	joined, _ := s.Export(0, -1, 1, nil)
	joined[0].Gone = true // see destroy
	return joined[0]
}

// copies returns by label what the memories of running nodes and the disks of stopped ones hold. A running node does not
// read its disk again: its next snapshot replaces what it has dropped from memory.
func (c *cluster) copies() map[string][]bucket.State { return c.copiesAt(c.machines...) }

// inMemory leaves the disks out.
func (c *cluster) inMemory() map[string][]bucket.State {
	return c.copiesAt(slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m.process == nil })...)
}

func (c *cluster) copiesAt(machines ...*machine) map[string][]bucket.State {
	synctest.Wait()
	all := map[string][]bucket.State{}
	add := func(p *datadir.Partition) {
		for _, st := range p.Buckets {
			id := label(st.Name, st.Key)
			all[id] = append(all[id], withPrevious(c.ledger.withPrepaid(st)))
		}
	}
	for _, m := range machines {
		if m.process != nil {
			_, kept := m.process.keeper.Kept()
			for p := range kept {
				add(p)
			}
		} else if m.disk != nil {
			saved := bucket.New(bucket.Config{Passive: true}) // the log has earlier states of a bucket too
			_, err := m.disk.ReadBuckets(func(p *datadir.Partition) { saved.Join(0, p.Buckets) })
			c.must(err)
			states, _ := saved.Export(0, -1, math.MaxInt, nil)
			add(&datadir.Partition{Buckets: states})
		}
	}
	return all
}

// withStashes adds the stashes of running nodes to copies, which lack the stash of an owner. That can have
// the last copy of an operation, until the owner notices that its predecessor has failed.
func (c *cluster) withStashes(copies map[string][]bucket.State, machines ...*machine) map[string][]bucket.State {
	for _, m := range machines {
		for i := 0; m.process != nil && i < partitions; i++ {
			for _, st := range m.process.keeper.Stashed(i) {
				id := label(st.Name, st.Key)
				copies[id] = append(copies[id], withPrevious(c.ledger.withPrepaid(st)))
			}
		}
	}
	return copies
}

// destroy runs a fault that destroys state, and excuses the operations of which it took the last copy. It returns those
// of them that a node had confirmed.
func (c *cluster) destroy(fault func()) (lost []*entry) {
	before, running := map[string][]bucket.State{}, c.running()
	held := map[*machine]map[string][]bucket.State{}
	for _, m := range c.machines {
		held[m] = c.withStashes(c.copiesAt(m), m)
		for key, states := range held[m] {
			before[key] = append(before[key], states...)
		}
	}
	c.enterTimed()
	fault()
	after := c.withStashes(c.copies(), c.machines...)
	ended := slices.DeleteFunc(slices.Clone(running), func(p *process) bool { return p.machine.process == p })
	c.excuseFacts(before, after, ended)
	c.noteEnds(ended)
	for _, a := range c.ledger.accounts {
		a.unsettle(slices.Concat(before[a.key], after[a.key]))
		a.emptied = a.emptied || a.limit == "refunds" && !slices.ContainsFunc(after[a.key], func(st bucket.State) bool { return !st.Gone })
		for _, e := range a.entries {
			for _, p := range ended {
				if a.billed() && slices.ContainsFunc(held[p.machine][a.key], e.in) {
					e.lostWith = append(e.lostWith, p)
				}
			}
			pending := e.known != confirmed || e.op == bucket.OpRelease
			orphaned := pending && slices.Contains(running, e.origin) && e.origin.machine.process == nil
			if (orphaned || slices.ContainsFunc(before[a.key], e.in)) && !slices.ContainsFunc(after[a.key], e.in) {
				c.noteLoss(e, ended)
				if e.excused = true; e.owner != "" {
					lost = append(lost, e)
				}
			}
		}
	}
	return lost
}
