package gaps

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/billing"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// Shared is the register of Redis mode. Buckets outlive the nodes there, so a failed node loses only the usage that it
// had yet to write. It is a state-based CRDT too: Redis stores it, and nodes send it to each other while Redis is
// unavailable. Its times are by the clock of Redis.
type Shared struct {
	register    *Register // holds the recorded losses and the accepted gaps
	runs        map[uint64]debtor
	self        debtor
	clockOffset int64                    // how far the clock of Redis is ahead of the machine's, in nanoseconds
	began       time.Time                // by the machine's clock
	recorded    map[bucket.Omission]bool // losses that Update has recorded, and must not record again with a new clock offset
}

// A debtor is the status of one node process in Redis mode. It says which billed usage the process has yet to write to Redis.
type debtor struct {
	Boot          uint64           `json:"b"`
	ID            string           `json:"i"`
	Serial        uint64           `json:"n"` // increases with each status of the process
	Began         int64            `json:"a"`
	Seen          int64            `json:"t"`
	Owed          map[string]int64 `json:"o,omitempty"` // by limit, the time of the oldest unwritten billed operation
	BeganInOutage bool             `json:"u,omitempty"` // Redis failed before the process had first written to it
	Stopped       bool             `json:"s,omitempty"`
}

// A sharedMessage is stored in Redis, so a later release may only add fields.
type sharedMessage struct {
	Runs    []debtor          `json:"runs"`
	Facts   facts             `json:"facts"`
	Billing billing.Histories `json:"billing,omitempty"`
}

const (
	// maxDebtors is the most processes on record. Ended ones stay until it is reached, or a merge could revive their old statuses.
	maxDebtors = 256
	// refreshAfter is how often a node without unwritten usage renews its status. That keeps the gap short which Succeed
	// may record after a crash, since it starts at the last status.
	refreshAfter = int64(time.Minute)
	// clockSlack is how far the estimate of Redis's clock may be off before it is corrected. Without it, timestamps
	// would shift with each round trip.
	clockSlack = int64(250 * time.Millisecond)
)

// NewShared returns the register of a process that begins now. The process is on record from its first Update.
func NewShared(id string, boot uint64, now func() time.Time) *Shared {
	s := &Shared{runs: map[uint64]debtor{}, self: debtor{Boot: boot, ID: id}, began: now()}
	s.register = New(id, boot, func() int64 { return now().UnixNano() + s.clockOffset }, func() time.Duration { return 0 })
	return s
}

// SetClock updates the estimate of Redis's clock. remote is the time in a reply; sent and received are local times.
func (s *Shared) SetClock(remote, sent, received time.Time) {
	least, most := int64(remote.Sub(received)), int64(remote.Sub(sent))
	if s.clockOffset < least-clockSlack || s.clockOffset > most+clockSlack {
		s.clockOffset = (least + most) / 2
	}
}

// Update records the dropped and unwritten usage that Node.Unbilled has returned. It renews this process's status if
// urgent is set or a renewal is due. It reports whether the process has unwritten usage, or had some in its last status.
func (s *Shared) Update(unbilled []bucket.Omission, urgent bool) (owing bool) {
	owed, recorded := map[string]int64{}, map[bucket.Omission]bool{}
	for _, o := range unbilled {
		if o.To == 0 {
			owed[o.Name] = earliest(owed[o.Name], o.From+s.clockOffset)
			continue
		}
		if !s.recorded[o] {
			s.register.omit(omission{Name: o.Name, Reason: o.Reason, From: o.From + s.clockOffset, To: o.To + s.clockOffset})
		}
		recorded[o] = true
	}
	s.recorded = recorded
	now := s.register.date()
	owing = len(owed) > 0 || len(s.self.Owed) > 0
	if urgent || owing || now-s.self.Seen > refreshAfter {
		s.self.Serial++
		s.self.Began = s.began.UnixNano() + s.clockOffset
		s.self.Seen = now
		s.self.Owed = owed
		s.add(s.self)
	}
	return owing
}

// Stop marks this process as exiting. Usage that is still unwritten at the next Update with urgent set counts as lost.
func (s *Shared) Stop() { s.self.Stopped = true }

// BeginBlind records that Redis has failed before this process has first written to it.
func (s *Shared) BeginBlind() { s.self.BeganInOutage = true }

// Succeed records a gap in all billed limits if this node's previous process may have died with unwritten usage: it left no final
// status, Redis was down at the restart, and no other node ran throughout. Call it once, after the first write to Redis.
func (s *Shared) Succeed(billed []string) {
	if !s.self.BeganInOutage {
		return
	}
	for _, z := range s.runs {
		isWitness := z.ID != s.self.ID && !z.BeganInOutage && z.Began < s.self.Began && z.Seen >= s.self.Began
		if isWitness {
			return
		}
	}
	for _, x := range s.runs {
		if x.Stopped || s.successor(x).Boot != s.self.Boot {
			continue
		}
		for _, name := range billed {
			s.register.omit(omission{Name: name, Reason: string(usage.Silent), From: x.Seen, To: s.self.Began})
		}
	}
}

// successor returns the process that replaced x when its node restarted, or the zero debtor.
func (s *Shared) successor(x debtor) (next debtor) {
	for _, y := range s.runs {
		follows := y.ID == x.ID && y.Boot != x.Boot && y.Began > x.Seen
		if follows && (next.Boot == 0 || y.Began < next.Began) {
			next = y
		}
	}
	return next
}

func (s *Shared) add(x debtor) {
	if x.Serial <= s.runs[x.Boot].Serial {
		return
	}
	s.runs[x.Boot] = x
	s.register.version++
	if len(s.runs) <= maxDebtors {
		return
	}
	oldest := s.byAge()[0]
	for name := range oldest.Owed {
		if g := s.debtOf(oldest, name); s.register.acceptanceOf(g) == nil {
			s.register.omit(omission{Name: name, Reason: string(usage.Lost), From: g.From, To: cmp.Or(g.To, oldest.Seen+crashWindow)})
		}
	}
	delete(s.runs, oldest.Boot)
}

func (s *Shared) byAge() []debtor {
	all := slices.Collect(maps.Values(s.runs))
	slices.SortFunc(all, func(a, b debtor) int {
		return cmp.Or(cmp.Compare(a.Seen, b.Seen), cmp.Compare(a.Boot, b.Boot))
	})
	return all
}

// Encode returns the register for other nodes. It leaves out processes that were last seen long ago and had written all usage.
func (s *Shared) Encode() []byte {
	horizon := s.register.date() - returnTimeout
	return s.encode(slices.DeleteFunc(s.byAge(), func(x debtor) bool { return len(x.Owed) == 0 && x.Seen < horizon }))
}

func (s *Shared) encode(runs []debtor) []byte {
	data, _ := json.Marshal(sharedMessage{runs, s.register.facts, s.register.book.Export(nil)}) // cannot fail for this type
	return data
}

// Merge adds what another node has encoded, or Redis has stored. Empty data adds nothing.
func (s *Shared) Merge(data []byte) error {
	var m sharedMessage
	if err := json.Unmarshal(data, &m); err != nil && len(data) > 0 {
		return fmt.Errorf("read the record of gaps: %w", err)
	}
	s.register.mergeFacts(&m.Facts, maxDate)
	s.register.book.Merge(m.Billing)
	for _, x := range m.Runs {
		s.add(x)
	}
	return nil
}

// Version changes with the register.
func (s *Shared) Version() Version {
	s.register.collectBook()
	return s.register.version
}

// Amend returns what should replace the record stored in Redis, or nil if that is up to date. Call Merge with it first.
func (s *Shared) Amend(stored []byte) []byte {
	all := s.encode(s.byAge())
	other := NewShared("", 0, time.Now)
	_ = other.Merge(stored) // cannot fail: the caller has merged it before
	before := other.Version()
	_ = other.Merge(all) // cannot fail: it was just encoded
	if other.Version() == before {
		return nil
	}
	return all
}

// debtOf returns the gap for the usage of a limit that the process x has not written to Redis.
func (s *Shared) debtOf(x debtor, limit string) gap {
	g := gap{Interval: usage.Interval{Reason: usage.Lost, From: x.Owed[limit], Node: x.ID}, subject: fmt.Sprint("owed ", x.Boot, " ", x.Serial, " ", limit)}
	g.ofRun = true
	switch next := s.successor(x); {
	case x.Stopped:
		g.To = x.Seen
	case next.Boot != 0:
		g.To = next.Began
	case x.Boot != s.self.Boot && s.register.date()-x.Seen > maxStall:
		g.Reason = usage.Silent
	default:
		g.Reason, g.subject = usage.Pending, fmt.Sprint("pending ", x.Boot, " ", limit)
	}
	return g
}

// debts returns the gaps for a limit's usage that nodes have not written to Redis. The limit "" selects all limits.
func (s *Shared) debts(limit string) (all []gap) {
	for _, x := range s.runs {
		for name := range x.Owed {
			if limit == "" || name == limit {
				all = append(all, s.debtOf(x, name))
			}
		}
	}
	return all
}

// Gaps returns what the reports of a limit may lack. For the limit "", it returns only the unwritten usage of all limits. It leaves
// out usage that is still on its way to Redis and is newer than owedBy, a time by this machine's clock.
func (s *Shared) Gaps(limit string, owedBy time.Time) []usage.Interval {
	all := slices.DeleteFunc(s.debts(limit), func(g gap) bool {
		return g.Reason == usage.Pending && g.From > owedBy.UnixNano()+s.clockOffset+clockSlack
	})
	return s.register.show(append(all, s.register.omissionsOf(limit, nil)...))
}

// Runs reports whether the process with this boot ID is on record and has not stopped. Older releases are never on record.
func (s *Shared) Runs(boot uint64) bool {
	x, known := s.runs[boot]
	return known && !x.Stopped
}

// Accept is [Register.Accept].
func (s *Shared) Accept(id, by, reason string) (usage.Interval, error) {
	return s.register.acceptAmong(append(s.debts(""), s.register.everyGap()...), id, by, reason)
}

// Follow creates the billing history for the limits that current returns. It is stored with the register. Call Follow first.
func (s *Shared) Follow(current func() *limits.Set) *billing.Book {
	s.register.Carry(billing.New(current, time.Now))
	return s.register.book
}

// Poll updates the billing history, and records when quotas began and which periods they have deleted: see [billing.Book.Poll].
func (s *Shared) Poll(joined bool) {
	s.register.book.Poll(joined, func(name string, first, discarded int64) {
		if !s.register.WasQuota(name) {
			s.register.create(name, min(first, s.CountedSince()))
		}
		s.register.Discard(name, discarded)
	})
}

// EditGaps returns what a report may lack because of earlier definitions of its limit.
func (s *Shared) EditGaps(scope usage.Scope) []usage.Interval { return s.register.editGaps(scope) }

// CountedSince returns the time at which the records in Redis begin.
func (s *Shared) CountedSince() int64 {
	if s.register.facts.Began == 0 {
		return s.began.UnixNano() + s.clockOffset
	}
	return s.register.CountedSince()
}

// WasRead says that the record in Redis has just been merged, and its clock read. wasLost says that Redis no longer has the
// record, so it has lost the buckets too.
func (s *Shared) WasRead(wasLost bool) {
	if wasLost {
		s.register.wipe(s.register.date())
	}
	if s.register.facts.Began != 0 {
		return
	}
	s.register.book.AssumeUsage() // the record is missing or from an older release, so it has no billing history
	s.register.begin(s.CountedSince())
	for _, x := range s.runs {
		if x.Boot != s.self.Boot {
			s.register.begin(x.Began)
		}
	}
}
