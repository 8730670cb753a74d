package limits

import (
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/long"
)

const customersFile = `limits: [{name: api, quota: 1000/month, anchor_day: 1, plans: {pro: {quota: 5000/month}, max: {quota: 9000/month}},
  overrides: [{key: filed, plan: pro}, {key: 10.1.2.3, plan: max}]}]`

func ban(t testing.TB, r *Registry, key string, d time.Duration) {
	t.Helper()
	var until time.Time
	if d > 0 {
		until = time.Now().Add(d)
	}
	_, err := r.PutLayer("", Ban, ID{"api", key}, 0, until)
	must(t, err)
}

func unban(t testing.TB, r *Registry, key string) {
	t.Helper()
	if found, err := r.DeleteLayer("", Ban, ID{"api", key}); !found || err != nil {
		t.Fatalf("unban %s: %t, %v", key, found, err)
	}
}

// gets returns the quota of a key in the limit api, or -1 if it is banned.
func gets(r *Registry, key string) int64 {
	rule := r.Set().Resolve("api", r.Set().Resolve("api", "").Key(key))
	if rule.Layer(Ban) != nil {
		return -1
	}
	chosen, _ := rule.Choose("", 0)
	return chosen.Limit.Burst()
}

func wantQuotas(t *testing.T, r *Registry, when string, want map[string]int64) {
	t.Helper()
	for key, quota := range want {
		if got := gets(r, key); got != quota {
			t.Errorf("%s: %s gets %d, expected %d", when, key, got, quota)
		}
	}
}

func boostBy(t *testing.T, r *Registry, key string, quota int, d time.Duration) {
	t.Helper()
	must(t, r.PatchOverride("", ID{"api", key}, fmt.Appendf(nil, `{"quota":"%d/month","expires":%q}`, quota, time.Now().Add(d).Format(time.RFC3339))))
}

func TestLayersOfNetworks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newNode(t, "a", customersFile).Registry
		boostBy(t, r, "10.0.0.0/8", 7, time.Hour)
		wantQuotas(t, r, "boost", map[string]int64{"10.9.9.9": 7, "10.1.2.3": 9000, "11.0.0.1": 1000})
		ban(t, r, "10.1.7.7/16", 0)
		ban(t, r, "2001:db8::1", 0)
		ban(t, r, "192.0.2.1/32", 0)
		wantQuotas(t, r, "ban", map[string]int64{
			"10.1.2.3": -1, "::ffff:10.1.0.1": -1, "10.2.0.1": 7, "2001:db8::/64": -1, "2001:db8::2": -1, "2001:db8:0:1::/64": 1000, "192.0.2.1": -1,
		})
		unban(t, r, "10.1.0.0/16")
		unban(t, r, "192.0.2.1")
		wantQuotas(t, r, "unban", map[string]int64{"10.1.2.3": 9000, "192.0.2.1": 1000})
	})
}

func TestLayersSurviveSecret(t *testing.T) {
	j := disk()
	r := start(t, "a", customersFile, j)
	ban(t, r, "hunter2", 0)
	boostBy(t, r, "swordfish", 7, time.Hour)
	for _, secret := range []string{"secret: true, quota: 1000", "quota: 1000"} {
		must(t, r.TryReload(parse(t, strings.Replace(customersFile, "quota: 1000", secret, 1))))
		wantQuotas(t, r, secret, map[string]int64{"hunter2": -1, "swordfish": 7})
		records, _ := j.Edits.Read()
		if text := string(slices.Concat(append(r.Messages(), records...)...)); strings.Contains(text, "hunter2") || strings.Contains(text, "swordfish") {
			t.Errorf("%s: a credential is readable in %s", secret, text)
		}
	}
	unban(t, r, "hunter2")
	must(t, r.Delete("", ID{"api", "swordfish"}))
	wantQuotas(t, r, "removed", map[string]int64{"hunter2": 1000, "swordfish": 1000})
}

func TestBanOfAToken(t *testing.T) {
	for _, secret := range []bool{false, true} {
		r := newNode(t, "a", fmt.Sprintf("limits: [{name: api, quota: 9/day, identify: header:Authorization, secret: %t}]", secret)).Registry
		long := strings.Repeat("x", bucket.MaxKeyBytes)
		for _, key := range []string{"leaked", "other", "Bearer 10.0.0.0/8", "Bearer " + bucket.Digest("victim"), long} {
			ban(t, r, key, 0)
		}
		wantQuotas(t, r, "banned", map[string]int64{
			"Bearer leaked": -1, "Basic leaked": 9, "10.0.0.1": 9, "victim": 9, bucket.KeyOf("Bearer " + long): -1,
		})
		unban(t, r, r.Set().Resolve("api", "").Key("leaked")) // as the ban was printed
		wantQuotas(t, r, "unbanned", map[string]int64{"leaked": 9, "Bearer leaked": 9, "other": -1, "Bearer other": -1})
	}
}

func TestShortLayersLeaveLongerOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newNode(t, "a", customersFile).Registry
		ban(t, r, "banned", 3*time.Hour)
		ban(t, r, "banned", time.Minute)
		boostBy(t, r, "filed", 30, 3*time.Hour)
		boostBy(t, r, "filed", 30, time.Minute)
		boostBy(t, r, "filed", 20, 2*time.Hour)
		must(t, r.PutOverride("", ID{"api", "filed"}, []byte(`{"quota":"10/month","expires":"2000-01-01T01:00:00Z"}`)))
		must(t, r.TryReload(parse(t, strings.Replace(customersFile, "filed, plan: pro", "filed, plan: max", 1))))
		for _, want := range [][2]int64{{10, -1}, {20, -1}, {30, -1}, {9000, 1000}} {
			wantQuotas(t, r, time.Now().String(), map[string]int64{"filed": want[0], "banned": want[1]})
			time.Sleep(time.Hour)
			r.Expire()
		}
		if e := r.Set().Find(ID{"api", "filed"}); e.Origin != FromFile || r.Set().limits["api"].layers != nil {
			t.Errorf("the override is %+v, beside %+v", e, r.Set().limits["api"].layers)
		}
	})
}

// A node that has missed an unban must not bring the ban back, for as long as that would have lasted.
func TestAnUnbanOutlastsItsBan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, stale := newNode(t, "a", customersFile), newNode(t, "b", customersFile)
		ban(t, a.Registry, "for a day", 24*time.Hour)
		ban(t, a.Registry, "for ever", 0)
		stale.hear(t, a)
		old := stale.Messages()[0]
		unban(t, a.Registry, "for a day")
		unban(t, a.Registry, "for ever")
		for _, remembered := range []int{2, 1} {
			time.Sleep(23 * time.Hour)
			a.Expire()
			if news, err := a.Merge(old); news || err != nil || len(slices.Collect(a.Set().edits())) != remembered {
				t.Errorf("at %v: news %t, %v, and the edits %s", time.Now(), news, err, a.Messages())
			}
		}
		stale.hear(t, a)
		if stale.Expire(); stale.Digest() != a.Digest() {
			t.Errorf("one node has %s, and the other %s", a.Messages(), stale.Messages())
		}
	})
}

func TestLayersBesideOlderNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		older, required := []string{"old"}, 0
		r := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile), Require: func(v int) { required = v }, Older: func(v int) []string {
			if v < protocol.Layers {
				return nil
			}
			return older
		}})
		_, err := r.PutLayer("", Ban, ID{"api", "k"}, 0, time.Time{})
		if refused, ok := errors.AsType[*OlderNodesError](err); !ok || refused.Nodes[0] != "old" {
			t.Errorf("a ban: %v", err)
		}
		boostBy(t, r, "filed", 7, time.Hour)
		boostBy(t, r, "new", 7, time.Hour)
		var released struct{ Edits []Entry }
		if must(t, json.Unmarshal(r.Messages()[0], &released)); len(released.Edits) != 2 || required >= protocol.Layers {
			t.Errorf("older nodes get %s, and need version %d", r.Messages(), required)
		}
		older = nil
		time.Sleep(time.Hour)
		r.Expire()
		must(t, r.TryReload(parse(t, strings.Replace(customersFile, "{key: filed, plan: pro}", "{key: new, plan: max}", 1))))
		wantQuotas(t, r, "after the upgrade, the file", map[string]int64{"filed": 1000, "new": 9000})

		digest := r.Digest()
		if ban(t, r, "k", 0); required != protocol.Layers {
			t.Errorf("a ban needs version %d", required)
		}
		unban(t, r, "k")
		older = []string{"old"}
		if required >= protocol.Layers || r.Digest() != digest {
			t.Errorf("after the unban, nodes need version %d, or differ from this one", required)
		}
	})
}

func TestManyLayers(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	heap := func() int64 {
		var m runtime.MemStats
		for range 3 { // interned terms take more than one cycle
			runtime.GC()
		}
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		empty, r := heap(), withManyLayers(t, 100_000)
		set := r.Set()
		for _, key := range []string{"somebody", "192.0.2.1"} {
			if n := testing.AllocsPerRun(100, func() { set.Resolve("api", key) }); n != 0 {
				t.Errorf("a check of %s allocates %v times", key, n)
			}
		}
		wantQuotas(t, r, "at first", map[string]int64{"key-0": -1, "key-1": 1005, "10.0.2.9": -1})
		full := heap()
		set = nil
		time.Sleep(25 * time.Hour)
		r.Expire()
		left := heap() - empty
		if t.Logf("%d bytes for each, and %d in all after their expiry", (full-empty)/100_000, left); left > 256<<10 || r.Digest() != 0 {
			t.Errorf("%d of %d bytes are left", left, full-empty)
		}
	})
}

// withManyLayers returns a registry with bans of keys and networks, and grants, which last for up to a day.
func withManyLayers(t testing.TB, n int) *Registry {
	r, edits := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile)}), make([]Entry, n)
	for i := range edits {
		key, x := fmt.Sprint("key-", i), ExtraTerms{Layer: Ban, Expires: time.Now().Add(24*time.Hour - time.Duration(i%1000)*time.Second).Format(time.RFC3339)}
		if i%3 == 1 {
			x.Layer, x.Grant = Grant, 5
		} else if i%3 == 2 {
			key = fmt.Sprintf("%d.%d.%d.0/24", 10+i>>16, i>>8&255, i&255)
		}
		edits[i] = r.set.limits["api"].layerEdit(ID{"api", key}, x, false, 0)
		edits[i].Version = 1
	}
	for _, m := range new(Set).messages(slices.Values(edits)) {
		_, err := r.Merge(m)
		must(t, err)
	}
	return r
}

func BenchmarkResolveBesideLayers(b *testing.B) {
	for _, n := range []int{0, 100_000} {
		set := withManyLayers(b, n).Set()
		for _, key := range []string{"somebody", "192.0.2.1", "key-1"} {
			b.Run(fmt.Sprint(n, "/", key), func(b *testing.B) {
				for b.Loop() {
					set.Resolve("api", key)
				}
			})
		}
	}
}

func TestPatchOverride(t *testing.T) {
	const boosted = `{"quota":"7/month","anchor_day":3,"expires":"2200-01-01T00:00:00Z","then":{"plan":"pro","anchor_day":3}}`
	const refused = "refused"
	for _, c := range []struct{ before, patch, want, dropped string }{
		{"", `{"plan":"pro"}`, "plan pro", ""},
		{`{"plan":"pro","anchor_day":3}`, `{"plan":"max"}`, "plan max, anchor_day 3", ""},
		{`{"plan":"pro","anchor_day":3}`, `{"anchor_day":null}`, "plan pro", "anchor_day 3"},
		{`{"plan":"pro","anchor_day":3}`, "quota: 1k/Month", "quota 1000/month, anchor_day 3", "plan pro"},
		{`{"plan":"pro"}`, `{"plan":null}`, "", "plan pro"},
		{boosted, `{"plan":"max"}`, `quota 7/month, anchor_day 3, expires 2200-01-01T00:00:00Z, then {"plan":"max","anchor_day":3}`, ""},
		{boosted, `{"plan":null,"anchor_day":null}`, "quota 7/month, expires 2200-01-01T00:00:00Z", "plan pro, anchor_day 3"},
		{boosted, `{"quota":null}`, "plan pro, anchor_day 3", "quota 7/month, anchor_day 3, expires 2200-01-01T00:00:00Z"},
		{boosted, `{"quota":null,"anchor_day":9}`, "plan pro, anchor_day 9", "quota 7/month, anchor_day 3, expires 2200-01-01T00:00:00Z"},
		{boosted, `{"quota":null,"plan":null}`, "as the limit, anchor_day 3", "quota 7/month, anchor_day 3, expires 2200-01-01T00:00:00Z; plan pro"},
		{boosted, `{"expires":null}`, "quota 7/month, anchor_day 3", "plan pro"},
		{boosted, `{"expires":"2100-01-01"}`, `quota 7/month, anchor_day 3, expires 2100-01-01T00:00:00Z, then {"plan":"pro","anchor_day":3}`,
			"quota 7/month, anchor_day 3, expires 2200-01-01T00:00:00Z"},
		{`{"plan":"pro","expires":"2200-01-01"}`, `{"plan":null}`, "", "plan pro, expires 2200-01-01T00:00:00Z"},

		{"", `{}`, refused, ""},
		{"", `[]`, refused, ""},
		{"", `{"shadow":null}`, refused, ""},
		{"", `{"expires":"2200-01-01"}`, refused, ""},
		{`{"plan":"pro"}`, `{"plan":"gold"}`, refused, ""},
		{`{"plan":"pro"}`, `{"plan":"max","quota":"7/month"}`, refused, ""},
		{`{"plan":"pro"}`, `{"quota":"7/month","expires":"1999-01-01"}`, refused, ""},
	} {
		r, id := newNode(t, "a", customersFile).Registry, ID{"api", "k"}
		if c.before != "" {
			must(t, r.PutOverride("", id, []byte(c.before)))
		}
		got, dropped, before := "", "", r.Set()
		err := r.Observed(func(all []Change) { dropped = strings.Join(all[0].Dropped(), "; ") }).PatchOverride("", id, []byte(c.patch))
		if e := r.Set().Find(id); e != nil {
			got = e.Describe()
		}
		if c.want == refused {
			golden.Error(t, c.patch, err)
			if r.Set() != before {
				t.Errorf("%s on %s has changed the limits", c.patch, c.before)
			}
		} else if err != nil || got != c.want || dropped != c.dropped {
			t.Errorf("%s on %s: %q without %q, %v, expected %q without %q", c.patch, c.before, got, dropped, err, c.want, c.dropped)
		}
	}
}

// A limit that a command deletes takes its layers along. One that is missing from a file does not.
func TestLayersOfADeletedLimit(t *testing.T) {
	r := newNode(t, "a", customersFile).Registry
	ban(t, r, "k", 0)
	boostBy(t, r, "j", 7, time.Hour)
	must(t, r.TryReload(parse(t, "limits: []")))
	must(t, r.TryReload(parse(t, customersFile)))
	wantQuotas(t, r, "restored", map[string]int64{"k": -1, "j": 7})
	must(t, r.Apply("", []byte(customersFile), true))
	wantQuotas(t, r, "pruned", map[string]int64{"k": -1, "j": 1000})
	must(t, r.Delete("", ID{Limit: "api"}))
	must(t, r.Apply("", []byte(customersFile), false))
	wantQuotas(t, r, "defined again", map[string]int64{"k": 1000})
}

func TestGrantIsPartOfTheTier(t *testing.T) {
	r := newNode(t, "a", customersFile).Registry
	_, err := r.PutLayer("", Grant, ID{"api", "k"}, 50, time.Time{})
	must(t, err)
	var take bucket.Take
	rule, choice := r.Set().Resolve("api", "k").Choose("pro", 0)
	if rule.Apply(&take, choice); take.Limit.Burst() != 5050 || take.Tier != (bucket.Tier{Plan: "pro", Grant: 50, KeepsDay: true}) {
		t.Errorf("the take is %+v", take)
	}
}

// The deletion of a boost is no command about the override, or the file could not bring back one that it has had.
func TestEndingABoostLeavesTheFileInCharge(t *testing.T) {
	const without = "limits: [{name: api, quota: 1000/month}]"
	const with = "limits: [{name: api, quota: 1000/month, overrides: [{key: k, quota: 50/month}]}]"
	r := newNode(t, "a", with).Registry
	must(t, r.TryReload(parse(t, without)))
	boostBy(t, r, "k", 7, time.Hour)
	must(t, r.Delete("", ID{"api", "k"}))
	must(t, r.TryReload(parse(t, with)))
	wantQuotas(t, r, "after the reload", map[string]int64{"k": 50})
}
