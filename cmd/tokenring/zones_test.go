package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tokenring/tokenring/transport/admin"
)

// printed returns the output of a command for a node that responds with these bodies, by path.
func printed(t *testing.T, bodies map[string]any, args ...string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(bodies[r.URL.Path])
	}))
	defer s.Close()
	code, out, errs := runAt(t, s.Listener.Addr().String(), "--admin", args...)
	if code != 0 || errs != "" {
		t.Fatalf("%q: exit code %d, %s", args, code, errs)
	}
	for line := range strings.SplitSeq(out, "\n") {
		if utf8.RuneCountInString(line) > columns {
			t.Errorf("%q prints a line that is too wide: %s", args, line)
		}
	}
	return out
}

func TestMembersWithZones(t *testing.T) {
	long := strings.Repeat("z", 64)
	for zone, want := range map[string]string{
		"eu-west-1a": "" +
			"ID      STATE   ADDR           PARTITIONS  SELF  ZONE\n" +
			"node-1  active  10.0.0.1:7947        2000  self  eu-west-1a\n" +
			"node-2  active  10.0.0.2:7947        2093\n" +
			"node-3  dead    10.0.0.3:7947           0        b\n",
		long: "" +
			"ID      STATE   ADDR           PARTITIONS  SELF\n" +
			"node-1  active  10.0.0.1:7947        2000  self\n" +
			"  zone " + long + "\n" +
			"node-2  active  10.0.0.2:7947        2093\n" +
			"node-3  dead    10.0.0.3:7947           0\n" +
			"  zone b\n",
	} {
		list := admin.MemberList{Members: []admin.Member{
			{ID: "node-3", State: "dead", Addr: "10.0.0.3:7947", Zone: "b"},
			{ID: "node-1", State: "active", Addr: "10.0.0.1:7947", Partitions: 2000, Self: true, Zone: zone},
			{ID: "node-2", State: "active", Addr: "10.0.0.2:7947", Partitions: 2093},
		}}
		if got := printed(t, map[string]any{"/v1/members": list}, "members"); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}

func TestRingWithZones(t *testing.T) {
	ring := &admin.RingView{Node: "n1", Ready: true, BelowMinNodes: true, Zones: map[string]string{"n1": "a", "n2": "b", "n3": "c"},
		Partitions: []admin.Partition{
			{Partition: 0, Owner: "n1", Holder: "n1", Role: "paused", Heir: "n4", Copied: true, WithoutZoneCopy: true},
			{Partition: 1, Owner: "n2", Holder: "n2", Role: "none", Copy: "none"},
			{Partition: 2, Owner: "n3", Holder: "n3", Role: "none", Copy: "none"},
			{Partition: 3, Owner: "n4", Role: "none", Copy: "none"},
		}}
	bodies := map[string]any{"/v1/ring": ring, "/v1/overview": admin.Overview{Nodes: []admin.NodeFigures{
		{Member: admin.Member{ID: "n1"}, Told: true, WithoutZoneCopy: 9},
		{Member: admin.Member{ID: "n2"}, Told: true, WithoutZoneCopy: 7},
		{Member: admin.Member{ID: "n3"}},
		{Member: admin.Member{ID: "n4"}, Told: true},
	}}}
	const summary = "" +
		"ID         ASSIGNED  OWNED  UNPROTECTED  ZONE\n" +
		"n1                1      1            1  a\n" +
		"n2                1      1            7  b\n" +
		"n3                1      1            ?  c\n" +
		"n4                1      0\n" +
		"(no node)         0      1\n\n" +
		"n1 is ready\n" +
		"  below --min-nodes: "
	if got := printed(t, bodies, "ring"); !strings.HasPrefix(got, summary) {
		t.Errorf("got\n%s\nwant\n%s", got, summary)
	}
	const list = "" +
		"PART  ASSIGNED  OWNER  EPOCH  ROLE    REPLICA  BUCKETS\n" +
		"   0  n1        n1         0  paused  at n4          0 *\n" +
		"   1  n2        n2         0  none                   0\n" +
		"   2  n3        n3         0  none                   0\n" +
		"   3  n4                   0  none                   0\n\n" +
		"* …\n"
	expectText(t, "", printed(t, bodies, "ring", "--partitions"), list)

	id, zone := strings.Repeat("n", 60), strings.Repeat("z", 64)
	ring.Zones[id] = zone
	ring.Partitions[1] = admin.Partition{Partition: 4092, Owner: id, Holder: id, Epoch: 12345, Role: "claiming", Heir: id, WithoutZoneCopy: true}
	if got, want := printed(t, bodies, "ring"), id+"         1      1\n  zone "+zone+"\n  unprotected ?\n"; !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant in it\n%s", got, want)
	}
	printed(t, bodies, "ring", "--partitions")
}
