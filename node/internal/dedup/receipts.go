package dedup

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A receipt says what this node has done with the id of an operation. It takes two bits.
type receipt uint8

const (
	unseen     receipt = iota // not received yet, or decided without changing the bucket
	applied                   // it has changed the bucket, or is about to as part of the current message
	redeemable                // applied, and an earlier refund may still offset it: see bucket.Outcome.Redeemable
	declined                  // never to be applied: the sender has cancelled it, or may have sent it to another owner
)

// Remembered is for how many of a sender's latest operation ids the outcome is kept. That takes 512 KiB for each sender.
const Remembered = 2 << 20

const (
	pageIDs    = 4096
	maxPages   = Remembered / pageIDs
	maxStreams = 8192
)

// Receipts remembers which operations this node has applied, for each sender's stream of ids.
type Receipts struct {
	moved func(error) bool

	mu    sync.RWMutex // guards books
	books map[uint64]*receiptBook
}

// A receiptBook records what this node has done with the latest operation ids of one sender.
type receiptBook struct {
	idle atomic.Int64 // a duration in nanoseconds: Receipts.Age adds to it, and each use of the book resets it to 0

	mu    sync.Mutex // guards pages; held while operations are applied, so that two copies of one cannot overlap
	pages [maxPages]*receiptPage
	first uint64 // pages with a lower number were freed by trim, so their ids are forgotten
}

type receiptPage struct {
	number uint64
	bits   [pageIDs / 4]receipt
}

// NewReceipts returns empty receipts. Moved recognizes the error after which a sender may give an operation to another owner.
func NewReceipts(moved func(error) bool) *Receipts {
	return &Receipts{moved: moved, books: map[uint64]*receiptBook{}}
}

// A Verdict says why an operation is not decided again.
type Verdict uint8

// The verdicts.
const (
	Applied   Verdict = iota + 1
	Declined          // its partition had moved, or it was cancelled
	Forgotten         // its id is too old to know
)

// Once calls decide with the longest prefix of takes that are new, and returns its length. If that is 0, the verdict says why the
// first take is not new. For Applied, decide is still called with that take at cost 0, to fill in its outcome.
func (r *Receipts) Once(takes []bucket.Take, outs []bucket.Outcome, decide func([]bucket.Take, []bucket.Outcome)) (int, Verdict) {
	first := slices.IndexFunc(takes, func(t bucket.Take) bool { return t.ID.Seq != 0 })
	if first < 0 {
		decide(takes, outs)
		return len(takes), 0
	}
	id := takes[first].ID
	book := r.of(id.Stream)
	book.mu.Lock()
	defer book.mu.Unlock()
	book.declineLinked(id.Stream, takes)
	if fresh := book.begin(id.Stream, takes); fresh > 0 {
		decide(takes[:fresh], outs[:fresh])
		book.finish(takes[:fresh], outs, r.moved)
		return fresh, 0
	}
	switch p := book.page(id.Seq); {
	case p == nil:
		return 0, Forgotten
	case p.get(id.Seq) == declined:
		return 0, Declined
	default:
		p.repeat(takes[0], outs[:1], decide)
		return 0, Applied
	}
}

// Cancel reports whether the operation with an id is known to have been applied. If it has not been, it never will be.
func (r *Receipts) Cancel(id bucket.OpID) (wasApplied bool) {
	book := r.of(id.Stream)
	book.mu.Lock()
	defer book.mu.Unlock()
	return book.decline(id.Seq)
}

// decline makes sure that an operation is never applied in future, and reports whether it has been applied already.
func (b *receiptBook) decline(seq uint64) (wasApplied bool) {
	p := b.page(seq)
	if seq == 0 || p == nil {
		return false
	}
	if p.get(seq) == unseen {
		p.set(seq, declined)
	}
	return p.get(seq) != declined
}

// declineLinked finds takes that must be applied together. If one of them was refused for good, it refuses the others too.
func (b *receiptBook) declineLinked(stream uint64, takes []bucket.Take) {
	for begin, end := 0, 0; begin < len(takes); begin = end {
		end += bucket.LinkedPrefix(takes[begin:])
		linked := takes[begin:end]
		if len(linked) == 1 || !b.hasDeclined(stream, linked) {
			continue
		}
		for i := range linked {
			if id := linked[i].ID; id.Stream == stream {
				b.decline(id.Seq)
			}
		}
	}
}

func (b *receiptBook) hasDeclined(stream uint64, takes []bucket.Take) bool {
	for i := range takes {
		if id := takes[i].ID; id.Stream == stream {
			if p := b.page(id.Seq); p != nil && p.get(id.Seq) == declined {
				return true
			}
		}
	}
	return false
}

// repeat produces the response to a duplicate, by deciding it at cost 0. For a charge, that still shows whether the
// bucket is overdrawn, as the first response did.
func (p *receiptPage) repeat(t bucket.Take, outs []bucket.Outcome, decide func([]bucket.Take, []bucket.Outcome)) {
	t.Cost, t.Applied = 0, t.Cost
	wouldRedeem := t.Charge && t.Age > 0 && t.Limit.IsQuota()
	if wouldRedeem && p.get(t.ID.Seq) != redeemable {
		t.Applied = 0
	}
	decide([]bucket.Take{t}, outs)
	if outs[0].Err == nil && !outs[0].Redeemable {
		p.set(t.ID.Seq, applied)
	}
}

func (r *Receipts) of(stream uint64) *receiptBook {
	r.mu.RLock()
	book := r.books[stream]
	r.mu.RUnlock()
	if book != nil {
		book.idle.Store(0)
		return book
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	book = r.books[stream]
	if book == nil {
		book = new(receiptBook)
		if len(r.books) < maxStreams { // bounds the memory; no real cluster has this many senders
			r.books[stream] = book
		}
	}
	return book
}

// A sender that is idle for trimAfter has exited or is cut off. Only its newest lastPages pages of receipts are kept
// then, which cover the operations that were in flight and may be resent. After forgetAfter, those are dropped too.
const (
	trimAfter   = 10 * DoubtFor
	forgetAfter = BilledDoubtFor + time.Hour
	lastPages   = 16
)

// Age frees the receipts of senders that have long been idle. interval is the time between calls. It is used instead of
// a clock, so that a stall of this process does not count as idle time.
func (r *Receipts) Age(interval time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.books, func(_ uint64, book *receiptBook) bool {
		idle := time.Duration(book.idle.Add(int64(interval)))
		if idle > trimAfter && idle-interval <= trimAfter {
			book.trim()
		}
		return idle > forgetAfter
	})
}

func (b *receiptBook) trim() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.pages {
		if p != nil && p.number >= lastPages {
			b.first = max(b.first, p.number-lastPages+1)
		}
	}
	for i, p := range b.pages {
		if p != nil && p.number < b.first {
			b.pages[i] = nil
		}
	}
}

// page returns the page of an id, or nil if it was trimmed or a newer one has replaced it.
func (b *receiptBook) page(seq uint64) *receiptPage {
	number := seq / pageIDs
	if number < b.first {
		return nil
	}
	p := &b.pages[number%maxPages]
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

// begin marks the leading takes that are not duplicates as applied, and returns their number. It stops at the first take
// whose id was seen before, is too old, or belongs to another stream.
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
		p.set(id.Seq, applied)
	}
	return len(takes)
}

// finish records the outcomes of the takes that begin has marked.
func (b *receiptBook) finish(takes []bucket.Take, outs []bucket.Outcome, moved func(error) bool) {
	for i := range takes {
		t, o := &takes[i], &outs[i]
		counted := o.Err == nil && (o.Allowed || t.Charge) && !o.Withheld
		switch p := b.page(t.ID.Seq); {
		case t.ID.Seq == 0 || p == nil:
		case counted && o.Redeemable:
			p.set(t.ID.Seq, redeemable)
		case counted:
			p.set(t.ID.Seq, applied)
		case o.Err != nil && moved(o.Err):
			p.set(t.ID.Seq, declined)
		default:
			p.set(t.ID.Seq, unseen)
		}
	}
}
