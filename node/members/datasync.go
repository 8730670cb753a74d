package members

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/refusals"
)

// Shared is data that all nodes have to know alike, such as limits and gossip keys. A node sends news to all
// others at once. In case one has missed some, nodes compare digests whenever they exchange states, and send
// all data if these differ, unless both can do with less (see Paged):
//
//	news ── Tell ── a letter to each member ──> Merge
//	exchange of states ── another digest? ── Messages, in letters to that node ──> Merge
//
// A letter is a message that only one boot reads. Otherwise an attacker could record encrypted gossip and
// send it again after all nodes were stopped. Versions then begin anew, so an old edit would be the newest,
// and a key that was removed would be back. For the boot that it was sent to, a repeated letter has no news.
// An exchange of states can be repeated, but only has a digest: an old one costs a letter, or lets a joining
// node become active a moment before it knows all.
type Shared interface {
	Digest() uint64     // of all data
	Messages() [][]byte // all data, in messages of some megabytes at the most
	// Merge takes over a message, and reports whether anything in it was new. Messages may come in any order,
	// and more than once.
	Merge(message []byte) (news bool, err error)
}

// A sharedState is what this package adds to an exchange of states.
type sharedState struct {
	Gossip string `json:"gossip"` // address of the sender
	Boot   uint64 `json:"boot"`
	Digest uint64 `json:"digest"`

	Fetches    bool `json:"fetches,omitempty"`     // it fetches and serves pages
	CatchingUp bool `json:"catching_up,omitempty"` // it is joining, and may lack data
}

// A letter is on its way: with all data or a page to one node, or with some messages to all.
type letter struct {
	to       Member // boot and gossip address of the receiver; zero for all members
	purpose  purpose
	messages [][]byte // if it is for all members
	request  *request // if it is a page
}

// A purpose is the first byte of a letter. It is followed by the boot that the letter is for, and by a
// message. An empty message says that the sender has sent all its data.
type purpose byte

const (
	forOne purpose = iota // the receiver keeps the news to itself
	forAll                // the receiver tells all others what is new to it, since two halves of a cluster may have met
	// Older nodes would take these for messages, so they go only to nodes whose state has Fetches.
	forRequest
	forPage
)

// mostSpread is up to what size in bytes news are told on. Exchanges of states spread longer messages.
const mostSpread = 256 << 10

const letterHead = 1 + 8 // bytes

func seal(p purpose, boot uint64, message []byte) []byte {
	head := binary.BigEndian.AppendUint64([]byte{byte(p)}, boot)
	return append(head, message...)
}

// unseal opens a letter. It returns no message if that is for another boot, such as the one before a restart.
func unseal(data []byte, boot uint64) (p purpose, message []byte) {
	if len(data) < letterHead || binary.BigEndian.Uint64(data[1:]) != boot {
		return 0, nil
	}
	return purpose(data[0]), data[letterHead:]
}

// sharing is what memberlist calls with messages and states. To not block it, deliver sends the answers.
type sharing struct {
	*metaDelegate
	members *Members
	paged   Paged         // nil if Config.Shared is not one
	letters chan letter   // if it is full, letters are dropped, and the next exchange of states replaces them
	offered chan struct{} // signals that suppliers has grown

	mu        sync.Mutex      // guards what follows
	behind    bool            // this node has met a member with other data
	informed  bool            // this node has all the data of the members that it has met
	transfers int             // running transfers that a joining node waits for
	progress  time.Time       // when the wait of a joining node last started again
	retried   bool            // it has started again after a failure
	sending   map[uint64]bool // boots for which a letter with all data is queued or being sent
	suppliers []supplier      // members to fetch from
	asked     uint64          // id of the last request
	answer    chan page       // for its page; nil once that has come
}

func newSharing(m *Members) *sharing {
	paged, _ := m.config.Shared.(Paged)
	return &sharing{
		metaDelegate: (*metaDelegate)(&m.record), members: m, paged: paged,
		letters: make(chan letter, 256), offered: make(chan struct{}, 1), sending: map[uint64]bool{},
	}
}

func (s *sharing) LocalState(bool) []byte {
	shared := s.members.shared
	if shared == nil {
		return nil
	}
	data, err := json.Marshal(sharedState{
		Gossip:     s.members.Gossip(),
		Boot:       s.members.config.Boot,
		Fetches:    s.paged != nil,
		CatchingUp: s.isCatchingUp(),
		Digest:     shared.Digest(),
	})
	if err != nil {
		s.members.config.Logger.Error("state not exchanged", "error", err)
	}
	return data
}

func (s *sharing) MergeRemoteState(data []byte, join bool) {
	if s.members.shared == nil {
		return
	}
	var x sharedState
	if err := json.Unmarshal(data, &x); err != nil || x.Boot == 0 {
		return // from a program that shares nothing, or damaged
	}
	same := x.Digest == s.members.shared.Digest()
	s.mu.Lock()
	s.behind = s.behind || !same
	// Once behind, meeting a member with the same data does not help: it may be joining too.
	s.informed = s.informed || !s.behind
	s.mu.Unlock()
	switch {
	case same:
	case s.paged == nil || !x.Fetches:
		s.push(Member{Boot: x.Boot, Gossip: x.Gossip}, join)
	default:
		// A node that is catching up would mostly send back what it has just got. It says when it has caught up.
		if catchingUp := s.isCatchingUp(); catchingUp || !x.CatchingUp {
			s.offer(supplier{sharedState: x, owed: catchingUp})
		}
	}
}

// push sends all data to a member that does not fetch, unless that is under way.
func (s *sharing) push(to Member, join bool) {
	l := letter{to: to}
	if join {
		l.purpose = forAll
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sending[to.Boot] {
		return
	}
	queued := s.enqueue(l)
	if queued {
		s.sending[to.Boot] = true
	}
}

// enqueue reports whether there was room for the letter. It does not block.
func (s *sharing) enqueue(l letter) bool {
	select {
	case s.letters <- l:
		return true
	default:
		return false
	}
}

func (s *sharing) NotifyMsg(data []byte) {
	purpose, message := unseal(data, s.members.config.Boot)
	switch {
	case s.members.shared == nil || message == nil:
	case purpose == forRequest:
		s.refuse(s.receiveRequest(message))
	case purpose == forPage:
		s.refuse(s.receivePage(message))
	case len(message) == 0:
		s.inform()
	case purpose == forOne: // a stream of edits must not keep a joining node waiting
		s.merge(purpose, message)
	default:
		outcome := idle
		end := s.beginTransfer()
		if s.merge(purpose, message) {
			outcome = advanced
		}
		end(outcome)
	}
}

// merge takes over a message, and reports whether it had news.
func (s *sharing) merge(p purpose, message []byte) bool {
	news, err := s.members.shared.Merge(message)
	s.refuse(err)
	// A joining node tells nothing on: what is new to it is not new to the others.
	worthForwarding := news && p == forAll && len(message) <= mostSpread
	if worthForwarding && s.members.record.state() == Active {
		s.enqueue(letter{messages: [][]byte{bytes.Clone(message)}})
	}
	return news
}

// refuse records why a letter could not be read, unless err is nil.
func (s *sharing) refuse(err error) {
	if err != nil {
		s.members.config.Refused.Add("a member", refusals.Malformed, err) // memberlist does not say which
	}
}

// letterSenders is how many letters are sent at once: many nodes may join together, and each waits for one.
const letterSenders = 8

func (s *sharing) deliver(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case l := <-s.letters:
			s.send(l)
		}
	}
}

func (s *sharing) send(l letter) {
	switch {
	case l.to.Boot == 0:
		s.members.Tell(l.messages)
	case l.request != nil:
		s.members.tell(l.to, l.purpose, [][]byte{s.pageFor(l.request)})
	default:
		informed := s.isInformed() // before the data is read
		messages := s.members.shared.Messages()
		if informed {
			messages = append(messages, nil)
		}
		s.members.tell(l.to, l.purpose, messages)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sending, l.to.Boot)
	}
}

// Tell sends messages to the Shared of all members that are not dead. It returns once each of them has merged
// them, or could not be reached for some seconds. It returns the gossip addresses of the latter, which get
// the data after their next exchange of states.
func (m *Members) Tell(messages [][]byte) (missing []string) {
	var telling sync.WaitGroup
	var mu sync.Mutex
	for _, to := range m.record.present() {
		telling.Go(func() {
			if !m.tell(to, forOne, messages) {
				mu.Lock()
				defer mu.Unlock()
				missing = append(missing, to.Gossip)
			}
		})
	}
	telling.Wait()
	return missing
}

// tell sends messages to one member, and reports whether it has processed them all.
func (m *Members) tell(member Member, p purpose, messages [][]byte) bool {
	addr, err := netip.ParseAddrPort(member.Gossip)
	if err != nil {
		return false // no member has such an address
	}
	if m.record.isGone(nameOf(member.ID, member.Boot)) {
		return false
	}
	to := &memberlist.Node{Name: newsName, Addr: addr.Addr().AsSlice(), Port: addr.Port()}
	for _, message := range messages {
		if err := m.list.SendReliable(to, seal(p, member.Boot, message)); err != nil {
			m.config.Logger.Debug("message not sent, so the member gets it after an exchange of states", "to", member.Gossip, "error", err)
			return false
		}
	}
	return true
}

// Paged is a Shared whose data is divided into shards. Between two nodes that have one, the receiver drives the
// transfer: it fetches from one member at a time, and only the shards that differ.
//
//	exchange of states ── another digest? ── request with ShardDigests ──> Page
//	                                           ^── Merge <── page ──────────┘
//
// Requests and pages are letters, so only one boot reads them. A repeated request costs a page for the boot that sent
// it. A repeated page is dropped, since it answers no open request.
type Paged interface {
	Shared
	ShardDigests() []uint64
	// Page returns a message of some megabytes with shards that differ from theirs, or nil. The first page is from 0,
	// and each says where the next one begins: 0 after the last one.
	Page(theirs []uint64, from int) (message []byte, next int)
}

// A request asks a member for one page.
type request struct {
	Gossip  string   `json:"gossip"` // address of the sender
	Boot    uint64   `json:"boot"`
	ID      uint64   `json:"id"` // random
	Digests []uint64 `json:"digests"`
	From    int      `json:"from"`
}

// A page answers a request. In a letter it is a line of JSON, followed by the message.
type page struct {
	ID       uint64 `json:"id"`
	Next     int    `json:"next"`
	Informed bool   `json:"informed"`          // the sender has all data of the cluster
	Keyring  []byte `json:"keyring,omitempty"` // a message; it belongs to no shard
	message  []byte
}

const (
	mostRequestBytes = 64 << 10
	pageTimeout      = 3 * time.Second // from a request to its page; merging does not count
)

// A supplier is a member whose data differed from this node's in an exchange of states.
type supplier struct {
	sharedState
	owed bool // this node was catching up then, so the member has not fetched from it
}

// offer notes a member to fetch from. It replaces an earlier note of the same member.
func (s *sharing) offer(from supplier) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := slices.IndexFunc(s.suppliers, func(o supplier) bool { return o.Boot == from.Boot }); at >= 0 {
		s.suppliers[at] = from
	} else if len(s.suppliers) < fanout {
		s.suppliers = append(s.suppliers, from)
	}
	select {
	case s.offered <- struct{}{}:
	default:
	}
}

// nextSupplier removes and returns a member to fetch from, if possible one that has all data.
func (s *sharing) nextSupplier() (supplier, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.suppliers) == 0 {
		return supplier{}, false
	}
	at := max(0, slices.IndexFunc(s.suppliers, func(o supplier) bool { return !o.CatchingUp }))
	next := s.suppliers[at]
	s.suppliers = slices.Delete(s.suppliers, at, at+1)
	return next, true
}

// fetchAll fetches from one offered member after another, until ctx ends.
func (s *sharing) fetchAll(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.offered:
			s.drainSources(ctx)
		}
	}
}

// drainSources fetches from one queued member after another, until the queue is empty.
func (s *sharing) drainSources(ctx context.Context) {
	m := s.members
	// merged holds the digest of the last member that was fetched completely. Members with the same digest have nothing new.
	var merged []uint64
	hasUpdates := func(from supplier) bool {
		return from.Digest != m.shared.Digest() && !slices.Contains(merged, from.Digest)
	}
	for {
		from, ok := s.nextSupplier()
		if !ok || ctx.Err() != nil {
			return
		}
		if !s.isInformed() || hasUpdates(from) {
			if err := s.fetch(ctx, from); err != nil {
				m.config.Logger.Debug("shared data not fetched, so the rest follows an exchange of states", "from", from.Gossip, "error", err)
				continue
			}
			merged = []uint64{from.Digest}
		}
		if from.owed && s.isInformed() && from.Digest != m.shared.Digest() {
			// This node has data that the member lacks, and a push/pull makes the member fetch it. If this push/pull
			// fails, a periodic one does the same later.
			m.running.Go(func() { _ = m.exchange(ctx, from.Gossip) })
		}
	}
}

// fetch merges all pages of one member.
func (s *sharing) fetch(ctx context.Context, from supplier) error {
	outcome := failed
	end := s.beginTransfer()
	defer func() { end(outcome) }()
	ask := request{Gossip: s.members.Gossip(), Boot: s.members.config.Boot, Digests: s.paged.ShardDigests()}
	for {
		p, err := s.awaitPage(ctx, Member{Boot: from.Boot, Gossip: from.Gossip}, ask)
		if err != nil {
			return err
		}
		outcome = max(outcome, idle)
		for _, message := range [][]byte{p.Keyring, p.message} {
			if len(message) > 0 && s.merge(forAll, message) {
				outcome = advanced
			}
		}
		if p.Next <= ask.From {
			if p.Informed {
				s.inform()
			}
			return nil
		}
		ask.From = p.Next
	}
}

// awaitPage sends a request and returns its page.
func (s *sharing) awaitPage(ctx context.Context, from Member, ask request) (page, error) {
	ask.ID = rand.Uint64()
	answer := make(chan page, 1)
	s.mu.Lock()
	s.asked = ask.ID
	s.answer = answer
	s.mu.Unlock()
	data, _ := json.Marshal(ask) // cannot fail for this type
	if !s.members.tell(from, forRequest, [][]byte{data}) {
		return page{}, errors.New("the request was not delivered")
	}
	select {
	case p := <-answer:
		return p, nil
	case <-time.After(pageTimeout):
		return page{}, fmt.Errorf("no page came within %v", pageTimeout)
	case <-ctx.Done():
		return page{}, ctx.Err()
	}
}

// receivePage hands a page to the fetch that waits for it.
func (s *sharing) receivePage(data []byte) error {
	head, message, _ := bytes.Cut(data, []byte("\n"))
	var p page
	if err := json.Unmarshal(head, &p); err != nil {
		return fmt.Errorf("read page of shared data: %w", err)
	}
	p.message = bytes.Clone(message) // memberlist may reuse the buffer
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.answer != nil && p.ID == s.asked {
		s.answer <- p // has room for one
		s.answer = nil
	}
	return nil
}

// receiveRequest queues the answer to a request.
func (s *sharing) receiveRequest(data []byte) error {
	if len(data) > mostRequestBytes {
		return fmt.Errorf("read request for shared data: %d bytes: expected at most %d", len(data), mostRequestBytes)
	}
	var ask request
	if err := json.Unmarshal(data, &ask); err != nil {
		return fmt.Errorf("read request for shared data: %w", err)
	}
	if s.paged != nil && ask.Boot != 0 {
		s.enqueue(letter{to: Member{Boot: ask.Boot, Gossip: ask.Gossip}, purpose: forPage, request: &ask})
	}
	return nil
}

// pageFor returns the answer to a request.
func (s *sharing) pageFor(ask *request) []byte {
	p := page{ID: ask.ID, Informed: !s.isCatchingUp()} // before the data is read
	if keyring := s.members.config.Keyring; keyring != nil && ask.From == 0 {
		p.Keyring = keyring.message()
	}
	p.message, p.Next = s.paged.Page(ask.Digests, ask.From)
	head, _ := json.Marshal(p) // cannot fail for this type
	return slices.Concat(head, []byte("\n"), p.message)
}

// informTimeout is how long a joining node waits for the data that the others share, while none of it arrives.
const informTimeout = 3 * time.Second

// isInformed reports whether this node has the data of the others, or has waited long enough for it. Without
// that data it would decide by outdated limits.
func (s *sharing) isInformed() bool {
	met := s.members.record.exchangedAt()
	if s.members.shared == nil || s.members.record.state() != Joining || met.IsZero() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.informed {
		return true
	}
	timedOut := time.Since(met) > informTimeout && time.Since(s.progress) > informTimeout
	return s.transfers == 0 && timedOut
}

// isCatchingUp reports whether this node may lack data that the others have. Unlike isInformed, it does not take a
// joining node that has met nobody yet for the first of a cluster.
func (s *sharing) isCatchingUp() bool {
	awaitsFirstContact := s.members.record.state() == Joining && s.members.record.exchangedAt().IsZero()
	return awaitsFirstContact || !s.isInformed()
}

// AwaitsShared reports whether this node lacks the Shared of the others, and can expect it soon. It cannot if it has tried its seeds
// and reached none.
func (m *Members) AwaitsShared() bool {
	inVain := m.triedSeeds.Load() && m.record.exchangedAt().IsZero()
	return !inVain && m.sharing.isCatchingUp()
}

// needsSupplier reports whether this node lacks data, and none is on its way.
func (s *sharing) needsSupplier() bool {
	informed := s.isInformed()
	s.mu.Lock()
	defer s.mu.Unlock()
	return !informed && s.transfers == 0
}

// inform notes that a member with all data has sent all of it.
func (s *sharing) inform() {
	s.mu.Lock()
	s.informed = true
	s.mu.Unlock()
	s.members.record.poke()
}

// An outcome says how a transfer of data to this node has ended.
type outcome int

const (
	failed   outcome = iota // nothing arrived
	idle                    // nothing was new
	advanced                // something was new
)

// beginTransfer keeps a joining node waiting until the returned function is called, unless its wait is over already.
// News start the wait again. So does the first failure, to give another member a turn.
func (s *sharing) beginTransfer() (end func(outcome)) {
	if s.isInformed() {
		return func(outcome) {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transfers++
	return func(o outcome) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.transfers--
		firstFailure := o == failed && !s.retried
		if o == advanced || firstFailure {
			s.progress = time.Now()
		}
		if firstFailure {
			s.retried = true
		}
	}
}
