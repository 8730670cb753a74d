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
type syncState struct {
	Gossip      string `json:"gossip"` // address of the sender
	Incarnation uint64 `json:"boot"`
	Digest      uint64 `json:"digest"`

	Paged      bool `json:"fetches,omitempty"`     // it fetches and serves pages
	CatchingUp bool `json:"catching_up,omitempty"` // it is joining, and may lack data
}

// A letter is on its way: with all data or a page to one node, or with some messages to all.
type outgoing struct {
	to       Member // boot and gossip address of the receiver; zero for all members
	kind     messageKind
	messages [][]byte     // if it is for all members
	request  *pageRequest // if it is a page
}

// A purpose is the first byte of a letter. It is followed by the boot that the letter is for, and by a
// message. An empty message says that the sender has sent all its data.
type messageKind byte

const (
	kindUpdate           messageKind = iota // the receiver keeps the news to itself
	kindUpdateAndForward                    // the receiver tells all others what is new to it, since two halves of a cluster may have met
	// Older nodes would take these for messages, so they go only to nodes whose state has Fetches.
	kindPageRequest
	kindPage
)

// mostSpread is up to what size in bytes news are told on. Exchanges of states spread longer messages.
const maxForwardBytes = 256 << 10

const envelopeHeaderBytes = 1 + 8 // bytes

func encodeEnvelope(kind messageKind, incarnation uint64, message []byte) []byte {
	header := binary.BigEndian.AppendUint64([]byte{byte(kind)}, incarnation)
	return append(header, message...)
}

// unseal opens a letter. It returns no message if that is for another boot, such as the one before a restart.
func decodeEnvelope(data []byte, incarnation uint64) (kind messageKind, message []byte) {
	if len(data) < envelopeHeaderBytes || binary.BigEndian.Uint64(data[1:]) != incarnation {
		return 0, nil
	}
	return messageKind(data[0]), data[envelopeHeaderBytes:]
}

// sharing is what memberlist calls with messages and states. To not block it, deliver sends the answers.
type syncer struct {
	*metaDelegate
	members     *Members
	paged       Paged         // nil if Config.Shared is not one
	outbox      chan outgoing // if it is full, letters are dropped, and the next exchange of states replaces them
	sourceAdded chan struct{} // signals that suppliers has grown

	mu             sync.Mutex      // guards what follows
	sawOtherDigest bool            // this node has met a member with other data
	synced         bool            // this node has all the data of the members that it has met
	transfers      int             // running transfers that a joining node waits for
	lastProgress   time.Time       // when the wait of a joining node last started again
	retried        bool            // it has started again after a failure
	pushing        map[uint64]bool // boots for which a letter with all data is queued or being sent
	sources        []fetchSource   // members to fetch from
	requestID      uint64          // id of the last request
	response       chan page       // for its page; nil once that has come
}

func newSyncer(m *Members) *syncer {
	paged, _ := m.config.Shared.(Paged)
	return &syncer{
		metaDelegate: (*metaDelegate)(&m.table), members: m, paged: paged,
		outbox: make(chan outgoing, 256), sourceAdded: make(chan struct{}, 1), pushing: map[uint64]bool{},
	}
}

func (s *syncer) LocalState(bool) []byte {
	shared := s.members.shared
	if shared == nil {
		return nil
	}
	data, err := json.Marshal(syncState{
		Gossip:      s.members.Gossip(),
		Incarnation: s.members.config.Boot,
		Paged:       s.paged != nil,
		CatchingUp:  s.isCatchingUp(),
		Digest:      shared.Digest(),
	})
	if err != nil {
		s.members.config.Logger.Error("state not exchanged", "error", err)
	}
	return data
}

func (s *syncer) MergeRemoteState(data []byte, join bool) {
	if s.members.shared == nil {
		return
	}
	var remote syncState
	if err := json.Unmarshal(data, &remote); err != nil || remote.Incarnation == 0 {
		return // from a program that shares nothing, or damaged
	}
	same := remote.Digest == s.members.shared.Digest()
	s.mu.Lock()
	s.sawOtherDigest = s.sawOtherDigest || !same
	// Once behind, meeting a member with the same data does not help: it may be joining too.
	s.synced = s.synced || !s.sawOtherDigest
	s.mu.Unlock()
	switch {
	case same:
	case s.paged == nil || !remote.Paged:
		s.pushAll(Member{Boot: remote.Incarnation, Gossip: remote.Gossip}, join)
	default:
		// A node that is catching up would mostly send back what it has just got. It says when it has caught up.
		if catchingUp := s.isCatchingUp(); catchingUp || !remote.CatchingUp {
			s.addSource(fetchSource{syncState: remote, needsPushPull: catchingUp})
		}
	}
}

// push sends all data to a member that does not fetch, unless that is under way.
func (s *syncer) pushAll(to Member, join bool) {
	out := outgoing{to: to}
	if join {
		out.kind = kindUpdateAndForward
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pushing[to.Boot] {
		return
	}
	queued := s.enqueue(out)
	if queued {
		s.pushing[to.Boot] = true
	}
}

// enqueue reports whether there was room for the letter. It does not block.
func (s *syncer) enqueue(out outgoing) bool {
	select {
	case s.outbox <- out:
		return true
	default:
		return false
	}
}

func (s *syncer) NotifyMsg(data []byte) {
	kind, message := decodeEnvelope(data, s.members.config.Boot)
	switch {
	case s.members.shared == nil || message == nil:
	case kind == kindPageRequest:
		s.reportMalformed(s.receiveRequest(message))
	case kind == kindPage:
		s.reportMalformed(s.receivePage(message))
	case len(message) == 0:
		s.markSynced()
	case kind == kindUpdate: // a stream of edits must not keep a joining node waiting
		s.merge(kind, message)
	default:
		result := transferUnchanged
		end := s.beginTransfer()
		if s.merge(kind, message) {
			result = transferUpdated
		}
		end(result)
	}
}

// merge takes over a message, and reports whether it had news.
func (s *syncer) merge(kind messageKind, message []byte) bool {
	updated, err := s.members.shared.Merge(message)
	s.reportMalformed(err)
	// A joining node tells nothing on: what is new to it is not new to the others.
	worthForwarding := updated && kind == kindUpdateAndForward && len(message) <= maxForwardBytes
	if worthForwarding && s.members.table.state() == Active {
		s.enqueue(outgoing{messages: [][]byte{bytes.Clone(message)}})
	}
	return updated
}

// refuse records why a letter could not be read, unless err is nil.
func (s *syncer) reportMalformed(err error) {
	if err != nil {
		s.members.config.Refused.Add("a member", refusals.Malformed, err) // memberlist does not say which
	}
}

// letterSenders is how many letters are sent at once: many nodes may join together, and each waits for one.
const sendWorkers = 8

func (s *syncer) sendLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case out := <-s.outbox:
			s.send(out)
		}
	}
}

func (s *syncer) send(out outgoing) {
	switch {
	case out.to.Boot == 0:
		s.members.Tell(out.messages)
	case out.request != nil:
		s.members.sendTo(out.to, out.kind, [][]byte{s.pageFor(out.request)})
	default:
		synced := s.isSynced() // before the data is read
		messages := s.members.shared.Messages()
		if synced {
			messages = append(messages, nil)
		}
		s.members.sendTo(out.to, out.kind, messages)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pushing, out.to.Boot)
	}
}

// Tell sends messages to the Shared of all members that are not dead. It returns once each of them has merged
// them, or could not be reached for some seconds. It returns the gossip addresses of the latter, which get
// the data after their next exchange of states.
func (m *Members) Tell(messages [][]byte) (missing []string) {
	var sends sync.WaitGroup
	var mu sync.Mutex
	for _, to := range m.table.liveMembers() {
		sends.Go(func() {
			if !m.sendTo(to, kindUpdate, messages) {
				mu.Lock()
				defer mu.Unlock()
				missing = append(missing, to.Gossip)
			}
		})
	}
	sends.Wait()
	return missing
}

// tell sends messages to one member, and reports whether it has processed them all.
func (m *Members) sendTo(member Member, kind messageKind, messages [][]byte) bool {
	addr, err := netip.ParseAddrPort(member.Gossip)
	if err != nil {
		return false // no member has such an address
	}
	if m.table.isGone(memberlistName(member.ID, member.Boot)) {
		return false
	}
	to := &memberlist.Node{Name: syncReceiverName, Addr: addr.Addr().AsSlice(), Port: addr.Port()}
	for _, message := range messages {
		if err := m.list.SendReliable(to, encodeEnvelope(kind, member.Boot, message)); err != nil {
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
type pageRequest struct {
	Gossip      string   `json:"gossip"` // address of the sender
	Incarnation uint64   `json:"boot"`
	ID          uint64   `json:"id"` // random
	Digests     []uint64 `json:"digests"`
	From        int      `json:"from"`
}

// A page answers a request. In a letter it is a line of JSON, followed by the message.
type page struct {
	ID      uint64 `json:"id"`
	Next    int    `json:"next"`
	Synced  bool   `json:"informed"`          // the sender has all data of the cluster
	Keyring []byte `json:"keyring,omitempty"` // a message; it belongs to no shard
	message []byte
}

const (
	maxRequestBytes = 64 << 10
	pageTimeout     = 3 * time.Second // from a request to its page; merging does not count
)

// A supplier is a member whose data differed from this node's in an exchange of states.
type fetchSource struct {
	syncState
	needsPushPull bool // this node was catching up then, so the member has not fetched from it
}

// offer notes a member to fetch from. It replaces an earlier note of the same member.
func (s *syncer) addSource(from fetchSource) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := slices.IndexFunc(s.sources, func(o fetchSource) bool { return o.Incarnation == from.Incarnation }); at >= 0 {
		s.sources[at] = from
	} else if len(s.sources) < fanout {
		s.sources = append(s.sources, from)
	}
	select {
	case s.sourceAdded <- struct{}{}:
	default:
	}
}

// nextSupplier removes and returns a member to fetch from, if possible one that has all data.
func (s *syncer) nextSource() (fetchSource, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sources) == 0 {
		return fetchSource{}, false
	}
	at := max(0, slices.IndexFunc(s.sources, func(o fetchSource) bool { return !o.CatchingUp }))
	next := s.sources[at]
	s.sources = slices.Delete(s.sources, at, at+1)
	return next, true
}

// fetchAll fetches from one offered member after another, until ctx ends.
func (s *syncer) fetchLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.sourceAdded:
			s.drainSources(ctx)
		}
	}
}

// drainSources fetches from one queued member after another, until the queue is empty.
func (s *syncer) drainSources(ctx context.Context) {
	m := s.members
	// merged holds the digest of the last member that was fetched completely. Members with the same digest have nothing new.
	var merged []uint64
	hasUpdates := func(from fetchSource) bool {
		return from.Digest != m.shared.Digest() && !slices.Contains(merged, from.Digest)
	}
	for {
		from, ok := s.nextSource()
		if !ok || ctx.Err() != nil {
			return
		}
		if !s.isSynced() || hasUpdates(from) {
			if err := s.fetch(ctx, from); err != nil {
				m.config.Logger.Debug("shared data not fetched, so the rest follows an exchange of states", "from", from.Gossip, "error", err)
				continue
			}
			merged = []uint64{from.Digest}
		}
		if from.needsPushPull && s.isSynced() && from.Digest != m.shared.Digest() {
			// This node has data that the member lacks, and a push/pull makes the member fetch it. If this push/pull
			// fails, a periodic one does the same later.
			m.workers.Go(func() { _ = m.pushPull(ctx, from.Gossip) })
		}
	}
}

// fetch merges all pages of one member.
func (s *syncer) fetch(ctx context.Context, from fetchSource) error {
	result := transferFailed
	end := s.beginTransfer()
	defer func() { end(result) }()
	request := pageRequest{Gossip: s.members.Gossip(), Incarnation: s.members.config.Boot, Digests: s.paged.ShardDigests()}
	for {
		p, err := s.requestPage(ctx, Member{Boot: from.Incarnation, Gossip: from.Gossip}, request)
		if err != nil {
			return err
		}
		result = max(result, transferUnchanged)
		for _, message := range [][]byte{p.Keyring, p.message} {
			if len(message) > 0 && s.merge(kindUpdateAndForward, message) {
				result = transferUpdated
			}
		}
		if p.Next <= request.From {
			if p.Synced {
				s.markSynced()
			}
			return nil
		}
		request.From = p.Next
	}
}

// awaitPage sends a request and returns its page.
func (s *syncer) requestPage(ctx context.Context, from Member, request pageRequest) (page, error) {
	request.ID = rand.Uint64()
	response := make(chan page, 1)
	s.mu.Lock()
	s.requestID = request.ID
	s.response = response
	s.mu.Unlock()
	data, _ := json.Marshal(request) // cannot fail for this type
	if !s.members.sendTo(from, kindPageRequest, [][]byte{data}) {
		return page{}, errors.New("the request was not delivered")
	}
	select {
	case p := <-response:
		return p, nil
	case <-time.After(pageTimeout):
		return page{}, fmt.Errorf("no page came within %v", pageTimeout)
	case <-ctx.Done():
		return page{}, ctx.Err()
	}
}

// receivePage hands a page to the fetch that waits for it.
func (s *syncer) receivePage(data []byte) error {
	header, message, _ := bytes.Cut(data, []byte("\n"))
	var p page
	if err := json.Unmarshal(header, &p); err != nil {
		return fmt.Errorf("read page of shared data: %w", err)
	}
	p.message = bytes.Clone(message) // memberlist may reuse the buffer
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.response != nil && p.ID == s.requestID {
		s.response <- p // has room for one
		s.response = nil
	}
	return nil
}

// receiveRequest queues the answer to a request.
func (s *syncer) receiveRequest(data []byte) error {
	if len(data) > maxRequestBytes {
		return fmt.Errorf("read request for shared data: %d bytes: expected at most %d", len(data), maxRequestBytes)
	}
	var request pageRequest
	if err := json.Unmarshal(data, &request); err != nil {
		return fmt.Errorf("read request for shared data: %w", err)
	}
	if s.paged != nil && request.Incarnation != 0 {
		s.enqueue(outgoing{to: Member{Boot: request.Incarnation, Gossip: request.Gossip}, kind: kindPage, request: &request})
	}
	return nil
}

// pageFor returns the answer to a request.
func (s *syncer) pageFor(request *pageRequest) []byte {
	p := page{ID: request.ID, Synced: !s.isCatchingUp()} // before the data is read
	if keyring := s.members.config.Keyring; keyring != nil && request.From == 0 {
		p.Keyring = keyring.message()
	}
	p.message, p.Next = s.paged.Page(request.Digests, request.From)
	header, _ := json.Marshal(p) // cannot fail for this type
	return slices.Concat(header, []byte("\n"), p.message)
}

// informTimeout is how long a joining node waits for the data that the others share, while none of it arrives.
const syncTimeout = 3 * time.Second

// isInformed reports whether this node has the data of the others, or has waited long enough for it. Without
// that data it would decide by outdated limits.
func (s *syncer) isSynced() bool {
	firstPushPull := s.members.table.firstPushPullAt()
	if s.members.shared == nil || s.members.table.state() != Joining || firstPushPull.IsZero() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.synced {
		return true
	}
	timedOut := time.Since(firstPushPull) > syncTimeout && time.Since(s.lastProgress) > syncTimeout
	return s.transfers == 0 && timedOut
}

// isCatchingUp reports whether this node may lack data that the others have. Unlike isInformed, it does not take a
// joining node that has met nobody yet for the first of a cluster.
func (s *syncer) isCatchingUp() bool {
	awaitsFirstContact := s.members.table.state() == Joining && s.members.table.firstPushPullAt().IsZero()
	return awaitsFirstContact || !s.isSynced()
}

// AwaitsShared reports whether this node lacks the Shared of the others, and can expect it soon. It cannot if it has tried its seeds
// and reached none.
func (m *Members) AwaitsShared() bool {
	seedsUnreachable := m.triedSeeds.Load() && m.table.firstPushPullAt().IsZero()
	return !seedsUnreachable && m.syncer.isCatchingUp()
}

// needsSupplier reports whether this node lacks data, and none is on its way.
func (s *syncer) needsSource() bool {
	synced := s.isSynced()
	s.mu.Lock()
	defer s.mu.Unlock()
	return !synced && s.transfers == 0
}

// inform notes that a member with all data has sent all of it.
func (s *syncer) markSynced() {
	s.mu.Lock()
	s.synced = true
	s.mu.Unlock()
	s.members.table.notifyChanged()
}

// An outcome says how a transfer of data to this node has ended.
type transferResult int

const (
	transferFailed    transferResult = iota // nothing arrived
	transferUnchanged                       // nothing was new
	transferUpdated                         // something was new
)

// beginTransfer keeps a joining node waiting until the returned function is called, unless its wait is over already.
// News start the wait again. So does the first failure, to give another member a turn.
func (s *syncer) beginTransfer() (end func(transferResult)) {
	if s.isSynced() {
		return func(transferResult) {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transfers++
	return func(result transferResult) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.transfers--
		firstFailure := result == transferFailed && !s.retried
		if result == transferUpdated || firstFailure {
			s.lastProgress = time.Now()
		}
		if firstFailure {
			s.retried = true
		}
	}
}
