package members

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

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
	m := s.members
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.offered:
		}
		var merged []uint64 // digest of the last supplier that was fetched completely; others with the same have no news
		for from, ok := s.nextSupplier(); ok && ctx.Err() == nil; from, ok = s.nextSupplier() {
			if !s.isInformed() || from.Digest != m.shared.Digest() && !slices.Contains(merged, from.Digest) {
				if err := s.fetch(ctx, from); err != nil {
					m.config.Logger.Debug("shared data not fetched, so the rest follows an exchange of states", "from", from.Gossip, "error", err)
					continue
				}
				merged = []uint64{from.Digest}
			}
			if from.owed && s.isInformed() && from.Digest != m.shared.Digest() {
				// This node has news for the member. If the exchange fails, a later one brings them.
				m.running.Go(func() { _ = m.exchange(ctx, from.Gossip) })
			}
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
	s.asked, s.answer = ask.ID, answer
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
