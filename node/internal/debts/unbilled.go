package debts

import (
	"maps"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// unbilled has the dates of the debts that usage reports lack. The lock of the book guards it.
type unbilled struct {
	owed, paying, dropped dates
}

// dates has an omission for each cause, which is one without its dates.
type dates map[bucket.Omission]bucket.Omission

// apart is the time after which a drop begins a new omission instead of extending the last one.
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

// omission returns why a debt is missing from reports, without an end.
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

// isBilledUsage is Billed without refunds. A refund may wait for a take in doubt, and hides no check.
func (d *Debt) isBilledUsage() bool { return d.Billed() && d.Cost > 0 }

func (b *Book) noteOwed(d *Debt) {
	if d.isBilledUsage() {
		b.unbilled.owed.add(d.omission("pending"))
	}
}

// Drop gives a debt up, for a reason that usage reports know.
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

// Unbilled returns the dates of the billed debts that were dropped, and without an end of those that are still owed.
func (b *Book) Unbilled() (all []bucket.Omission) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, of := range []dates{b.unbilled.owed, b.unbilled.paying, b.unbilled.dropped} {
		all = slices.AppendSeq(all, maps.Values(of))
	}
	return all
}
