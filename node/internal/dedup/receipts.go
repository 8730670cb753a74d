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
	applied                   // or about to be, earlier in the same message
	redeemable                // applied, and an earlier refund may still offset it: see bucket.Outcome.Redeemable
	declined                  // the sender may have given the operation to another owner, or has cancelled it
)

// Remembered is how many of the latest ids of a stream have a receipt. They take 512 KiB.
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

// A receiptBook has the receipts of the latest ids of one stream.
type receiptBook struct {
	idle atomic.Int64 // nanoseconds since its last use

	mu    sync.Mutex // guards pages; held while operations are applied, so that two copies of one cannot overlap
	pages [maxPages]*receiptPage
	first uint64 // number of the first page that trim has left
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

// declineLinked declines the takes that are linked with a declined one, since they must not be applied without it.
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
		if len(r.books) < maxStreams { // no cluster has as many nodes
			r.books[stream] = book
		}
	}
	return book
}

// A stream that is idle for long belongs to a node that has ended or is cut off. It keeps the receipts of its last ids, among which
// are those that were in flight.
const (
	trimAfter   = 10 * DoubtFor
	forgetAfter = BilledDoubtFor + time.Hour
	lastPages   = 16
)

// Age trims and drops the streams that are idle for long. The caller passes its interval, so that a stall does not age them.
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
