package debts

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
)

// A Cancellation undoes a take that got no response and whose check was denied. It asks the receiver whether the take
// has counted, so that it can be refunded. Cancellations are not usage, so they have their own queue and size limit, and
// Len, Dropped and Unbilled leave them out.
type Cancellation struct {
	Of Debt // the take to cancel; OwedAt is when it was first sent
}

// MaxCancellations is how many cancellations a book keeps. It drops further ones.
const MaxCancellations = 4096

// Cancel queues the cancellation of a take. sent is when the take was first sent.
func (b *Book) Cancel(t bucket.Take, sent time.Time) {
	b.AddCancellation(Cancellation{Of: Debt{Take: t, OwedAt: sent, Expires: sent.Add(dedup.DoubtFor)}})
}

// AddCancellation puts back what WithdrawCancellations has returned.
func (b *Book) AddCancellation(c Cancellation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.cancellations) < MaxCancellations {
		b.cancellations = append(b.cancellations, c)
	}
}

// WithdrawCancellations removes and returns all cancellations.
func (b *Book) WithdrawCancellations() []Cancellation {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.cancellations
	b.cancellations = nil
	return all
}

// Refund queues the refund of a cancelled take that the owner has counted in this period. The refund gets the take's timestamp. So
// it has no effect if the key was reset since, and still corrects the report of a billed period that has ended.
func (b *Book) Refund(c Cancellation, period bucket.PeriodID) {
	t := c.Of.Take
	t.Cost = -t.Cost
	t.Period = period
	t.ID, t.Repeat = bucket.OpID{}, false
	b.oweSince(t, c.Of.OwedAt, false)
}
