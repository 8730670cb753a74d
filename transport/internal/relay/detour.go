package relay

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

const (
	maxAlternatives = 4 // how many other network paths are tried when the path to a member is slow

	// Traffic moves to another path if only the current one responds late to lateRounds probes within contestTime.
	lateRounds  = 3
	contestTime = 3 * time.Second

	// Before traffic moves, the new path must answer further probes in time. If all links of a member lose packets, it
	// could otherwise look better by luck.
	confirmRounds = 200
	confirmTime   = 300 * time.Millisecond

	// Relayed traffic returns to the direct link early if that has worked for provenTime, and then is in time twice
	// within provenTime while the relay is late. The relaying node also stores buckets, so its failure could cut off both
	// the owner and the replica of a key.
	provenTime = time.Second

	roundEvery      = 50 * time.Millisecond // the pause between two rounds of probes
	longestHoldDown = 8 * time.Minute
)

// direct stands for "no relay" wherever the incarnation of a relaying node is expected.
const direct uint64 = 0

// A detour is the state for routing around a slow link to a member, through a third node. Mesh.mu guards it.
type detour struct {
	via      uint64        // the incarnation of the node that relays all connections to the member, or direct
	missed   time.Duration // the shortest request timeout that has expired since the last search for a faster path began, or 0
	seeker   worker        // searches for a faster path
	returner worker        // tests the slow link until it has recovered

	cause    time.Duration // the request timeout whose expiry has led to the detour
	holdDown time.Duration // how long the direct link must pass probes before it is used again, if above the constant holdDown
	returned time.Time     // when connections last returned to the direct path
}

// Late records that the member with this incarnation has not responded to checks or replication within a timeout. It does not block.
func (m *Mesh) Late(boot uint64, timeout time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	x := m.members[boot]
	if x == nil {
		return
	}
	x.lateness.add(time.Now(), timeout < m.config.Timeout/4)
	if x.detour.missed == 0 {
		x.detour.missed = timeout
		m.wake(&x.detour.seeker)
	}
	x.detour.missed = min(x.detour.missed, timeout)
}

// seekDetour probes other paths to a member, and moves the connections to one that is faster than the current path.
func (m *Mesh) seekDetour(x *member) {
	m.mu.Lock()
	missed := x.detour.missed
	x.detour.missed = 0
	moves, ways := x.moves, m.alternatives(x)
	// The pause between searches grows with the cluster: in an overload, all nodes probe each other.
	pause := retest * time.Duration(1+len(m.members)/8)
	m.mu.Unlock()
	for _, via := range ways {
		found := m.challenge(x, via, missed)
		if found == late {
			m.move(x, via, func() bool {
				x.detour.cause = missed
				return x.moves == moves && !x.mayBeBroken()
			})
		}
		if found != void {
			break
		}
	}
	m.logIfSlow(x)
	sleep(x.life, pause)
}

// mayBeBroken reports whether the link to x may be down rather than slow: its heartbeats have stopped, and keepLink has
// yet to find out why. The caller holds Mesh.mu.
func (x *member) mayBeBroken() bool {
	judged := x.peer.broken || !x.peer.lost.IsZero() || x.detour.via != direct
	return !x.dialed.works() && !judged
}

// alternatives returns a few relays (or direct) that could replace the current path to a member, the most promising
// first. The caller holds Mesh.mu.
func (m *Mesh) alternatives(x *member) []uint64 {
	var prompt, doubtful []uint64
	for boot, other := range m.members {
		switch {
		case other == x || boot == x.detour.via || !other.mayRelay() || other.detour.via != direct:
		case other.lateness.isRecent(time.Now()):
			doubtful = append(doubtful, boot)
		default:
			prompt = append(prompt, boot)
		}
	}
	ways := slices.Concat(shuffled(prompt), shuffled(doubtful))
	if x.detour.via != direct {
		ways = slices.Insert(ways, 0, direct)
	}
	return ways[:min(len(ways), maxAlternatives)]
}

func shuffled(boots []uint64) []uint64 {
	rand.Shuffle(len(boots), func(i, j int) { boots[i], boots[j] = boots[j], boots[i] })
	return boots
}

// mayRelay reports whether a member, which may be nil, can forward this node's traffic to other members. The caller holds Mesh.mu.
func (x *member) mayRelay() bool {
	l := x.link()
	return l != nil && l.relays && !x.Leaving
}

// challenge compares the current path to a member with the one through via. It returns late if via is clearly better,
// timely if the current path keeps up, and void if via is unusable.
func (m *Mesh) challenge(x *member, via uint64, missed time.Duration) finding {
	present := func(ctx context.Context) (net.Conn, error) { return m.DialPeer(ctx, x.Boot, x.Peer) }
	c := m.startContest(x, missed, present, m.way(x, via, peerPort))
	if c == nil {
		return void
	}
	defer c.close()
	deadline := time.Now().Add(contestTime)
	for count := 0; count < lateRounds; {
		if time.Now().After(deadline) {
			return timely
		}
		switch c.round() {
		case void, better:
			return void
		case late:
			count++
		case timely:
			sleep(x.life, roundEvery) // spread the probes out, so that they catch an intermittent fault
		}
	}
	deadline = time.Now().Add(confirmTime)
	for i := 0; i < confirmRounds && time.Now().Before(deadline); i++ {
		if _, ok := c.controlRound(); !ok {
			return void
		}
	}
	return late
}

// way returns a dial function for a port of a member through the relay via. With direct, it dials the peer port.
func (m *Mesh) way(x *member, via uint64, to port) attempt {
	return func(ctx context.Context) (net.Conn, error) {
		if via == direct {
			return m.dial(ctx, x.Peer)
		}
		m.mu.Lock()
		usable := m.members[via].mayRelay()
		m.mu.Unlock()
		if !usable {
			return nil, errNoRoute
		}
		return m.hop(ctx, via, &peerv1.Relay{Kind: to.kind, Route: route{m.config.Boot, via, x.Boot}})
	}
}

// replaceRelay reroutes the traffic to x after the node that relayed it has failed. It tries several other relays at
// once, and returns the first connection that opens, or nil.
func (m *Mesh) replaceRelay(ctx context.Context, x *member, failed uint64) net.Conn {
	type tunnel struct {
		net.Conn
		via uint64
	}
	m.mu.Lock()
	relays := slices.DeleteFunc(m.alternatives(x), func(via uint64) bool { return via == direct })
	m.mu.Unlock()
	var attempts []attempt
	for _, via := range relays {
		attempts = append(attempts, func(ctx context.Context) (net.Conn, error) {
			conn, err := m.way(x, via, peerPort)(ctx)
			return tunnel{conn, via}, err
		})
	}
	first, ok := race(ctx, 0, attempts...).(tunnel)
	if ok {
		m.move(x, first.via, func() bool { return x.detour.via == failed })
	}
	return first.Conn
}

// detourOf returns the relay through which connections to x go, or direct. x may be nil.
func (m *Mesh) detourOf(x *member) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if x == nil {
		return direct
	}
	return x.detour.via
}

// move reroutes the connections to a member through via, if condition returns true. It calls condition with m.mu held.
func (m *Mesh) move(x *member, via uint64, condition func() bool) {
	m.mu.Lock()
	if !condition() {
		m.mu.Unlock()
		return
	}
	x.detour.via, x.lateness = via, lateness{}
	m.reconnect(x, false)
	if via != direct {
		m.wake(&x.detour.returner)
	}
	link := m.describe(x, &x.peer)
	m.mu.Unlock()
	if via == direct {
		m.config.Logger.Info("the traffic of a slow link is direct again", "member", link.To)
		return
	}
	m.config.Logger.Warn("a link is slow, so its traffic is relayed. Check its latency, packet loss and MTU",
		"member", link.To, "addr", link.Addr, "via", strings.Join(link.Via, ","))
}

// awaitRecovery tests the slow link to a member, and returns once connections use it again.
//
// A link that is slow only under load passes these tests, and would flap. So if no test has failed, the next detour
// lasts twice as long.
func (m *Mesh) awaitRecovery(x *member) {
	m.mu.Lock()
	if time.Since(x.detour.returned) > longestHoldDown {
		x.detour.holdDown = 0
	}
	hold, cause := max(x.detour.holdDown, holdDown), x.detour.cause
	m.mu.Unlock()
	for next := min(2*hold, longestHoldDown); x.life.Err() == nil; sleep(x.life, retest) {
		via := m.detourOf(x)
		if via == direct {
			return
		}
		switch m.retestDirect(x, via, hold, cause) {
		case late:
			next = holdDown
		case timely:
			m.move(x, direct, func() bool {
				x.detour.holdDown, x.detour.returned = next, time.Now()
				return x.detour.via == via
			})
			return // if traffic is relayed again, move starts another awaitRecovery
		}
	}
}

// retestDirect compares the direct path to a member with the path through the relay via for up to hold. It returns timely
// if the direct path keeps up, late if it does not, and void if the detour fails or changes.
func (m *Mesh) retestDirect(x *member, via uint64, hold, missed time.Duration) finding {
	c := m.startContest(x, missed, m.way(x, direct, peerPort), m.way(x, via, peerPort))
	if c == nil {
		return void
	}
	defer c.close()
	var won time.Time // when a probe was last in time on the direct path but late through the relay
	for begin := time.Now(); time.Since(begin) < hold; sleep(x.life, roundEvery) {
		found := c.round()
		switch {
		case found == late:
			return late
		case found != better || time.Since(begin) < provenTime:
		case time.Since(won) < provenTime:
			return timely
		default:
			won = time.Now()
		}
		if (found == void && !c.awaitControl()) || m.detourOf(x) != via {
			return void
		}
	}
	return timely
}
