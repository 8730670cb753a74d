package resp

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/redistest"
)

var mapCommands = []string{"CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"}

// scatteredOwners returns owners whose slot map has a range for each partition.
func scatteredOwners() []string {
	owners := make([]string, ring.Partitions)
	for i := range owners {
		owners[i] = []string{"a", "b"}[i%2]
	}
	return owners
}

// reachedAt is the connection of a trusted client to one of the node's addresses.
type reachedAt struct {
	addressed
	host string
}

func (r reachedAt) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(r.host), Port: 6379} }

func (r *rig) dialAt(host string) *redistest.Wire {
	client, server := net.Pipe()
	r.running.Go(func() { r.serve(reachedAt{addressed{server, trusted}, host}, 1) })
	return redistest.NewWire(r.t, client)
}

func TestCachedMapFollowsEveryChange(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		owners := slices.Repeat([]string{"b"}, ring.Partitions) // changed in place
		others := []Node{{"a", "10.0.0.1", 6379}}
		r.config.Owners = func() []string { return owners }
		r.config.Others = func() []Node { return others }
		w := r.dial(trusted)
		const last = ring.Partitions - 1
		for _, step := range []struct {
			name   string
			change func()
			host   string // that the last four slots are sent to
			port   int
		}{
			{"a partition moves", func() { owners[last] = "a" }, "10.0.0.1", 6379},
			{"its owner gets another host", func() { others[0].Host = "10.0.0.9" }, "10.0.0.9", 6379},
			{"and another port", func() { others[0].Port = 7000 }, "10.0.0.9", 7000},
			{"an unknown node takes over", func() { owners[last] = "c" }, "", 0},
			{"that node becomes known", func() { others = append(others, Node{"c", "10.0.0.3", 6379}) }, "10.0.0.3", 6379},
			{"it leaves", func() { others = others[:1] }, "", 0},
		} {
			t.Log(step.name)
			w.Do(mapCommands...)
			step.change()
			if step.host == "" {
				w.Expect("CLUSTER SLOTS -> [[0 16383 ['10.0.0.2' 6379 '…']]]", "CLUSTER SHARDS -> …'slots' [0 16383]…", "CLUSTER NODES -> … 0-16383\n…")
				continue
			}
			w.Expect(fmt.Sprintf("CLUSTER SLOTS -> [[0 16379 ['10.0.0.2' 6379 '…']] [16380 16383 ['%s' %d '…']]]", step.host, step.port),
				fmt.Sprintf("CLUSTER SHARDS -> …'slots' [16380 16383] 'nodes' [['id' '…' 'port' %d 'ip' '%s'…", step.port, step.host),
				fmt.Sprintf("CLUSTER NODES -> … %s:%d@0 master - 0 0 1 connected 16380-16383\n…", step.host, step.port))
		}
	})
}

func TestCachedMapSuitsEachConnection(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.config.Owners = func() []string { return slices.Repeat([]string{"b"}, ring.Partitions) }
		for i := range 2 * maxCachedMaps {
			host := fmt.Sprint("10.0.1.", i%(maxCachedMaps/2))
			r.dialAt(host).Expect("CLUSTER SLOTS -> [[0 16383 ['"+host+"' 6379 '…']]]", "CLUSTER SHARDS -> [['slots' …",
				"HELLO 3 -> {…}", "CLUSTER SHARDS -> [{'slots' …", "CLUSTER NODES -> 'txt:… "+host+":6379@0 myself,…")
			r.dial(trusted).Expect("CLUSTER SLOTS -> [[0 16383 ['10.0.0.2' 6379 '…']]]")
			r.dial(stranger).Expect("CLUSTER SLOTS -> [[0 8191 …] [8192 16383 …]]")
		}
		if n := len(r.maps.replies); n != maxCachedMaps {
			t.Errorf("the cache has %d replies, want %d", n, maxCachedMaps)
		}
	})
}

// A large reply bypasses the connection's buffer.
func TestLargeMapKeepsItsPlaceAmongReplies(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.config.Owners = scatteredOwners
		got := r.dial(trusted).Do("CL.THROTTLE a 0 1 1", "CLUSTER SLOTS", "MULTI", "TTL a", "CLUSTER SLOTS", "PING", "EXEC", "PING")
		slots := got[1]
		if ranges := strings.Count(slots, " 6379 "); ranges != ring.Partitions {
			t.Fatalf("the map has %d ranges, want %d", ranges, ring.Partitions)
		}
		want := []string{"[0 1 0 -1 1]", slots, "+OK", "+QUEUED", "+QUEUED", "+QUEUED", "[1 " + slots + " +PONG]", "+PONG"}
		if !slices.Equal(got, want) {
			t.Errorf("got %.40q, want %.40q", got, want)
		}
	})
}

func TestUnchangedMapIsEncodedOnce(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		r.config.Owners = scatteredOwners
		r.dial(trusted).Do(mapCommands...)
		first := slices.Clone(r.maps.replies)
		r.dial(trusted).Do(mapCommands...)
		sameMemory := func(a, b cachedMap) bool { return &a.encoded[0] == &b.encoded[0] }
		if len(first) != len(mapCommands) || !slices.EqualFunc(first, r.maps.replies, sameMemory) {
			t.Errorf("the cache had %d replies, and has %d now: want the same %d", len(first), len(r.maps.replies), len(mapCommands))
		}
	})
}
