package debts

import (
	"maps"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// unbilled has the time spans of the billed usage that is queued, being delivered, or dropped. Book.mu guards it.
type unbilled struct {
	owed, paying, dropped dates
}

// dates has the time span of missing usage for each cause. The key is the omission with From and To cleared.
type dates map[bucket.Omission]bucket.Omission

// apart is the time between two losses of usage from which the second begins a new time span, instead of extending the first.
const apart = int64(time.Hour)

func (all *dates) add(o bucket.Omission) {
	if *all == nil {
		*all = dates{}
	}
	id := o
	id.From, id.To = 0, 0
	if known, ok := (*all)[id]; ok && (o.To == 0 || o.From-known.To < apart) {
		o.From, o.To = min(o.From, known.From), max(o.To, known.To)
	}
	(*all)[id] = o
}

// omission describes the debt as usage that reports lack. To is left 0.
func (d *Debt) omission(reason string) bucket.Omission {
	o := bucket.Omission{Name: d.Name, Reason: reason, From: d.first.UnixNano()}
	switch {
	case d.Repeat:
		o.InDoubt, o.Receiver = true, d.ID.To
	case d.Refused:
		o.Reason = "full"
	}
	return o
}

// isBilledUsage is Billed without refunds, since an undelivered refund leaves no check missing from a report.
func (d *Debt) isBilledUsage() bool { return d.Billed() && d.Cost > 0 }

func (b *Book) noteOwed(d *Debt) {
	if d.isBilledUsage() {
		b.unbilled.owed.add(d.omission("pending"))
	}
}

// Drop gives up delivering a debt. reason is the usage.Reason under which reports list the loss.
func (b *Book) Drop(d Debt, reason string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.drop(&d, reason)
}

func (b *Book) drop(d *Debt, reason string) {
	b.dropped.Add(d.operations)
	if d.Billed() {
		o := d.omission(reason)
		o.To = d.OwedAt.UnixNano()
		b.unbilled.dropped.add(o)
	}
}

// Unbilled returns the time spans of billed usage that this node has dropped or still owes. To is 0 for the latter.
func (b *Book) Unbilled() (all []bucket.Omission) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, of := range []dates{b.unbilled.owed, b.unbilled.paying, b.unbilled.dropped} {
		all = slices.AppendSeq(all, maps.Values(of))
	}
	return all
}
