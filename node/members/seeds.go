package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	joinRetry   = 50 * time.Millisecond // between the first attempts of a joining node
	rejoinEvery = time.Second           // between attempts for members that are missing
	// In a round, so many nodes ask a missing member. A node asks or probes at most so many members at once.
	fanout = 10
	// A pause that took so much longer means that this process was suspended, and has missed news.
	suspendedAfter = time.Second
)

// rejoin keeps asking the seeds and lost members, since memberlist never goes back to a node it has given up.
func (m *Members) rejoin(ctx context.Context) {
	wait := joinRetry
	for {
		rivals := m.seekMissing(ctx)
		m.triedSeeds.Store(true)
		m.logUnreached()
		m.logOverTCP()
		switch {
		case m.record.state() != Joining:
			wait = rejoinEvery
		case rivals:
			wait = 2 * joinRetry
		default:
			wait = min(2*wait, rejoinEvery/2)
		}
		pause, begin := jittered(wait), time.Now()
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		// A joining node that lacks data may have met only nodes that were joining too, and knew as little.
		if time.Since(begin) > pause+suspendedAfter || m.sharing.needsSupplier() {
			m.catchUp(ctx)
		}
	}
}

// seekMissing exchanges states with the seeds and lost members that are missing. A joining node that has not
// met the cluster, or has a rival that may still run, also asks members that it knows from gossip: they will
// say when the rival is gone. It reports whether there is a rival.
func (m *Members) seekMissing(ctx context.Context) (rivals bool) {
	asked, resolved := m.missing(ctx)
	if m.record.state() == Joining {
		if !m.record.hasMet() || len(m.record.rivals()) > 0 {
			known := slices.Collect(maps.Keys(m.record.living()))
			rand.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
			asked = append(asked, known[:min(fanout, len(known))]...)
		}
		if len(asked) == 0 && resolved {
			m.record.meet() // every seed is this node itself
		}
	} else if len(asked) == 0 && resolved {
		m.record.meet() // DNS may list a node only after it has gone on alone
	} else {
		asked = sample(asked, len(m.record.living())+1)
	}
	m.record.beginRound()
	joined := 0
	itself := 0
	shutOutBy := ""
	errs := make([]error, len(asked))
	inParallel(len(asked), func(i int) { errs[i] = m.exchange(ctx, asked[i]) })
	if ctx.Err() != nil {
		return false
	}
	for i, addr := range asked {
		err := errs[i]
		m.search.tried(addr, err)
		if err == nil {
			joined++
			m.remarks.forget(addr)
			continue
		}
		if addr == m.Gossip() && strings.Contains(err.Error(), errItself.Error()) {
			itself++
		}
		// Memberlist turns errors into text. Those about keys, and only those, contain this word.
		if strings.Contains(err.Error(), "crypt") {
			shutOutBy = addr
		}
		m.exchangeFailed(addr, err)
	}
	if resolved && itself > 0 && itself == len(asked) {
		m.record.meet() // all seeds are its own advertised address
	}
	m.record.shutOut(shutOutBy)
	if shutOutBy != "" && joined == 0 && m.isCutOff() {
		m.config.Keyring.switchKey()
	}
	if joined > 0 {
		m.record.endRound()
	}
	return len(m.record.rivals()) > 0
}

// isCutOff reports whether this node has to change its key when a seed or lost member cannot read it. It has
// to while it joins, or when it has lost at least half of the cluster. Otherwise the other one has to.
func (m *Members) isCutOff() bool {
	return m.config.Keyring != nil && (m.record.state() == Joining || len(m.record.lost()) >= len(m.record.living())+1)
}

// exchangeFailed logs why no states were exchanged with a seed or lost member. A node of another cluster is
// logged once, and ends this node if it is joining and the two can never be in one cluster.
func (m *Members) exchangeFailed(addr string, err error) {
	refusal := m.record.refusalIn(err)
	refused, _ := refusal.(*RefusedError)
	if refused != nil && m.record.state() == Joining {
		m.fail(refused)
		return
	}
	if stranger, ok := errors.AsType[*StrangerError](err); ok {
		refusal = stranger
	}
	if refusal == nil {
		m.config.Logger.Debug("no states exchanged", "addr", addr, "error", err)
		return
	}
	if !m.remarks.isNew(addr, refusal.Error()) {
		return
	}
	if refused != nil && refused.placement {
		m.config.Logger.Error("a node of this cluster has another --resp-placement, and shares no limits with this one: stop it, "+
			"unless it has exited by itself", "addr", addr, "error", refusal)
	} else if m.search.has(addr) {
		m.config.Logger.Warn("a seed belongs to another cluster, and nothing is shared with it: take it out of --join before the next start, or the two become one",
			"addr", addr, "error", refusal)
	} else {
		m.config.Logger.Info("the address of a lost member belongs to another cluster, and nothing is shared with it",
			"addr", addr, "error", refusal)
	}
}

// missing returns the gossip addresses of the seeds and lost members that are not listed as living, and
// whether all seeds could be resolved.
func (m *Members) missing(ctx context.Context) (addrs []string, resolved bool) {
	wanted, living := m.record.lost(), m.record.living()
	names := m.search.names()
	found := make([][]string, len(names))
	inParallel(len(names), func(i int) {
		var err error
		found[i], err = resolve(ctx, names[i])
		m.search.resolved(names[i], found[i], err)
	})
	resolved = !slices.ContainsFunc(found, func(addrs []string) bool { return len(addrs) == 0 })
	fallbacks := m.search.chooseFallbacks(!resolved, m.record.exchangedAt().IsZero())
	if resolved || len(fallbacks) == 0 {
		m.remarks.forget("DNS")
	} else if m.remarks.isNew("DNS", "fails") {
		m.config.Logger.Warn("a seed does not resolve, so the last addresses of the members are tried. A node without them cannot join: check DNS and --join",
			"seeds", m.search.failures())
	}
	wanted = slices.Concat(wanted, slices.Concat(found...), fallbacks)
	slices.Sort(wanted)
	return slices.DeleteFunc(slices.Compact(wanted), func(addr string) bool {
		return living[addr] || m.isSelf(addr)
	}), resolved
}

// inParallel calls f for 0 to n-1, and waits for all calls. One after another, a few seeds that time out would use up the time
// before the node goes on alone.
func inParallel(n int, f func(i int)) {
	var calls errgroup.Group
	calls.SetLimit(fanout)
	for i := range n {
		calls.Go(func() error { f(i); return nil })
	}
	_ = calls.Wait() // no call fails
}

// sample selects at random the missing members that this node asks in a round, so that about ten of all nodes
// ask each. If all did, a node that comes back would exchange states with the whole cluster, and after a
// split each node with each one of the other side.
func sample(missing []string, nodes int) []string {
	return slices.DeleteFunc(missing, func(string) bool { return rand.IntN(nodes) >= fanout })
}

// resolve returns the addresses of a seed.
func resolve(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, fmt.Errorf("read seed: %w", err) // cannot happen: the settings refuse such a seed
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{seed}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	hosts, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err // the error names the host
	}
	for i := range hosts {
		hosts[i] = net.JoinHostPort(hosts[i], port)
	}
	return hosts, nil
}
