package members

import (
	"context"
	"errors"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// probe is a Prober that finds the boots in it alive.
type probe map[uint64]bool

func (p probe) Probe(_ context.Context, m Member) (Resident, Verdict) {
	if p[m.Boot] {
		return Resident{ID: m.ID, Boot: m.Boot}, Alive
	}
	return Resident{}, Unknown
}

// ports is a Prober that answers like the peer ports of all running nodes, by their gossip addresses.
type ports struct{ open sync.Map }

var peerPorts ports

func (p *ports) Probe(_ context.Context, m Member) (Resident, Verdict) {
	found, ok := p.open.Load(m.Gossip)
	if !ok {
		return Resident{}, Gone
	}
	now := found.(*running)
	origin := now.Origin()
	r := Resident{ID: now.config.ID, Boot: now.config.Boot, Origin: &origin}
	if r.Boot == m.Boot {
		return r, Alive
	}
	return r, Gone
}

type running struct {
	*Members
	views atomic.Int64
}

var bootSources sync.Map // *rand.Rand by *testing.T

// drawBoot returns a random boot ID. Each test has its own sequence, since a node may get a port of another test's node.
func drawBoot(t *testing.T) uint64 {
	source, ok := bootSources.Load(t)
	if !ok {
		source = rand.New(rand.NewPCG(testseed.Get(t), uint64(crc32.ChecksumIEEE([]byte(t.Name())))))
		bootSources.Store(t, source)
	}
	return 1 + source.(*rand.Rand).Uint64N(1<<62)
}

// start runs members on a free loopback port and ends them with the test.
func start(t *testing.T, c Config) *running {
	t.Helper()
	r := &running{}
	c.Logger = slog.New(slog.DiscardHandler)
	if c.Boot == 0 {
		c.Boot = drawBoot(t)
	}
	if c.Cluster == "" {
		c.Cluster = "test"
	}
	if c.Bind == "" {
		c.Bind = "127.0.0.1:0"
	}
	if c.Prober == nil {
		c.Prober = &peerPorts
	}
	c.PeerPort = 7947
	c.OnView = func(v View) {
		r.views.Add(1)
		if v.Self().Cleared {
			r.Activate()
		}
	}
	r.Members = New(c)
	if err := r.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	peerPorts.open.Store(r.Gossip(), r)
	t.Cleanup(func() { peerPorts.open.CompareAndDelete(r.Gossip(), r) })
	t.Cleanup(func() {
		if err := r.Close(context.Background()); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := r.Close(context.Background()); err != nil {
			t.Errorf("close again: %v", err)
		}
	})
	return r
}

// sees reports whether the node lists the id in the state.
func (r *running) sees(id string, s State) bool {
	for _, m := range r.View() {
		if m.ID == id && m.State == s {
			return true
		}
	}
	return false
}

func (r *running) active() bool { return len(r.View()) > 0 && r.View().Self().State == Active }

// die stops a node without announcing it.
func (r *running) die(t *testing.T) {
	t.Helper()
	peerPorts.open.CompareAndDelete(r.Gossip(), r)
	r.closeOnce.Do(func() {
		r.cancel()
		r.workers.Wait()
		if err := r.list.Shutdown(); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
}

const slow = 20 * time.Second // more than any step needs on the slowest machine

func TestAloneIsActiveAtOnce(t *testing.T) {
	for name, seeds := range map[string][]string{
		"no seeds":              nil,
		"its own address":       {"127.0.0.1:17946"},
		"its own, by name":      {"localhost:17946"},
		"its own, IPv4 in IPv6": {"[::ffff:127.0.0.1]:17946"},
	} {
		t.Run(name, func(t *testing.T) {
			port := freePort(t)
			for i := range seeds {
				seeds[i] = strings.ReplaceAll(seeds[i], "17946", port)
			}
			m := start(t, Config{ID: "a", Bind: "127.0.0.1:" + port, Seeds: seeds})
			// Well below the time after which a node gives up on its seeds.
			wait.For(t, seedTimeout/2, "an active node", m.active)
		})
	}
}

// Clients wait while a node awaits the data, so the first node of a cluster must not wait until it gives up on its seeds.
func TestNothingIsAwaitedFromSeedsThatAreDown(t *testing.T) {
	m := start(t, Config{ID: "a", Seeds: []string{"127.0.0.1:" + freePort(t)}})
	wait.For(t, slow, "the end of the wait", func() bool { return !m.AwaitsShared() })
	if m.Alone() {
		t.Error("the node has waited until it went on alone")
	}
}

func freePort(t *testing.T) string { return strconv.Itoa(harness.FreePorts(t, 1)) }

func TestJoinDieLeave(t *testing.T) {
	a := start(t, Config{ID: "a"})
	b := start(t, Config{ID: "b", Seeds: []string{a.Gossip()}})
	_, port, _ := net.SplitHostPort(a.Gossip())
	c := start(t, Config{ID: "c", Seeds: []string{"localhost:" + port}})
	nodes := map[string]*running{"a": a, "b": b, "c": c}
	wait.For(t, slow, "three nodes that see three active ones", func() bool {
		for _, n := range nodes {
			for id := range nodes {
				if !n.sees(id, Active) {
					return false
				}
			}
		}
		return true
	})
	if got := b.View().Self(); got.ID != "b" || !got.Self || got.Peer != "127.0.0.1:7947" {
		t.Errorf("b describes itself as %+v", got)
	}

	c.die(t)
	begin := time.Now()
	wait.For(t, slow, "a and b to find c dead", func() bool { return a.sees("c", Dead) && b.sees("c", Dead) })
	t.Logf("a silent node was found dead by all after %v", time.Since(begin).Round(time.Millisecond))

	b.Leaving()
	wait.For(t, slow, "a to hear that b is leaving", func() bool { return a.sees("b", Leaving) })
	if err := b.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.For(t, slow, "b to be gone without a trace", func() bool {
		return !a.sees("b", Leaving) && !a.sees("b", Dead) && !a.sees("b", Active)
	})
}

// A node that stops right after it has said that it leaves is not listed as dead.
func TestLeaveAtOnce(t *testing.T) {
	a := start(t, Config{ID: "a"})
	b := start(t, Config{ID: "b", Seeds: []string{a.Gossip()}})
	wait.For(t, slow, "a to see b", func() bool { return a.sees("b", Active) })
	b.Leaving()
	if err := b.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.For(t, slow, "b to be gone", func() bool { return len(a.View()) == 1 })
}

func TestVersionsAreNamedByRelease(t *testing.T) {
	for version := MinProtocol; version <= MaxProtocol; version++ {
		if releases[version] == "" {
			t.Errorf("peer protocol %d has no release", version)
		}
	}
	old := meta{MinProtocol: 3, MaxProtocol: 4}
	current := meta{MinProtocol: 5, MaxProtocol: 6}
	future := meta{MinProtocol: 99, MaxProtocol: 99}
	for _, c := range []struct {
		name         string
		refusal      *RefusedError
		theirs, ours string
	}{
		{"older peer", current.checkCompatible(old), "v0.2.0", "v0.3.0"},
		{"newer peer", old.checkCompatible(current), "v0.3.0", "v0.2.0"},
		{"unknown release", current.checkCompatible(future), "99", "v0.4.0"},
	} {
		if c.refusal == nil || !strings.Contains(c.refusal.Reason, c.theirs) || !strings.Contains(c.refusal.Reason, c.ours) {
			t.Fatalf("%s: refused with %v, want %s and %s named", c.name, c.refusal, c.theirs, c.ours)
		}
		golden.Text(t, c.name, c.refusal.Reason)
	}
}

func TestRefusals(t *testing.T) {
	for _, c := range []struct {
		name string
		with Config
	}{
		{"another cluster", Config{ID: "b", Cluster: "other"}},
		{"another placement", Config{ID: "b", Fingerprint: 7}},
		{"placement by slot", Config{ID: "b", BySlot: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := start(t, Config{ID: "a"})
			c.with.Seeds = []string{a.Gossip()}
			b := start(t, c.with)
			select {
			case err := <-b.Failed():
				if _, ok := errors.AsType[*RefusedError](err); !ok {
					t.Errorf("refused with %q, want a RefusedError", err)
				}
				golden.Error(t, "", err)
			case <-time.After(slow):
				t.Fatal("the node was not refused")
			}
			if a.sees("b", Joining) || a.sees("b", Active) {
				t.Error("the refused node is listed")
			}
			select {
			case err := <-a.Failed():
				t.Errorf("the node that refused ended as well: %v", err)
			default:
			}
		})
	}
}

func TestProtocolVersions(t *testing.T) {
	self := meta{Cluster: "c", MinProtocol: 2, MaxProtocol: 4}
	for _, c := range []struct {
		min, max int
		ok       bool
	}{{1, 1, false}, {1, 2, true}, {3, 3, true}, {4, 9, true}, {5, 9, false}} {
		if got := self.checkCompatible(meta{Cluster: "c", MinProtocol: c.min, MaxProtocol: c.max}) == nil; got != c.ok {
			t.Errorf("versions 2 to 4 with %d to %d: accepted = %v, want %v", c.min, c.max, got, c.ok)
		}
	}
}

func TestMetadataThatDoesNotFit(t *testing.T) {
	m := New(Config{ID: strings.Repeat("i", 64), Boot: 1, Cluster: strings.Repeat("c", 500), Bind: "127.0.0.1:0"})
	if err := m.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "at most 512 fit") {
		t.Errorf("started with %v, want an error that says what fits", err)
	}
	if err := m.Close(t.Context()); err != nil {
		t.Errorf("close: %v", err)
	}
}

// After a split each side finds the other, also if only one of them has the other as a seed.
func TestRejoinAfterLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memoryNetwork
		a := network.start(t, 1, Config{ID: "a"})
		b := network.start(t, 2, Config{ID: "b", Seeds: []string{a.Gossip()}})
		wait.For(t, slow, "a to see b", func() bool { return a.sees("b", Active) })
		b.die(t)
		wait.For(t, slow, "a to find b dead", func() bool { return a.sees("b", Dead) })
		// It comes back at its address without any seed: a has to find it.
		again := network.start(t, 2, Config{ID: "b"})
		wait.For(t, slow, "both to be together again", func() bool { return a.sees("b", Active) && again.sees("a", Active) })
	})
}

func TestAdvertisedAddress(t *testing.T) {
	for _, c := range []struct{ host, bound, want string }{
		{"", "127.0.0.1", "127.0.0.1"},
		{"", "::1", "::1"},
		{"192.0.2.7", "127.0.0.1", "192.0.2.7"},
		{"::ffff:192.0.2.7", "", "192.0.2.7"},
		{"2001:db8::7", "0.0.0.0", "2001:db8::7"},
	} {
		if got, err := advertiseAddr(t.Context(), c.host, c.bound, nil); err != nil || got != c.want {
			t.Errorf("advertise %q, bound to %q: %q, %v, want %q", c.host, c.bound, got, err, c.want)
		}
	}
	for _, bound := range []string{"", "0.0.0.0", "::"} {
		got, err := advertiseAddr(t.Context(), "", bound, nil)
		if ip := net.ParseIP(got); err != nil || ip == nil || ip.IsUnspecified() {
			t.Errorf("bound to %q: found %q, %v, want an address of this machine", bound, got, err)
		}
	}
	if _, err := advertiseAddr(t.Context(), "no-such-host.invalid", "", nil); err == nil {
		t.Error("a host that does not exist is advertised")
	}
	if a, b := wildcardAddr("192.0.2.7"), wildcardAddr("2001:db8::7"); a != "0.0.0.0" || b != "::" {
		t.Errorf("bound to %q and %q, want all of IPv4 and all of IPv6", a, b)
	}
}
