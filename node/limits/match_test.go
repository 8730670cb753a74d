package limits

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/testseed"
)

func TestOverridesForNetworks(t *testing.T) {
	s := parse(t, `limits:
  - name: api
    rate: 1/s
    burst: 1
    overrides:
      - {key: "10.20.0.0/16", burst: 2}
      - {key: "10.20.30.0/24", burst: 3}
      - {key: "10.20.30.7", burst: 4}
      - {key: "192.0.2.77/24", burst: 5}
      - {key: "2001:db8:1:2::15", burst: 6}
      - {key: "2001:DB8:0::/32", burst: 7}
      - {key: "::ffff:198.51.100.0/120", burst: 8}
      - {key: "2001:db8:1:3::/64", burst: 9}
      - {key: "0.0.0.0/0", burst: 10}
      - {key: "10.0.0.0/33", burst: 11}`)
	for key, want := range map[string]int64{
		"10.20.1.1": 2, "10.20.30.1": 3, "10.20.30.7": 4, "10.21.0.1": 10, "192.0.2.1": 5, "198.51.100.9": 8,
		"2001:db8:1:2::/64": 6, "2001:db8:1:3::/64": 9, "2001:db8:9::/64": 7, "2001:db9::/64": 1,
		"2001:db8:1:2::15": 6, "2001:db8:1:2::16": 6, // addresses that a service sends as keys
		"10.20.0.0/16": 2, "10.0.0.0/33": 11, "10.20.30": 1, "user:123": 1, "abc": 1, "": 1, "10.20.1.1 ": 1, "1.2.3.4:80": 1, "cafe": 1,
	} {
		if got := s.Resolve("api", key).Limit.Burst(); got != want {
			t.Errorf("%q has a burst of %d, want %d", key, got, want)
		}
	}
	for _, key := range []string{"10.20.1.1", "2001:db8:1:2::/64", "user:123"} {
		if n := testing.AllocsPerRun(100, func() { s.Resolve("api", key) }); n != 0 {
			t.Errorf("%s: %v allocations", key, n)
		}
	}
}

// Releases have kept these overrides apart, so each still wins for the keys that it had.
func TestOverridesForSpellingsOfOneAddress(t *testing.T) {
	r := newNode(t, "a", `limits: [{name: api, quota: 1/day, overrides: [{key: 10.0.0.1, quota: 2/day}, {key: "::ffff:10.0.0.1", quota: 3/day},
  {key: "fe80::1%eth0", quota: 4/day}]}]`).Registry
	wantQuotas(t, r, "at first", map[string]int64{
		"10.0.0.1": 2, "::ffff:10.0.0.1": 3, "10.0.0.1/32": 3, "fe80::1%eth0": 4, "fe80::1%eth1": 1, "fe80::1": 1,
	})
	must(t, r.Delete("", ID{"api", "::ffff:10.0.0.1"}))
	wantQuotas(t, r, "without its own", map[string]int64{"::ffff:10.0.0.1": 2})
	must(t, r.PutOverride("", ID{"api", "10.0.0.1"}, []byte("quota: 5/day")))
	wantQuotas(t, r, "after an edit of the other", map[string]int64{"::ffff:10.0.0.1": 5, "10.0.0.1/32": 5})
	set := r.Set()
	if n := testing.AllocsPerRun(100, func() { set.Resolve("api", "::ffff:10.0.0.2") }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Overrides for nested networks are edited and deleted at random. All nodes must find the same rule for a
// key, whatever the order in which they get the edits. After each edit that concerns a key its rule must have
// a higher version, since buckets adopt only newer limits.
func TestEditsOfNetworks(t *testing.T) {
	random := testseed.Rand(t)
	overrides := []string{"10.0.0.0/8", "10.1.0.0/16", "10.1.2.0/24", "10.1.2.3", "2001:db8::/32", "2001:db8:1::/64", "2001:db8:1::7", "user"}
	keys := []string{"10.1.2.3", "10.1.2.4", "10.1.9.9", "10.9.9.9", "2001:db8:1::/64", "2001:db8:2::/64", "user", "other"}
	for range 200 {
		s := parse(t, "limits: [{name: api, rate: 1/s, burst: 1}]")
		var edits []Entry
		for version := range uint64(12) {
			e := Entry{ID: ID{"api", overrides[random.IntN(len(overrides))]}, Version: version + 1, Terms: Terms{Rate: "1/s", Burst: 2 + int64(version)}}
			if random.IntN(3) == 0 {
				e.Terms = Terms{Deleted: true}
			}
			edits = append(edits, e)
			next := s.With([]Entry{e})
			for _, key := range keys {
				before, after := s.Resolve("api", key), next.Resolve("api", key)
				if concerns(e.Key, key) != (after.Version > before.Version) || after.Limit != before.Limit && after.Version <= before.Version {
					t.Fatalf("%s after %+v: version %d with burst %d, before %d with %d", key, e, after.Version, after.Limit.Burst(), before.Version, before.Limit.Burst())
				}
				if got, want := after.Limit.Burst(), expected(edits, key); got != want {
					t.Fatalf("%s after %+v: burst %d, want %d", key, edits, got, want)
				}
			}
			s = next
		}
		shuffled := slices.Clone(edits)
		random.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
		other := parse(t, "limits: [{name: api, rate: 1/s, burst: 1}]")
		for part := range slices.Chunk(shuffled, 1+random.IntN(5)) {
			other = other.With(part)
		}
		for _, key := range keys {
			if a, b := s.Resolve("api", key), other.Resolve("api", key); *a != *b {
				t.Fatalf("%s: %+v and %+v by the same edits in two orders: %+v", key, a, b, edits)
			}
		}
	}
}

// concerns reports whether an override holds for a key. It is simpler than the code under test.
func concerns(override, key string) bool {
	if override == key {
		return true
	}
	if override == "2001:db8:1::7" {
		override = "2001:db8:1::/64"
	}
	network, err := netip.ParsePrefix(override)
	addr, _ := netip.ParseAddr(strings.TrimSuffix(key, "/64"))
	return err == nil && network.Contains(addr)
}

// expected returns the burst that a key must have after all edits.
func expected(edits []Entry, key string) int64 {
	last := map[string]Entry{}
	for _, e := range edits {
		last[e.Key] = e
	}
	best, bits, version := int64(1), -1, uint64(0)
	for _, e := range last {
		size := 999 // the override has exactly this key
		if e.Key != key || strings.Contains(key, "/") {
			p, _ := netip.ParsePrefix(e.Key)
			if size = p.Bits(); e.Key == "2001:db8:1::7" {
				size = 64
			}
		}
		if concerns(e.Key, key) && !e.Deleted && (size > bits || size == bits && e.Version > version) {
			best, bits, version = e.Burst, size, e.Version
		}
	}
	return best
}

// BenchmarkResolveNetworks measures how much overrides for networks slow down a check.
func BenchmarkResolveNetworks(b *testing.B) {
	for _, networks := range []int{0, 1, 1000} {
		var file strings.Builder
		file.WriteString("limits:\n  - name: api\n    rate: 1/s\n    overrides:\n      - {key: user, burst: 2}\n")
		for i := range networks {
			fmt.Fprintf(&file, "      - {key: \"10.%d.%d.0/24\", burst: 2}\n", i/256, i%256)
		}
		s := parse(b, file.String())
		for _, key := range []string{"10.0.0.1", "user:123"} {
			b.Run(fmt.Sprintf("%d/%s", networks, key), func(b *testing.B) {
				for b.Loop() {
					s.Resolve("api", key)
				}
			})
		}
	}
}
