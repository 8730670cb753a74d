// These floods run in one goroutine, so the race detector would only make them take minutes.

package bucket

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/long"
)

// I11, for each kind against each kind. The keys of the flood take one token, or all.
func TestFloodResetsNoOtherLimit(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, victims = 2000, 1600
	floods := crowds(t, "free", 1000)
	floodKinds := long.Form([]string{"rate"}, slices.Sorted(maps.Keys(floods)))
	for kind, victim := range crowds(t, "login", 5) {
		for _, floodKind := range floodKinds {
			flood := floods[floodKind]
			for _, cost := range []int64{1, 1000} {
				s := elastic(most, 0)
				victim.use(s, victims, 5)
				flood.of("f").use(s, 10*most, cost)
				if lost, keys := victim.reset(s, victims), s.Stats().Keys; lost > 0 || keys != most {
					t.Errorf("%s against a flood of %s with cost %d: %d reset, %d keys", kind, floodKind, cost, lost, keys)
				}
				s.check(t)
			}
		}
	}
}

// The store is large enough to be sampled. The flood is of another limit that is used more than its victims, lies in
// three partitions, or is of the victims' own limit.
func TestFloodOfASampledStore(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	const most, victims = 20_000, 16_000
	all, others := crowds(t, "plan", 1000), crowds(t, "login", 2)
	narrow := others["rate"]
	narrow.within = 3
	for name, c := range map[string]struct {
		victim, flood crowd
		used, cost    int64
	}{
		"barely used quotas":      {all["quota"], others["rate"], 1, 2},
		"three partitions":        {all["quota"], narrow, 1000, 1},
		"own rate":                {all["rate"], all["rate"], 1000, 1},
		"own quota, partly used":  {all["quota"], all["quota"], 400, 1},
		"own quota, both used up": {all["quota"], all["quota"], 1000, 1000},
		"own leases":              {all["leases"], all["leases"], 1, 1},
	} {
		s := elastic(most, 0)
		c.victim.use(s, victims, c.used)
		c.flood.of("f").use(s, 10*most, c.cost)
		if lost, keys := c.victim.reset(s, victims), s.Stats().Keys; lost > 0 || keys != most {
			t.Errorf("%s: %d of %d reset, %d keys", name, lost, victims, keys)
		}
	}
}

// New customers of a quota are no reason to evict its buckets while another limit floods the store.
func TestTheFloodPaysForOtherNewKeys(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most = 10_000
	plan, flood := crowds(t, "plan", 1000)["quota"], crowds(t, "login", 5)["rate"]
	for _, cost := range []int64{1, 5} {
		s := elastic(most, 0)
		for i := range 10 * most {
			if flood.check(s, i, cost); i%20 == 0 {
				plan.check(s, i/20, 1)
			}
		}
		if lost, keys := plan.reset(s, most/2), s.Stats().Keys; lost > 0 || keys > most+most/5 {
			t.Errorf("cost %d: %d of %d reset, %d keys", cost, lost, most/2, keys)
		}
	}
}

// A limit whose buckets are full at once gets most of the new keys, and has nothing to give. The flood beside it pays.
func TestAFloodBesideShortLivedKeys(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, victims = 5000, 4000
	plan, flood := crowds(t, "plan", 1000)["quota"], crowds(t, "login", 5)["rate"]
	page := crowd{name: "page", limit: mustLimit(t, 1, time.Microsecond, 1)}
	s := elastic(most, 0)
	plan.use(s, victims, 1)
	for i := range 20 * most {
		if page.check(s, i, 1); i%10 == 0 {
			flood.check(s, i, 1)
		}
	}
	if lost := plan.reset(s, victims); lost > 0 {
		t.Errorf("%d of %d reset; %+v", lost, victims, s.Stats())
	}
}

// A limit still limits its new keys when another one has filled the store, and evicts no exhausted bucket for it.
func TestALimitGetsRoomInAFullStore(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, clients = 10_000, 400
	plan, login := crowds(t, "plan", 1000)["quota"], crowds(t, "login", 5)["rate"]
	for _, c := range []struct {
		keys, wantKeys int
		used           int64
	}{{3 * most, most, 1}, {most, most + clients, 400}, {most, most + clients, 1000}} {
		s := elastic(most, 0)
		plan.use(s, c.keys, c.used)
		before, allowed := s.Stats().Lossy, 0
		for i := range 8 * clients {
			if login.check(s, i%clients, 1).Allowed {
				allowed++
			}
		}
		got := s.Stats()
		if allowed != 5*clients || got.Keys != c.wantKeys || c.keys == most && got.Lossy != before {
			t.Errorf("%+v: %d logins allowed, want %d; %+v", c, allowed, 5*clients, got)
		}
	}
}

// The flood comes first, and leaves barely used buckets for a month. Another limit gets up to 45 % of the store.
func TestALimitAfterAFlood(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most = 10_000
	free := crowds(t, "free", 100)["quota"]
	for _, c := range []struct {
		kind           string
		flood, clients int
		cost, used     int64
	}{
		{"rate", most, most * 2 / 5, 5, 1}, {"rate", 3 * most, most * 2 / 5, 1, 1}, {"leases", most, most / 5, 1, 1},
		{"rate", 3 * most, most / 8, 1, 100}, // exhausted buckets stay, so it has to borrow
	} {
		s, login, allowed := elastic(most, 0), crowds(t, "login", 5)[c.kind], int64(0)
		free.use(s, c.flood, c.used)
		for i := range 8 * c.clients {
			if login.check(s, i%c.clients, c.cost).Allowed {
				allowed += c.cost
			}
		}
		// The first new keys may evict each other, until the store knows which limit grows.
		if want := int64(5 * c.clients); allowed < want || allowed > want+want/1000 {
			t.Errorf("%+v: %d tokens allowed, want %d; %+v", c, allowed, want, s.Stats())
		}
	}
}

// Each key of the flood has other parameters, as CL.THROTTLE and inline limits allow.
func TestFloodWithVaryingParameters(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, victims = 5000, 2000
	for _, inline := range []bool{false, true} {
		s, all := elastic(most, 0), crowds(t, "plan", 1000)
		all["quota"].use(s, victims, 900)
		all["throttle"].use(s, victims, 900)
		for i := range 10 * most {
			flood := crowd{name: "redis db 0", limit: mustLimit(t, 1, time.Hour+time.Duration(i), 1), prefix: "f"}
			if inline {
				flood.name = fmt.Sprint("inline ", i)
			}
			flood.check(s, i, 1)
		}
		if lost := all["quota"].reset(s, victims) + all["throttle"].reset(s, victims); lost > 0 {
			t.Errorf("inline %v: %d reset; %+v", inline, lost, s.Stats())
		}
	}
}

func TestLimitsThatDifferOnlyInTheirKeys(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, victims = 5000, 4000
	s, rule := elastic(most, 0), crowds(t, "", 5)["envoy"]
	s.Divide(func(string, Limit) func(string) int { return func(key string) int { return int(key[0]) } })
	rule.of("a").use(s, victims, 1)
	rule.of("b").use(s, 10*most, 5)
	if lost, losses := rule.of("a").reset(s, victims), s.TakeLosses(); lost > 0 || len(losses) != 1 || losses[0].Key[0] != 'b' {
		t.Errorf("%d of %d reset; losses %+v", lost, victims, losses)
	}
}

// Any number of limits exceed MaxKeys by at most a fifth.
func TestManyLimitsStayBounded(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most = 5000
	s := elastic(most, 0)
	for n := range 300 {
		crowds(t, fmt.Sprint("limit", n), 1)["quota"].use(s, 100, 1)
	}
	if keys := s.Stats().Keys; keys > most+most/5 {
		t.Errorf("%d keys at MaxKeys %d", keys, most)
	}
	s.check(t)
}

func TestFullBucketsGoFirst(t *testing.T) {
	alloc.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		const most = 20_000
		s := elastic(most, 0)
		plan, page := crowds(t, "plan", 1000)["quota"], crowd{name: "page", limit: mustLimit(t, 100, time.Second, 100)}
		plan.use(s, most*9/10, 1)
		page.use(s, most/10, 1)
		time.Sleep(time.Second)
		plan.of("new").use(s, most/12, 1)
		if got := s.Stats(); got.Lossy != 0 || got.Keys != most || len(s.TakeLosses()) > 0 {
			t.Errorf("%+v, want no loss", got)
		}
	})
}

// After a failover the store is above MaxKeys. Neither that nor the new keys that follow evict what it has taken over.
func TestTransfersDoNotEvict(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, keys = 5000, 9000
	plan := crowds(t, "plan", 1000)["quota"]
	from, s := elastic(2*keys, 0), New(Config{Shards: 251, MaxKeys: most, Elastic: true, Passive: true})
	s.seed = from.seed
	plan.use(from, keys, 400)
	stash := s.NewStash()
	for p := range s.Shards() {
		states, _ := from.Export(p, -1, keys, nil)
		if s.Install(p, states[:len(states)/2]); p%2 == 0 {
			s.Arrange(p, 1, states)
		}
		s.JoinInto(p, stash)
		s.Hold(p)
		s.Join(p, states)
	}
	plan.of("new").use(s, most/25, 1)
	if got := s.Stats(); got.Lossy != 0 || got.Keys != keys+most/25 {
		t.Errorf("%+v, want %d keys and no loss", got, keys+most/25)
	}
	plan.of("f").use(s, 10*most, 1)
	if lost, got := plan.reset(s, keys), s.Stats(); lost > 0 || got.Keys > keys+most/5 {
		t.Errorf("after a flood %d are reset; %+v", lost, got)
	}
	s.check(t)
	stash.checkBytes(t)
}

// Each restart under a flood hands a node the flood's buckets of another one.
func TestAFloodDoesNotPileUpAcrossTransfers(t *testing.T) {
	alloc.SkipUnderRace(t)
	const most, victims = 2000, 1000
	login, flood := crowds(t, "login", 5)["fixed"], crowds(t, "free", 100)["quota"]
	for _, c := range []struct {
		maxKeys        int
		maxBytes, cost int64
		want           int
	}{{most, 0, 1, most * 21 / 20}, {1 << 30, (entryBytes*victims + (entryBytes+annexBytes)*victims) * 5 / 4, 1, most * 11 / 10}, {most, 0, 100, most * 23 / 10}} {
		s := elastic(c.maxKeys, c.maxBytes)
		login.use(s, victims, 5)
		for round := range 10 {
			other := elastic(most, 0)
			flood.of(fmt.Sprint("other", round, "-")).use(other, most/6, c.cost)
			for p := range s.Shards() {
				other.JoinInto(p, s)
			}
			flood.of(fmt.Sprint(round, "-")).use(s, most, c.cost)
		}
		if lost, keys := login.reset(s, victims), s.Stats().Keys; lost > 0 || keys > c.want {
			t.Errorf("%+v: %d keys, %d reset", c, keys, lost)
		}
	}
}

func TestLossesNameTheirLimit(t *testing.T) {
	alloc.SkipUnderRace(t)
	s := elastic(1000, 0)
	crowds(t, "plan", 1000)["quota"].use(s, 500, 1000)
	if load := s.Load(); load != (Load{Keys: 0.5}) || s.InUse() != 500 {
		t.Errorf("%+v with %d in use, want half", load, s.InUse())
	}
	crowds(t, "free", 1000)["quota"].of("visitor").use(s, 800, 1)
	got := s.TakeLosses()
	if len(got) != 1 || got[0].Name != "free" || got[0].Buckets != 300 || !strings.HasPrefix(got[0].Key, "visitor") || s.TakeLosses() != nil {
		t.Errorf("%+v, want 300 of free, once", got)
	}
}

// annexBytes is what the bucket of a quota takes beyond entryBytes.
const annexBytes = 48
