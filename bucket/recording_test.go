package bucket_test

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	_ "embed"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

var (
	record  = flag.Bool("record", false, "rewrite "+recordingFile)
	history = flag.Int("history", 0, "print this history of TestRecording")
)

const recordingFile = "testdata/recording.txt"

// Go caches a test result by the modification time of the files that the test opens, which differs in each clone.
//
//go:embed testdata/recording.txt
var recording string

// The outcomes and exported states of seeded histories stay as they were recorded, so a refactoring changes neither. The file
// has a digest of each history. To see a difference, compare the output of -history N at both commits. After an intended
// change, run the test with -record.
func TestRecording(t *testing.T) {
	alloc.SkipUnderRace(t)
	var digests []string
	for seed := 1; seed <= 240; seed++ {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorder(t, seed)
			for range 200 {
				r.step()
			}
			if seed == *history {
				fmt.Print(&r.log)
			}
			digests = append(digests, fmt.Sprintf("%d %.8x", seed, sha256.Sum256(r.log.Bytes())))
		})
	}
	if *record {
		if err := os.WriteFile(recordingFile, []byte(strings.Join(digests, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	recorded := strings.Split(recording, "\n")
	for i, digest := range digests {
		if !slices.Contains(recorded, digest) {
			t.Errorf("history %d differs from the recording", i+1)
		}
	}
}

// A recorder plays one history on an owner, its two replicas, and a second owner behind a network partition.
type recorder struct {
	*rand.Rand
	t   *testing.T
	log bytes.Buffer

	owner, byPosition, byName, other *bucket.Store
	journal                          *bucket.Journal
	base                             *bucket.Base
	writers                          bucket.Writer // issued so far; 0 in a history without ledgers

	kinds        []string
	pace         time.Duration // longest usual pause
	rule, former bucket.Take   // the limit, and the one before the last edit
	period       bucket.PeriodID
}

func newRecorder(t *testing.T, seed int) *recorder {
	families := []struct {
		pace  time.Duration
		kinds []string
	}{
		{time.Second, []string{""}},
		{5 * time.Second, []string{"quota 20s", "quota 1m"}},
		{100 * time.Hour, []string{"quota month UTC", "quota month UTC", "quota month Asia/Tokyo", "quota week UTC"}},
		{2 * time.Second, []string{"hold 10s", "hold 30s"}},
		{2 * time.Second, []string{"window 10s", "window 30s"}},
		{3 * time.Second, []string{"", "quota 20s", "hold 10s", "window 10s"}},
	}
	family := families[seed%len(families)]
	r := &recorder{
		Rand: rand.New(rand.NewPCG(uint64(seed), 0)), t: t, kinds: family.kinds, pace: family.pace,
		owner: bucket.New(bucket.Config{MaxKeys: 1000}), other: bucket.New(bucket.Config{}),
		byPosition: bucket.New(bucket.Config{Passive: true}), byName: bucket.New(bucket.Config{Passive: true}),
	}
	if seed%5 != 0 {
		r.claim(r.owner)
		r.claim(r.other)
	}
	r.edit()
	r.edit()
	r.owner.FollowEdits(func(t *bucket.Take) { t.Limit, t.Version, t.Since = r.rule.Limit, r.rule.Version, r.rule.Since })
	r.owner.Track(0, 0, true)
	r.owner.Track(0, 1, true)
	r.journal, r.base = r.owner.NewJournal(), r.owner.Snapshot(0)
	r.byPosition.Arrange(0, 1, r.owner.Order(0, 0, r.journal, nil).States)
	return r
}

// claim is Store.Claim without its random tag.
func (r *recorder) claim(s *bucket.Store) {
	r.writers++
	s.Inherit(0, bucket.Writer(time.Now().UnixNano())>>24<<24|r.writers)
}

func (r *recorder) oneIn(n int) bool { return r.IntN(n) == 0 }

func (r *recorder) limit(kind string) bucket.Limit {
	l, err := bucket.LimitOf(kind, r.Int64N(4), 2*time.Second, 1+r.Int64N(14))
	if err == nil && r.oneIn(2) {
		l, err = l.WithOptions(bucket.Options{MaxWait: time.Duration(r.IntN(3)) * 4 * r.pace, Lockout: time.Duration(r.IntN(3)) * r.pace}.For(l))
	}
	if err == nil && l.IsQuota() && !r.oneIn(4) {
		b := bucket.Billing{Keep: time.Duration(r.IntN(4)) * 4 * r.pace}
		if l.Monthly() {
			b.AnchorDay = r.IntN(4) * 10
		}
		l, err = l.WithBilling(b)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return l
}

func (r *recorder) edit() {
	r.former, r.rule = r.rule, bucket.Take{Name: "api", Limit: r.limit(r.kinds[r.IntN(len(r.kinds))]), Version: r.rule.Version + 1}
	if !r.oneIn(3) {
		r.rule.Since = time.Now().Truncate(time.Second).UnixNano()
	}
}

func (r *recorder) step() {
	switch n := r.IntN(100); {
	case n < 55:
		r.take(r.owner)
	case n < 65:
		r.take(r.other)
	case n < 82:
		time.Sleep(time.Duration(r.Int64N(int64(r.pace))))
	case n < 83:
		time.Sleep(20 * r.pace)
	case n < 86:
		r.edit()
	case n < 89:
		fmt.Fprintln(&r.log, "sweep", r.owner.InUse(), r.owner.Sweep(1), r.owner.Stats().Lossy, r.owner.Stats().Tombstones)
	case n < 94:
		r.replicate()
	case r.writers == 0:
		r.mergeFork()
	case n < 96:
		r.claim(r.owner)
	case n < 98:
		fmt.Fprintln(&r.log, "join", r.other.JoinInto(0, r.owner))
	default:
		fmt.Fprintln(&r.log, "join back", r.byPosition.JoinInto(0, r.other))
	}
}

func (r *recorder) take(s *bucket.Store) {
	t := r.rule
	switch r.IntN(16) {
	case 0:
		t = r.former
	case 1, 2:
		t.Limit, t.Planned = r.limit(t.Limit.Kind()), true
	case 3:
		t.Limit, t.Replace = r.limit(t.Limit.Kind()), true
	}
	t.Key, t.Own, t.Cost = []string{"a", strings.Repeat("b", 30)}[r.IntN(2)], r.oneIn(2), 1+r.Int64N(1+r.Int64N(12))
	switch n := r.IntN(30); {
	case n < 2:
		t.Cost = 0
	case n < 5:
		t.Cost, t.DryCost = 0, t.Cost
	case n < 6:
		t.Cost = bucket.Reset
	case t.Limit.Concurrent():
		t.Cost, t.Lease[0] = min(r.Int64N(5)-1, 1), byte(1+r.IntN(16))
	case n < 10:
		t.Cost, t.Charge, t.Period = -t.Cost, r.oneIn(2), r.period*bucket.PeriodID(r.IntN(2))
	case n < 14:
		t.Charge = true
	case n < 15:
		t.Cost, t.Applied, t.Charge = 0, t.Cost, r.oneIn(2)
	}
	if t.Charge {
		t.Age = time.Duration(r.IntN(4)) * r.pace
	} else {
		t.MaxWait = time.Duration(r.IntN(3)) * 4 * r.pace
	}
	o := s.Take(&t)
	if r.oneIn(4) {
		r.period = o.Period
	}
	fmt.Fprintln(&r.log, t.Op(), t.Key[:1], t.Wanted(), describeLimit(t.Limit), describeDecision(o.Decision), o.Usage, o.Err)
}

func (r *recorder) replicate() {
	var steps bucket.Steps
	r.journal.Read(&steps)
	_, lost := r.byPosition.Follow(1, &steps)
	changes := r.owner.Changes(0, 1, math.MaxInt, nil).States
	r.byName.Install(0, changes)
	fmt.Fprintln(&r.log, "replicate", lost, len(steps.Put) > 0, len(steps.Leased), len(changes))
	for i, s := range []*bucket.Store{r.owner, r.byPosition, r.byName, r.other} {
		states, _ := s.Export(0, -1, math.MaxInt, nil)
		r.print(fmt.Sprint("store ", i), states)
	}
	for _, previous := range []bool{false, true} {
		rows, _ := r.owner.Usage(0, bucket.UsageQuery{Name: "api", Previous: previous, Keep: 8 * r.pace}, nil)
		for _, row := range rows {
			fmt.Fprintln(&r.log, "usage", previous, row.Key[:1], row.Used, row.Begin, row.End)
		}
	}
}

// mergeFork uses the three-way merge of the released API.
func (r *recorder) mergeFork() {
	states, _ := r.other.Export(0, -1, math.MaxInt, nil)
	r.other.Shared(states, r.base)
	states = r.other.Returned(0, r.base, states)
	r.print("fork", states)
	r.owner.Merge(0, states, r.base, r.IntN(3)-1)
	fmt.Fprintln(&r.log, "fade", r.owner.Fade(0, r.base))
	based := r.owner.Based(r.base)
	r.print("base", based)
	if r.base = r.owner.Rebase(nil, based); r.oneIn(2) {
		r.base = r.owner.Snapshot(0)
	}
}

// print sorts states by key, and logs them.
func (r *recorder) print(label string, states []bucket.State) {
	slices.SortFunc(states, func(a, b bucket.State) int { return cmp.Compare(a.Key, b.Key) })
	for _, st := range states {
		fmt.Fprintln(&r.log, label, st.Key[:1], describeLimit(st.Limit), st.Version, st.Deficit, st.After(r.pace).Deficit, st.Common,
			st.End, st.Writer, st.Written, describeLock(st.Lock), fmt.Sprintf("%x,%x,%x,%x", st.Leases, st.Forked, st.Ledger, st.History))
	}
}

func describeLimit(l bucket.Limit) string {
	tokens, per := l.Rate()
	return fmt.Sprintf("[%s %d/%v %d %v %v]", l.Kind(), tokens, per, l.Burst(), l.Options(), l.Billing())
}

// describeDecision and describeLock leave out the field Paused. The recording has no pauses, and is older than that field.
func describeDecision(d bucket.Decision) string {
	return fmt.Sprintf("{%v %d %d %v %v %v %v}", d.Allowed, d.Burst, d.Remaining, d.RetryAfter, d.ResetAfter, d.Wait, d.LockedFor)
}

func describeLock(k bucket.Lock) string { return fmt.Sprintf("{%d %d %v}", k.At, k.Until, k.Lifted) }
