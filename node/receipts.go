package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tokenring/tokenring/bucket"
)

// This file is the receiver's side of once.go.

// A receipt says what this node has done with the id of an operation. It takes two bits.
type receipt uint8

const (
	unseen   receipt = iota // or denied, which changes nothing
	deciding                // earlier in the same message
	applied
	declined // the sender may have given the operation to another owner
)

const (
	pageIDs     = 4096
	mostPages   = 512 // of a stream: two million ids in 512 KiB
	mostStreams = 8192
	// forgetAfter is the idle time after which a stream is dropped. It counts rounds of settle, so that a stall of this
	// node does not age the stream.
	forgetAfter = int32(10 * doubtFor / settleEvery)
)

var errForgotten = errors.New("the id of the operation is too old to tell whether it was applied")

// receipts has a receiptBook for each stream of ids.
type receipts struct {
	mu    sync.RWMutex // guards books
	books map[uint64]*receiptBook
}

// A receiptBook has the receipts of the latest ids of one stream.
type receiptBook struct {
	idle atomic.Int32 // rounds of settle since its last use

	mu    sync.Mutex // guards pages; held while operations are applied, so that two copies of one cannot overlap
	pages [mostPages]*receiptPage
}

type receiptPage struct {
	number uint64
	bits   [pageIDs / 4]receipt
}

func (r *receipts) of(stream uint64) *receiptBook {
	r.mu.RLock()
	book := r.books[stream]
	r.mu.RUnlock()
	if book != nil {
		book.idle.Store(0)
		return book
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if book = r.books[stream]; book == nil {
		if book = new(receiptBook); len(r.books) < mostStreams { // no cluster has as many nodes
			r.books[stream] = book
		}
	}
	return book
}

func (r *receipts) age() {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.books, func(_ uint64, book *receiptBook) bool { return book.idle.Add(1) > forgetAfter })
}

// page returns the page of an id, or nil if a newer one has replaced it.
func (b *receiptBook) page(seq uint64) *receiptPage {
	number := seq / pageIDs
	p := &b.pages[number%mostPages]
	if *p == nil || (*p).number < number {
		*p = &receiptPage{number: number}
	}
	if (*p).number > number {
		return nil
	}
	return *p
}

func (p *receiptPage) get(seq uint64) receipt { return p.bits[seq%pageIDs/4] >> (seq % 4 * 2) & 3 }

func (p *receiptPage) set(seq uint64, r receipt) {
	p.bits[seq%pageIDs/4] ^= (p.get(seq) ^ r) << (seq % 4 * 2)
}

// begin marks the leading takes that can be decided together, and returns how many these are. They have no id, or an
// unseen one of this stream.
func (b *receiptBook) begin(stream uint64, takes []bucket.Take) int {
	for i := range takes {
		id := &takes[i].ID
		if id.Seq == 0 {
			continue
		}
		if id.Stream != stream {
			return i
		}
		p := b.page(id.Seq)
		if p == nil || p.get(id.Seq) != unseen {
			return i
		}
		p.set(id.Seq, deciding)
	}
	return len(takes)
}

// finish records the outcomes of the takes that begin has marked.
func (b *receiptBook) finish(takes []bucket.Take, outs []bucket.Outcome) {
	for i := range takes {
		t, o := &takes[i], &outs[i]
		switch p := b.page(t.ID.Seq); {
		case t.ID.Seq == 0 || p == nil:
		case o.Err == nil && (o.Allowed || t.Charge):
			p.set(t.ID.Seq, applied)
		case o.Err != nil && isMoved(o.Err):
			p.set(t.ID.Seq, declined)
		default:
			p.set(t.ID.Seq, unseen)
		}
	}
}

// takeOnce decides one or more leading takes of another node, and returns how many.
func (n *Node) takeOnce(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) int {
	first := slices.IndexFunc(takes, func(t bucket.Take) bool { return t.ID.Seq != 0 })
	if first < 0 {
		n.takeOwned(ctx, takes, outs)
		return len(takes)
	}
	id := takes[first].ID
	book := n.receipts.of(id.Stream)
	book.mu.Lock()
	defer book.mu.Unlock()
	if fresh := book.begin(id.Stream, takes); fresh > 0 {
		n.takeOwned(ctx, takes[:fresh], outs[:fresh])
		book.finish(takes[:fresh], outs)
		return fresh
	}
	switch t, p := takes[0], book.page(id.Seq); {
	case p == nil:
		outs[0] = bucket.Outcome{Err: errForgotten}
	case p.get(id.Seq) == declined:
		outs[0] = bucket.Outcome{Err: &MovedError{n.holders.Route(t.Partition).Epoch}}
	default:
		// A charge of nothing says whether the bucket is in debt, as the first response did.
		t.Cost, t.Applied = 0, t.Cost
		if n.takeOwned(ctx, []bucket.Take{t}, outs[:1]); outs[0].Err != nil {
			outs[0] = bucket.Outcome{Decision: bucket.Decision{Allowed: true, Burst: t.Limit.Burst(), Wait: t.MaxWait}}
		}
	}
	return 1
}
