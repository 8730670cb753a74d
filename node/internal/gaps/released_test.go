package gaps

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/tokenring/tokenring/node/internal/dedup"
)

// savedBy72a1f5d is the result of Save in that release, for a node that has stopped.
const savedBy72a1f5d = `{"from":11,"runs":[
{"b":17,"i":"f","a":75000000000,"t":80000000000,"o":78000000000,"v":true,"s":true,"d":true},
{"b":11,"i":"a","a":1000000000,"t":100000000000,"p":5,"x":true,"s":true},
{"b":12,"i":"b","a":1000000000,"t":20000000000,"p":1,"x":true,"o":19000000000,"c":true,"r":20000000000,"w":19000000000},
{"b":13,"i":"b","a":30000000000,"t":40000000000,"s":true},
{"b":14,"i":"c","a":1000000000,"t":50000000000,"p":2,"g":51000000000,"c":true},
{"b":15,"i":"d","a":1000000000,"t":60000000000,"p":3,"x":true,"u":true,"g":61000000000},
{"b":16,"i":"e","a":1000000000,"t":70000000000,"p":4,"g":90000000000}],
"facts":{"omitted":[{"n":"api","r":"full","f":10000000000,"t":15000000000}],"discarded":{"api":5000000000},"horizon":2000000000}}`

// fieldsOf returns the fields of a note: those of each run by its boot, and the facts under 0.
func fieldsOf(t *testing.T, note []byte) map[any]map[string]any {
	var m struct {
		Runs  []map[string]any
		Facts map[string]any
	}
	if err := json.Unmarshal(note, &m); err != nil {
		t.Fatal(err)
	}
	all := map[any]map[string]any{0: m.Facts}
	for _, x := range m.Runs {
		all[x["b"]] = x
	}
	return all
}

func TestARegisterOf72a1f5dIsReadWhole(t *testing.T) {
	n := newTrio(t)
	n.at(200)
	r := n.start("a")
	r.Restore(notes([]byte(savedBy72a1f5d)))
	r.AddQuota("api")
	n.send(r, Status{Partitions: 5})
	kept := fieldsOf(t, saved(r))
	for boot, fields := range fieldsOf(t, []byte(savedBy72a1f5d)) {
		for name, want := range fields {
			if got := kept[boot][name]; !reflect.DeepEqual(got, want) {
				t.Errorf("field %s of record %v is saved as %v, expected %v", name, boot, got, want)
			}
		}
	}
	n.beat(203, r)
	// The port of e has refused connections too late to prove a crash.
	n.expectPrevious(r, "api", 5,
		"a isolated 68-0, b crash 17-30, c crash 48-51.5, d lost 0-61.5, e silent 68-0, f lost 0-75, f lost 76-80.5, full 10-15, not_kept 0-5")
}

func TestALiveRunOf72a1f5d(t *testing.T) {
	n := newTrio(t)
	hear := func(status string) {
		t.Helper()
		if err := n.a.Receive([]byte(`{"from":11,"runs":[{"b":11,"i":"old","a":1000000000,"p":1,"k":[1],` + status + `}]}`)); err != nil {
			t.Fatal(err)
		}
	}
	hear(`"t":100000000000,"o":99000000000`)
	if gaps := n.expect(n.a, "api", "crash 97-100"); gaps[0].ID != "" {
		t.Errorf("its debts are the gap %+v", gaps[0])
	}
	if got := n.a.DoubtFor(11, true); got != dedup.OlderBilledDoubtFor {
		t.Errorf("operations are repeated to it for %v", got)
	}
	n.beat(101, n.a, n.b, n.c)
	hear(`"t":101000000000`)
	n.expect(n.a, "api", "")
	n.crash(11)
	n.expect(n.a, "api", "old crash 99-102")
}
