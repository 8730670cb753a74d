package limits

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func mustPut(t *testing.T, r *Registry, body string) *Rule {
	t.Helper()
	if err := r.PutLimit("", "api", []byte(body)); err != nil {
		t.Fatal(err)
	}
	return r.Set().Resolve("api", "")
}

func TestNewestEditWinsAfterASplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy, later := NewRegistry(RegistryConfig{}), NewRegistry(RegistryConfig{})
		for range 100 {
			mustPut(t, busy, "rate: 1/s")
		}
		time.Sleep(time.Second)
		mustPut(t, later, "rate: 99/s")
		if got := busy.Set().With(slices.Collect(later.Set().edits())).Find(ID{Limit: "api"}); got.Rate != "99/s" {
			t.Errorf("%+v is in force, want 99/s", got)
		}
	})
}

// A bucket adopts only a rule with a higher version, so the winner of two simultaneous edits needs one.
func TestSimultaneousEditsHaveDifferentVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := NewRegistry(RegistryConfig{Node: "node-1"}), NewRegistry(RegistryConfig{Node: "node-2"})
		for range 2000 {
			time.Sleep(time.Second)
			if va, vb := mustPut(t, a, "rate: 1/s").Version, mustPut(t, b, "rate: 2/s").Version; va == vb {
				t.Fatalf("both edits have the version %d", va)
			}
		}
	})
}

func TestRuleIsDatedByItsPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry(RegistryConfig{})
		first := mustPut(t, r, "quota: 5/day").Since
		time.Sleep(time.Hour)
		number, period := mustPut(t, r, "quota: 9/day").Since, mustPut(t, r, "quota: 9/hour").Since
		if number != first || period != time.Now().UnixNano() {
			t.Errorf("since %d, then %d for another number and %d for another period", first, number, period)
		}
	})
}

// An override with another number must not bring back what an idle key had used before the period was shortened.
func TestOverrideIsDatedByItsPeriod(t *testing.T) {
	for override, key := range map[string]string{"vip": "vip", "10.0.0.0/8": "10.1.2.3"} {
		synctest.Test(t, func(t *testing.T) {
			r := NewRegistry(RegistryConfig{})
			first := mustPut(t, r, "quota: 5/hour").Since
			put := func(body string) int64 {
				time.Sleep(3 * time.Hour)
				must(t, r.PutOverride("", ID{"api", override}, []byte(body)))
				return r.Set().Resolve("api", key).Since
			}
			if added, raised := put("quota: 7/hour"), put("quota: 9/hour"); added != first || raised != first {
				t.Errorf("%s: since %d and %d, want %d", override, added, raised, first)
			}
			if got := put("quota: 9/1m"); got != time.Now().UnixNano() {
				t.Errorf("%s: since %d for another period, want the time of that edit", override, got)
			}
		})
	}
}

func TestClonesOfATableStayApart(t *testing.T) {
	tables, models := []overrideTable{{}}, []map[string]*override{{}}
	for i := range 40 {
		table, model := tables[i].clone(), maps.Clone(models[i])
		for j := range 100 {
			key := fmt.Sprint((i*100 + j) * 7 % 1500)
			if model[key] = new(override); (i+j)%4 == 0 {
				delete(model, key)
			}
			table.set(key, model[key])
		}
		table.settle()
		tables, models = append(tables, table), append(models, model)
	}
	for i, table := range tables {
		if !maps.Equal(maps.Collect(table.all), models[i]) || table.get("7") != models[i]["7"] || len(table.recent) > mostRecent {
			t.Errorf("version %d differs from its model", i)
		}
	}
}

func TestAWindowKeepsTheTimeOfItsLastLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry(RegistryConfig{})
		first := mustPut(t, r, "window: 5/1h").Since
		time.Sleep(time.Minute)
		if number, length := mustPut(t, r, "window: 6/1h").Since, mustPut(t, r, "window: 6/2h").Since; number != first || length <= first {
			t.Errorf("since %d, then %d after another number and %d after another length", first, number, length)
		}
	})
}
