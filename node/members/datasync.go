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

// Shared is data that is replicated to every node, such as limits and gossip keys. A node sends each update to all
// other nodes at once. To repair missed updates, nodes compare digests in every push/pull (memberlist's periodic state
// exchange). If the digests differ, they send each other all their data, or only the differing parts if both implement
// [Paged]:
//
//	update ─────> Tell ─────────────> one message to each member ──> Merge
//	push/pull ──> digests differ? ──> Messages, sent to that node ──> Merge
//
// Each message travels in an envelope that names the receiver's incarnation, and other incarnations ignore it.
// Otherwise an attacker could record encrypted gossip and replay it after a full cluster restart. Versions start over
// then, so an old edit would count as the newest, and a removed key would come back. Replaying a message to the same
// incarnation has no effect, since that has already merged it.
//
// A push/pull can be replayed, but carries only a digest. At worst, a replay causes an unneeded transfer, or lets a
// joining node become active a moment before it has all the data.
type Shared interface {
	Digest() uint64     // a hash of all the data
	Messages() [][]byte // all the data, split into messages of at most a few megabytes
	// Merge applies a message, and reports whether it contained anything new. Messages may arrive in any order, and
	// more than once.
	Merge(message []byte) (news bool, err error)
}

// A syncState is the payload that this package adds to each push/pull, so that the two nodes can compare their Shared
// data.
type syncState struct {
	Gossip      string `json:"gossip"` // the sender's gossip address
	Incarnation uint64 `json:"boot"`
	Digest      uint64 `json:"digest"`

	Paged      bool `json:"fetches,omitempty"`     // the sender can transfer its Shared data page by page: see [Paged]
	CatchingUp bool `json:"catching_up,omitempty"` // the sender is joining, and may lack some of the Shared data
}

// An outgoing is a queued send. It is one of three things: all [Shared] data for one member, one page of it for one
// member, or some updates for all members.
type outgoing struct {
	to       Member // the receiver's incarnation and gossip address; zero for a broadcast
	kind     messageKind
	messages [][]byte     // the messages to send; only set for a broadcast
	request  *pageRequest // the request to respond to; only set when sending a page
}

// A messageKind is the first byte of the envelope in which Shared data is sent. The receiver's incarnation and the
// message follow. An update with an empty message marks the end of a transfer of all data.
type messageKind byte

const (
	// kindUpdate is data that the receiver merges and does not forward.
	kindUpdate messageKind = iota
	// kindUpdateAndForward is data that the receiver merges and, if any of it was new, forwards to all members. The
	// sender may come from the other side of a network partition that has just healed.
	kindUpdateAndForward
	// Older nodes would mistake the next two kinds for updates, so they are only sent to nodes that have announced
	// support for [Paged] transfers.
	kindPageRequest
	kindPage
)

// maxForwardBytes is the size of the largest update that a receiver forwards to all members. Larger ones spread more
// slowly, when two nodes periodically compare their data.
const maxForwardBytes = 256 << 10

const envelopeHeaderBytes = 1 + 8 // the kind and the receiver's incarnation

func encodeEnvelope(kind messageKind, incarnation uint64, message []byte) []byte {
	header := binary.BigEndian.AppendUint64([]byte{byte(kind)}, incarnation)
	return append(header, message...)
}

// decodeEnvelope returns the kind and the message in an envelope. The message is nil if the envelope is truncated or is
// for another incarnation, such as this node before a restart.
func decodeEnvelope(data []byte, incarnation uint64) (kind messageKind, message []byte) {
	if len(data) < envelopeHeaderBytes || binary.BigEndian.Uint64(data[1:]) != incarnation {
		return 0, nil
	}
	return messageKind(data[0]), data[envelopeHeaderBytes:]
}

// A syncer replicates the Shared data. It is memberlist's Delegate, and so receives messages and push/pull payloads.
// Those callbacks must not block, so they queue their responses for sendLoop.
type syncer struct {
	*metaDelegate
	members     *Members
	paged       Paged         // nil if Config.Shared does not implement Paged
	outbox      chan outgoing // when full, sends are dropped; the next periodic state exchange repairs that
	sourceAdded chan struct{} // wakes fetchLoop when a member has been queued to fetch data from

	mu             sync.Mutex      // guards what follows
	sawOtherDigest bool            // a member has reported data that differs from this node's
	synced         bool            // this node has completed its initial sync of the shared data
	transfers      int             // number of running downloads of shared data; a joining node waits for them
	lastProgress   time.Time       // when a download last restarted a joining node's wait for the data (syncTimeout)
	retried        bool            // set once a failed download has restarted syncTimeout; later failures do not
	pushing        map[uint64]bool // incarnations to which all shared data is being sent, or is queued
	sources        []fetchSource   // queue of members to fetch differing shared data from
	requestID      uint64          // id of the latest page request
	response       chan page       // receives the page for requestID; nil once the page has arrived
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
		return // the payload is empty or malformed
	}
	same := remote.Digest == s.members.shared.Digest()
	s.mu.Lock()
	s.sawOtherDigest = s.sawOtherDigest || !same
	// A matching digest completes the initial sync only if no member has reported a different one. Otherwise the
	// matching member may be joining too, and lack the same data.
	s.synced = s.synced || !s.sawOtherDigest
	s.mu.Unlock()
	switch {
	case same:
	case s.paged == nil || !remote.Paged:
		s.pushAll(Member{Boot: remote.Incarnation, Gossip: remote.Gossip}, join)
	default:
		// Do not fetch from a member that is joining and may still lack data, unless this node is in the same state:
		// the member would mostly send back what it has just received. It starts another push/pull if it has more data
		// once it has caught up.
		if catchingUp := s.isCatchingUp(); catchingUp || !remote.CatchingUp {
			s.addSource(fetchSource{syncState: remote, needsPushPull: catchingUp})
		}
	}
}

// pushAll queues all Shared data for sending to a member, unless that is already under way. It is the fallback if
// either node cannot transfer only the differing parts (see [Paged]).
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

// enqueue adds a send to the outbox without blocking, and reports whether there was room.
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
	case kind == kindUpdate: // a joining node does not wait for these, or constant edits would keep it from becoming active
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

// merge applies a message to the Shared data, forwards it if its kind says so, and reports whether it contained
// anything new.
func (s *syncer) merge(kind messageKind, message []byte) bool {
	updated, err := s.members.shared.Merge(message)
	s.reportMalformed(err)
	// Only an active node forwards updates. What is new to a joining node is not new to the others.
	worthForwarding := updated && kind == kindUpdateAndForward && len(message) <= maxForwardBytes
	if worthForwarding && s.members.table.state() == Active {
		s.enqueue(outgoing{messages: [][]byte{bytes.Clone(message)}})
	}
	return updated
}

// reportMalformed records why a message could not be decoded or merged. It does nothing if err is nil.
func (s *syncer) reportMalformed(err error) {
	if err != nil {
		s.members.config.Refused.Add("a member", refusals.Malformed, err) // memberlist does not identify the sender
	}
}

// sendWorkers is the number of concurrent sends. Many nodes may join at once, and each of them waits for its copy of
// the Shared data.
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
		synced := s.isSynced() // read before the data, or incomplete data could be marked as complete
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

// Tell sends messages to all live members, which pass them to Shared.Merge. It returns when each member has processed
// them, has failed, or has timed out after a few seconds. The result lists the gossip addresses of the members that
// failed or timed out. They get the data after their next periodic state exchange.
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

// sendTo sends messages to one member in order, and reports whether the member has processed them all. It leaves
// out the keyring if it could travel in plain text. A member with keys gets it after a later push/pull.
func (m *Members) sendTo(member Member, kind messageKind, messages [][]byte) bool {
	addr, err := netip.ParseAddrPort(member.Gossip)
	if err != nil {
		return false // not a valid gossip address
	}
	if m.table.isGone(memberlistName(member.ID, member.Boot)) {
		return false
	}
	to := &memberlist.Node{Name: syncReceiverName, Addr: addr.Addr().AsSlice(), Port: addr.Port()}
	for _, message := range messages {
		if isKeyring(message) && !m.encryptsFor(member.Gossip) {
			continue
		}
		if err := m.list.SendReliable(to, encodeEnvelope(kind, member.Boot, message)); err != nil {
			m.config.Logger.Debug("message not sent, so the member gets it after an exchange of states", "to", member.Gossip, "error", err)
			return false
		}
	}
	return true
}

// Paged is a Shared whose data is divided into shards. If two nodes both implement it, the receiver drives the
// transfer. It fetches from one member at a time, and only the shards that differ:
//
//	push/pull ──> digests differ? ──> request with ShardDigests ──> Page
//	                                     ^── Merge <── page ─────────┘
//
// Like other messages, requests and pages are addressed to one incarnation. Replaying a request only causes another
// page to be sent to the original requester. A replayed page is dropped, since it matches no pending request.
type Paged interface {
	Shared
	ShardDigests() []uint64
	// Page returns a message of up to a few megabytes with the shards whose digests differ from the requester's (theirs), or
	// nil if there are none. from is 0 for the first page, and then the previous call's next. After the last page, next is 0.
	Page(theirs []uint64, from int) (message []byte, next int)
}

// A pageRequest requests one page of Shared data from a member.
type pageRequest struct {
	Gossip      string   `json:"gossip"` // the requester's gossip address
	Incarnation uint64   `json:"boot"`
	ID          uint64   `json:"id"` // random; the page repeats it
	Digests     []uint64 `json:"digests"`
	From        int      `json:"from"`
}

// A page is the response to a pageRequest. It is encoded as one line of JSON, followed by the message.
type page struct {
	ID      uint64 `json:"id"`
	Next    int    `json:"next"`
	Synced  bool   `json:"informed"`          // the sender has all of the cluster's Shared data
	Keyring []byte `json:"keyring,omitempty"` // the encoded gossip keys, which are not part of the paged data
	message []byte
}

const (
	maxRequestBytes = 64 << 10
	pageTimeout     = 3 * time.Second // how long to wait for a requested page; excludes the time to merge it
)

// A fetchSource is a member to fetch from, because a push/pull showed that its data differs from this node's.
type fetchSource struct {
	syncState
	needsPushPull bool // set if the member did not fetch from this node, which was joining; a later push/pull makes it fetch
}

// addSource queues a member to fetch from, unless the queue is full. It replaces an earlier entry for the same member.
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

// nextSource removes a member from the fetch queue and returns it. It prefers members that are not still waiting for
// the shared data themselves.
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

// fetchLoop fetches from the members that addSource queues, until ctx is canceled.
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

// fetch downloads, page by page, the parts of a member's Shared data that differ from this node's, and merges them.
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

// requestPage sends a page request to a member, and waits for the page.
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

// receivePage decodes a page and passes it to the waiting requestPage. It drops a page that matches no pending request.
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
		s.response <- p // does not block: the channel buffers one page
		s.response = nil
	}
	return nil
}

// receiveRequest decodes a page request, and queues the response.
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

// pageFor builds the encoded page that responds to a request.
func (s *syncer) pageFor(request *pageRequest) []byte {
	// Compute Synced before reading the data, or a page built from incomplete data could be marked as complete.
	p := page{ID: request.ID, Synced: !s.isCatchingUp()}
	if keyring := s.members.config.Keyring; keyring != nil && request.From == 0 && s.members.encryptsFor(request.Gossip) {
		p.Keyring = keyring.message()
	}
	p.message, p.Next = s.paged.Page(request.Digests, request.From)
	header, _ := json.Marshal(p) // cannot fail for this type
	return slices.Concat(header, []byte("\n"), p.message)
}

// syncTimeout is how long a joining node waits for the shared data while no transfer makes progress.
const syncTimeout = 3 * time.Second

// isSynced reports whether this node need not wait for the shared data: it has received it, or the wait has timed out.
// A node that became active without the data would enforce outdated limits. Only a joining node that has exchanged
// member lists with another node ever waits.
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

// isCatchingUp reports whether this node may lack data that other nodes have. Unlike isSynced, it does not assume that
// a joining node without any contact so far is the first node of its cluster.
func (s *syncer) isCatchingUp() bool {
	awaitsFirstContact := s.members.table.state() == Joining && s.members.table.firstPushPullAt().IsZero()
	return awaitsFirstContact || !s.isSynced()
}

// AwaitsShared reports whether this node still lacks the cluster's Shared data and can expect it soon. It cannot expect
// the data if it has tried its seeds and reached none.
func (m *Members) AwaitsShared() bool {
	seedsUnreachable := m.triedSeeds.Load() && m.table.firstPushPullAt().IsZero()
	return !seedsUnreachable && m.syncer.isCatchingUp()
}

// needsSource reports whether this node is waiting for the shared data, but is not receiving it from any member.
func (s *syncer) needsSource() bool {
	synced := s.isSynced()
	s.mu.Lock()
	defer s.mu.Unlock()
	return !synced && s.transfers == 0
}

// markSynced records that this node has received all the Shared data from a member that had all of it.
func (s *syncer) markSynced() {
	s.mu.Lock()
	s.synced = true
	s.mu.Unlock()
	s.members.table.notifyChanged()
}

// A transferResult says how a transfer of shared data to this node has ended.
type transferResult int

const (
	transferFailed    transferResult = iota // nothing arrived
	transferUnchanged                       // data arrived, but none of it was new
	transferUpdated                         // new data arrived
)

// beginTransfer keeps a joining node from becoming active until the returned function is called, unless the node has
// already stopped waiting for the shared data. A transfer that brings new data restarts syncTimeout. So does the first
// failed transfer, which leaves time to try another member.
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
