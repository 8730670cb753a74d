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
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"
)

const (
	joinRetryInterval = 50 * time.Millisecond // base delay between a joining node's attempts; it backs off
	rejoinInterval    = time.Second           // delay between attempts to reach missing members after joining
	// fanout is about how many nodes contact a missing member per round. It is also the most members that one node
	// contacts or probes at once.
	fanout = 10
	// If a sleep overruns by more than stallThreshold, the process was stalled and has probably missed gossip.
	stallThreshold = time.Second
)

// rejoinLoop keeps contacting the seeds and the members that seem to have failed, since memberlist never retries a node
// that it has declared dead.
func (m *Members) rejoinLoop(ctx context.Context) {
	wait := joinRetryInterval
	for {
		hasDuplicates := m.contactMissing(ctx)
		m.triedSeeds.Store(true)
		m.logUnreachable()
		m.logBlockedUDP()
		switch {
		case m.table.state() != Joining:
			wait = rejoinInterval
		case hasDuplicates:
			wait = 2 * joinRetryInterval
		default:
			wait = min(2*wait, rejoinInterval/2)
		}
		pause := jittered(wait)
		begin := time.Now()
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		stalled := time.Since(begin) > pause+stallThreshold
		// After this process was suspended, fetch the gossip that it has missed. Also try another member if this node
		// is joining and still lacks the shared data: the nodes that it has contacted so far may have been joining too.
		if stalled || m.syncer.needsSource() {
			m.pushPullWithAny(ctx)
		}
	}
}

// contactMissing tries once to exchange member lists with the seeds and failed members that are not currently live
// members. It reports whether another incarnation with this node's id may still be running.
func (m *Members) contactMissing(ctx context.Context) (hasDuplicates bool) {
	targets, resolved := m.chooseTargets(ctx)
	m.table.beginRound()
	errs := make([]error, len(targets))
	inParallel(len(targets), func(i int) { errs[i] = m.pushPull(ctx, targets[i]) })
	if ctx.Err() != nil {
		return false
	}
	round := m.recordResults(targets, errs)

	onlyReachedSelf := round.reachedSelf > 0 && round.reachedSelf == len(targets)
	if resolved && onlyReachedSelf {
		m.table.markDiscovered() // every seed is this node's own advertised address
	}
	m.table.setKeyMismatch(round.keyMismatchAddr)
	if round.keyMismatchAddr != "" && round.succeeded == 0 && m.shouldTryOtherKey() {
		m.config.Keyring.tryNextKey()
	}
	if round.succeeded > 0 {
		m.table.endRound()
	}
	return len(m.table.duplicateIncarnations()) > 0
}

// chooseTargets returns the gossip addresses to contact in this round, and whether all seeds were resolved. If they
// were and there is nobody to contact, it ends the search for the cluster.
func (m *Members) chooseTargets(ctx context.Context) (targets []string, resolved bool) {
	targets, resolved = m.missingAddrs(ctx)
	joining := m.table.state() == Joining
	if joining && (!m.table.hasDiscovered() || len(m.table.duplicateIncarnations()) > 0) {
		// Also contact members that are known from gossip. Receiving their member lists ends the search for the
		// cluster, and shows when another incarnation with this node's id is gone.
		known := slices.Collect(maps.Keys(m.table.liveAddrs()))
		rand.Shuffle(len(known), func(i, j int) { known[i], known[j] = known[j], known[i] })
		targets = append(targets, known[:min(fanout, len(known))]...)
	}
	switch {
	case len(targets) == 0 && resolved:
		// Every seed is a live member or this node itself, so the search for the cluster is over. That matters even for an
		// active node: DNS may show that the node is its own seed only after it has given up waiting and started in isolation.
		m.table.markDiscovered()
	case !joining:
		targets = sampleTargets(targets, len(m.table.liveAddrs())+1)
	}
	return targets, resolved
}

// A roundResult summarizes one round of push/pulls (member list exchanges) with seeds and failed members.
type roundResult struct {
	succeeded       int    // number of successful push/pulls
	reachedSelf     int    // number of push/pulls that arrived at this node's own gossip port
	keyMismatchAddr string // address of a node with different gossip keys, or ""
}

// recordResults stores and logs the result of each push/pull of a round. errs[i] is the result for targets[i].
func (m *Members) recordResults(targets []string, errs []error) roundResult {
	var round roundResult
	for i, addr := range targets {
		err := errs[i]
		m.seeds.recordAttempt(addr, err)
		if err == nil {
			round.succeeded++
			m.logged.forget(addr)
			continue
		}
		if addr == m.Gossip() && strings.Contains(err.Error(), errSelfAddress.Error()) {
			round.reachedSelf++
		}
		// Memberlist flattens errors into text. Only its errors about encryption keys contain "crypt".
		if strings.Contains(err.Error(), "crypt") {
			round.keyMismatchAddr = addr
		}
		m.handlePushPullError(addr, err)
	}
	return round
}

// shouldTryOtherKey reports whether this node should switch its gossip key when a seed or lost member cannot decrypt
// its messages. It should while it is joining, or if it has lost at least half of the cluster. Otherwise it is up to
// the other node to switch.
func (m *Members) shouldTryOtherKey() bool {
	if m.config.Keyring == nil {
		return false
	}
	return m.table.state() == Joining || len(m.table.lostAddrs()) >= len(m.table.liveAddrs())+1
}

// handlePushPullError logs why a push/pull with a seed or lost member failed. A node of another cluster is logged only
// once. If this node is still joining and is incompatible with the other node, the error is fatal.
func (m *Members) handlePushPullError(addr string, err error) {
	refusal := m.table.refusalIn(err)
	refused, _ := refusal.(*RefusedError)
	if refused != nil && m.table.state() == Joining {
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
	if !m.logged.isNew(addr, refusal.Error()) {
		return
	}
	switch {
	case refused != nil && refused.placement:
		m.config.Logger.Error("a node of this cluster has another --resp-placement, and shares no limits with this one: stop it, "+
			"unless it has exited by itself", "addr", addr, "error", refusal)
	case m.seeds.hasAddr(addr):
		m.config.Logger.Warn("a seed belongs to another cluster, and is ignored. Remove it from --join before this node restarts, "+
			"or the two clusters will merge",
			"addr", addr, "error", refusal)
	default:
		m.config.Logger.Info("the address of a failed member now belongs to another cluster, and is ignored",
			"addr", addr, "error", refusal)
	}
}

// missingAddrs returns the gossip addresses to contact because no live member is known there: those of seeds, of failed
// members and, if the seeds fail, of members from before a restart. It also reports whether all seeds were resolved.
func (m *Members) missingAddrs(ctx context.Context) (addrs []string, resolved bool) {
	wanted := m.table.lostAddrs()
	living := m.table.liveAddrs()
	names := m.seeds.names()
	found := make([][]string, len(names))
	inParallel(len(names), func(i int) {
		var err error
		found[i], err = resolve(ctx, names[i])
		m.seeds.recordLookup(names[i], found[i], err)
	})
	resolved = !slices.ContainsFunc(found, func(addrs []string) bool { return len(addrs) == 0 })
	fallbacks := m.seeds.chooseFallbacks(!resolved, m.table.firstPushPullAt().IsZero())
	if resolved || len(fallbacks) == 0 {
		m.logged.forget("DNS")
	} else if m.logged.isNew("DNS", "fails") {
		m.config.Logger.Warn("a seed does not resolve, so this node tries the last known addresses of the members. A new node could not join: "+
			"check DNS and --join",
			"seeds", m.seeds.failures())
	}
	wanted = slices.Concat(wanted, slices.Concat(found...), fallbacks)
	slices.Sort(wanted)
	addrs = slices.DeleteFunc(slices.Compact(wanted), func(addr string) bool { return living[addr] || m.isSelf(addr) })
	return addrs, resolved
}

// inParallel calls f for 0 to n-1, up to fanout calls at a time, and waits for all of them. If seeds were contacted in
// sequence, a few timeouts would use up seedTimeout, and the node would form a cluster of its own.
func inParallel(n int, f func(i int)) {
	var calls errgroup.Group
	calls.SetLimit(fanout)
	for i := range n {
		calls.Go(func() error {
			f(i)
			return nil
		})
	}
	_ = calls.Wait() // no call fails
}

// sampleTargets randomly selects the missing members that this node contacts in a round, so that each is contacted by
// about fanout nodes of the cluster. Without sampling, a returning node would get a push/pull from every node, and
// after a network partition every node would contact every node on the other side.
func sampleTargets(missing []string, nodes int) []string {
	return slices.DeleteFunc(missing, func(string) bool { return rand.IntN(nodes) >= fanout })
}

// resolve returns the ip:port addresses of a seed, looking up its host in DNS if needed.
func resolve(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, fmt.Errorf("read seed: %w", err) // cannot happen: seeds are validated at startup
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{seed}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	hosts, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err // the error already names the host
	}
	for i := range hosts {
		hosts[i] = net.JoinHostPort(hosts[i], port)
	}
	return hosts, nil
}

// A seedList holds the configured seeds, their resolved addresses and the result of the last attempt to contact each.
type seedList struct {
	startedAt  time.Time
	remembered []Member // the members known before a restart, which may be tried if the seeds fail

	mu        sync.Mutex // guards what follows
	seeds     []*seed    // Start removes any seed that is this node's own address
	fallbacks []Member   // the remembered members that are currently tried in addition to the seeds
}

type seed struct {
	name  string   // host:port, as given in Config.Seeds
	addrs []string // the addresses from the last successful lookup
	err   error    // why the last lookup or push/pull failed, or nil
}

func newSeedList(names []string, remembered []Member) *seedList {
	s := &seedList{startedAt: time.Now(), remembered: remembered}
	for _, name := range names {
		s.seeds = append(s.seeds, &seed{name: name})
	}
	return s
}

// removeIf removes the seeds whose name matches.
func (s *seedList) removeIf(matches func(name string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seeds = slices.DeleteFunc(s.seeds, func(s *seed) bool { return matches(s.name) })
}

// hasNoSeeds reports whether this node has no seeds other than itself.
func (s *seedList) hasNoSeeds() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.seeds) == 0
}

func (s *seedList) names() (all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		all = append(all, seed.name)
	}
	return all
}

// recordLookup stores the result of resolving a seed. If the lookup failed, the previous addresses are kept.
func (s *seedList) recordLookup(name string, addrs []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		switch {
		case seed.name != name:
		case err != nil:
			seed.err = err
		default:
			seed.addrs = addrs
		}
	}
}

// hasAddr reports whether addr is a resolved address of a seed.
func (s *seedList) hasAddr(addr string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasAddrLocked(addr)
}

func (s *seedList) hasAddrLocked(addr string) bool {
	return slices.ContainsFunc(s.seeds, func(seed *seed) bool { return slices.Contains(seed.addrs, addr) })
}

// recordAttempt stores the result of a push/pull with addr in every seed that has this address.
func (s *seedList) recordAttempt(addr string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		if slices.Contains(seed.addrs, addr) {
			seed.err = err
		}
	}
}

// addrHashes returns the hashes of all resolved seed addresses, and the time since this node began to look for its
// seeds.
func (s *seedList) addrHashes() (seeds []uint64, elapsed time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seed := range s.seeds {
		for _, addr := range seed.addrs {
			seeds = append(seeds, hashAddr(addr))
		}
	}
	return seeds, time.Since(s.startedAt)
}

// failures describes the last error of each seed that could not be reached.
func (s *seedList) failures() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for _, seed := range s.seeds {
		if seed.err != nil {
			all = append(all, fmt.Sprintf("%s: %v", seed.name, seed.err))
		}
	}
	return strings.Join(all, "; ")
}

// A node would form a second cluster if its seeds do not resolve, are down, or are behind a broken link. So it also
// tries fallback seeds: the members that it knew before its restart (Config.Remembered).
//
// Their addresses may since have passed to another cluster, even one with the same name and node ids. Only incarnation
// numbers are unique. The node at a fallback address is therefore accepted only if it is the remembered incarnation, or
// if both nodes remember a common incarnation.

// chooseFallbacks selects which remembered members (those known before a restart) to try in addition to the seeds, and
// returns their addresses. They are tried if a seed has failed to resolve, or if this node has had no contact with any
// node yet and one of its seeds is a remembered member. If no seed is, the operator may have moved this node to another
// cluster on purpose.
func (s *seedList) chooseFallbacks(unresolved, noContactYet bool) (addrs []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fallbacks = nil
	isSeed := func(m Member) bool { return s.hasAddrLocked(m.Gossip) }
	recentlyStarted := time.Since(s.startedAt) < deadRetention
	knownSeedsDown := noContactYet && slices.ContainsFunc(s.remembered, isSeed)
	if recentlyStarted && (unresolved || knownSeedsDown) {
		s.fallbacks = slices.DeleteFunc(slices.Clone(s.remembered), isSeed)
	}
	for _, m := range s.fallbacks {
		addrs = append(addrs, m.Gossip)
	}
	return addrs
}

// fallbackAt returns the member that had addr before this node restarted, if it is currently tried in place of a seed.
func (s *seedList) fallbackAt(addr string) (Member, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(s.fallbacks, func(m Member) bool { return m.Gossip == addr })
	if at < 0 {
		return Member{}, false
	}
	return s.fallbacks[at], true
}

// rememberedIncarnations returns the incarnation numbers of the members from before this node's restart, up to maxOriginEntries.
func (s *seedList) rememberedIncarnations() (all []uint64) {
	for _, m := range s.remembered[:min(len(s.remembered), maxOriginEntries)] {
		all = append(all, m.Boot)
	}
	return all
}

// sharesHistory reports whether this node and r remember a common incarnation, which shows that they were in the same
// cluster before they restarted.
func (s *seedList) sharesHistory(r Resident) bool {
	if r.Origin == nil {
		return false
	}
	return slices.ContainsFunc(s.rememberedIncarnations(), func(incarnation uint64) bool {
		return slices.Contains(r.Origin.Remembered, incarnation)
	})
}

// Peek returns the live members that the seeds know, active ones first, without joining the cluster. It does not open
// the gossip port configured in c. If no seed lists a member of this cluster, the error explains why.
//
// It sends each seed a push/pull with an empty member list, so the seed responds with its own list and has nothing to
// merge.
func Peek(ctx context.Context, c Config) ([]Member, error) {
	m := New(c)
	m.host = "127.0.0.1"
	encodedMeta, err := m.table.encodeMeta(memberlist.MetaMaxSize)
	if err != nil {
		return nil, err
	}
	collector := &peekDelegate{self: m.table.self, encodedMeta: encodedMeta}
	settings := m.memberlistConfig()
	transport, port, err := m.openTransport(m.host, 0, settings)
	if err != nil {
		return nil, fmt.Errorf("open a port for gossip: %w", err)
	}
	settings.Transport = transport
	settings.AdvertisePort = port
	settings.Alive = collector
	settings.Merge = collector
	settings.Delegate = collector
	list, err := memberlist.Create(settings)
	if err != nil {
		return nil, fmt.Errorf("start gossip: %w", errors.Join(err, transport.Shutdown()))
	}
	done := make(chan error, 1)
	go func() { // memberlist cannot cancel a join
		defer list.Shutdown()
		errs := make([]error, len(c.Seeds))
		inParallel(len(c.Seeds), func(i int) {
			addrs, err := resolve(ctx, c.Seeds[i])
			failures := make([]error, len(addrs))
			inParallel(len(addrs), func(j int) {
				if _, err := list.Join(addrs[j : j+1]); err != nil {
					failures[j] = explainJoinError(err, addrs[j])
				}
			})
			errs[i] = errors.Join(append(failures, err)...)
		})
		done <- errors.Join(errs...)
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	return collector.result(err)
}

// A peekDelegate collects the members that the seeds list in response to [Peek]. It keeps memberlist from adding any
// node to its list, even this one.
type peekDelegate struct {
	self        meta
	encodedMeta []byte // this node's metadata; seeds do not respond without it (see senderSniffer)

	mu      sync.Mutex // guards what follows
	members []Member
	refusal error // why a listed node is incompatible with this one, or nil
}

func (p *peekDelegate) LocalState(bool) []byte        { return p.encodedMeta }
func (*peekDelegate) MergeRemoteState([]byte, bool)   {}
func (*peekDelegate) NodeMeta(int) []byte             { return nil }
func (*peekDelegate) NotifyMsg([]byte)                {}
func (*peekDelegate) GetBroadcasts(int, int) [][]byte { return nil }
func (*peekDelegate) NotifyAlive(*memberlist.Node) error {
	return errors.New("this node does not join")
}

func (p *peekDelegate) NotifyMerge(nodes []*memberlist.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range nodes {
		other, err := decodeMeta(n.Meta)
		if err != nil || !isLive(n) {
			continue
		}
		alreadyListed := slices.ContainsFunc(p.members, func(m Member) bool { return m.Boot == other.Incarnation })
		if alreadyListed {
			continue
		}
		if refusal := p.self.checkCompatible(other); refusal != nil {
			p.refusal = refusal
			continue
		}
		p.members = append(p.members, Member{
			ID: other.ID, Boot: other.Incarnation, State: other.State, Peer: other.Peer, Gossip: gossipAddrOf(n),
			Protocol: min(other.MaxProtocol, p.self.MaxProtocol), Plain: !other.Secured,
		})
	}
	return nil
}

// result returns the collected members, active ones first, or an error that explains why there are none.
func (p *peekDelegate) result(failures error) ([]Member, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.members) == 0 {
		return nil, errors.Join(errors.New("no seed has listed a member"), p.refusal, failures)
	}
	all := slices.Clone(p.members)
	sort.SliceStable(all, func(i, j int) bool { return all[i].State == Active && all[j].State != Active })
	return all, nil
}
