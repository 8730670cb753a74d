package debts

import "time"

// A Listener is called when the node with the incarnation receiver has applied delayed billed operations, or stored them for their
// owner. age is that of the oldest. A node.Holders embeds a Listener to get these calls, which keeps them out of the public API.
type Listener func(receiver uint64, age time.Duration)

func (l Listener) onDelivery(receiver uint64, age time.Duration) { l(receiver, age) }

// WithListener is implemented by the types that embed a Listener.
type WithListener interface{ onDelivery(uint64, time.Duration) }

// A Delivery tracks the age of the oldest delayed billed operation that one node has applied, or stored for its owner.
type Delivery struct{ age time.Duration }

// Add includes a debt in the delivery, if it is billed usage.
func (v *Delivery) Add(d *Debt) {
	if d.isBilledUsage() {
		v.age = max(v.age, time.Since(d.first))
	}
}

// Report passes the delivery to the Listener that holders embeds, if any. Call it before Book.Done, so that the usage is
// always on record as either undelivered or delivered.
func (v *Delivery) Report(holders any, receiver uint64) {
	l, listens := holders.(WithListener)
	if listens && v.age > 0 {
		l.onDelivery(receiver, v.age)
	}
}
