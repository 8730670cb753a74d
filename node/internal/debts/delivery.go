package debts

import "time"

// A Listener is called when the node with the incarnation receiver has applied or stashed billed debts of up to this age. A
// node.Holders embeds it to get these calls, which keeps them out of the public API.
type Listener func(receiver uint64, age time.Duration)

func (l Listener) onDelivery(receiver uint64, age time.Duration) { l(receiver, age) }

// WithListener is implemented by the types that embed a Listener.
type WithListener interface{ onDelivery(uint64, time.Duration) }

// A Delivery sums up the debts that one node has applied or stashed.
type Delivery struct{ age time.Duration }

// Add includes a debt in the delivery, if it is billed usage.
func (v *Delivery) Add(d *Debt) {
	if d.isBilledUsage() {
		v.age = max(v.age, time.Since(d.first))
	}
}

// Report calls the Listener that holders embeds, if any. Call it before Book.Done, so that the debts are on record at all times.
func (v *Delivery) Report(holders any, receiver uint64) {
	l, listens := holders.(WithListener)
	if listens && v.age > 0 {
		l.onDelivery(receiver, v.age)
	}
}
