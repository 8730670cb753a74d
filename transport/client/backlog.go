package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const maxBacklog = 10_000

var (
	errBacklogFull = fmt.Errorf("%d others are waiting for a node to respond", maxBacklog)
	errEnded       = errors.New("the client was closed before a node responded again")
)

// A backlog keeps the charges, refunds and releases that were not sent during an outage, until a node responds again.
type backlog struct {
	mu         sync.Mutex // guards what follows; not held while sending
	entries    []deferred
	sending    *Check // the charge that is being sent, and is no longer in entries
	delivering bool
	ended      bool
}

type deferred struct {
	send   func(kept bool) (sent bool) // logs its own failure, and its success if it was kept
	loss   string                      // what to log if it is never sent
	what   string                      // describes a charge or refund; "" for a release
	charge *Check                      // nil for a refund or a release
}

// postpone adds an operation to the backlog, or logs its loss.
func (c *Client) postpone(d deferred) {
	if err := c.backlog.add(d); err != nil {
		c.log.Error(d.loss, "error", err)
	} else if d.what != "" { // each one is logged, since the process may end without Close
		c.log.Error(d.what + " is not counted yet. It is kept until a node responds, and lost if the process ends first")
	}
}

func (b *backlog) add(d deferred) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.ended:
		return errEnded
	case len(b.entries) >= maxBacklog:
		return errBacklogFull
	}
	b.entries = append(b.entries, d)
	return nil
}

func (b *backlog) next() (d deferred, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == 0 {
		b.sending = nil
		return deferred{}, false
	}
	d, b.entries = b.entries[0], b.entries[1:]
	b.sending = d.charge
	return d, true
}

// overtakes reports whether a check is a refund for a key that has a charge in the backlog. If the refund were sent
// first, there would be nothing to refund.
func (c *Client) overtakes(check *Check) bool {
	if check.sign() >= 0 || c.onFailure == Fail || c.breaker.open.Load() {
		return false
	}
	b := &c.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	return check.sharesKey(b.sending) || slices.ContainsFunc(b.entries, func(d deferred) bool { return check.sharesKey(d.charge) })
}

func (c *Check) sharesKey(other *Check) bool {
	if other == nil {
		return false
	}
	for i := range c.size() {
		if key := c.keyAt(i); key == other.keyAt(0) || slices.Contains(other.Keys, key) {
			return true
		}
	}
	return false
}

// putBack returns an unsent entry to the head of the backlog. That keeps the order: a refund that was sent before its
// charge would find nothing to refund.
func (b *backlog) putBack(d deferred) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.entries = slices.Insert(b.entries, 0, d)
}

// resumeBacklog starts to deliver the backlog in the background, unless a delivery is running or the circuit breaker is open.
func (c *Client) resumeBacklog() {
	b := &c.backlog
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == 0 || b.delivering || c.breaker.open.Load() {
		return
	}
	b.delivering = true
	c.background.Go(func() {
		c.deliverBacklog(c.life)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.delivering = false
	})
}

// deliverBacklog sends the entries until none is left, no node can be reached, or ctx ends.
func (c *Client) deliverBacklog(ctx context.Context) {
	for ctx.Err() == nil {
		d, ok := c.backlog.next()
		if !ok {
			return
		}
		if !d.send(true) {
			c.backlog.putBack(d)
			return
		}
	}
}

// reconnectWait is how long Close waits for a node to reconnect, so that it can deliver the backlog. It exceeds the
// longest delay between two attempts to connect.
const reconnectWait = time.Second

// awaitReconnect lets a closing client with a backlog find a node that has returned since the last attempt to connect.
func (c *Client) awaitReconnect(ctx context.Context) {
	patience := reconnectWait
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	for end := time.Now().Add(patience); c.backlog.pending() && time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		for _, l := range c.allLinks() {
			if l.Up() && !c.breaker.open.Load() {
				return
			}
			l.conn.chosen().ResetConnectBackoff()
		}
	}
}

func (b *backlog) pending() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.entries) > 0 || b.delivering
}

// endBacklog makes a last attempt to send the backlog when the client closes, and logs the entries that stay unsent.
func (c *Client) endBacklog(ctx context.Context) {
	if ctx.Err() != nil { // typical when a signal has stopped the program
		lastChance, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
		defer cancel()
		ctx = lastChance
	}
	c.deliverBacklog(ctx)
	c.backlog.mu.Lock()
	c.backlog.ended = true
	c.backlog.mu.Unlock()
	for d, ok := c.backlog.next(); ok; d, ok = c.backlog.next() {
		c.log.Error(d.loss, "error", errEnded)
	}
}

// settle sends a charge or refund, or adds it to the backlog during an outage. Errors are only logged.
func (c *Client) settle(check Check) {
	if d := c.deferSettlement(check); c.overtakes(&check) || !d.send(false) {
		c.postpone(d)
	}
}

func (c *Client) deferSettlement(check Check) deferred {
	check = check.clone()
	check.kept = true
	var charge *Check
	if !check.onlyRefunds() {
		charge = &check
	}
	what := check.describeSettlement()
	loss := what + " was not counted"
	return deferred{what: what, loss: loss, charge: charge, send: func(kept bool) bool {
		answers := make([]Answer, 1)
		o := c.ask(context.Background(), time.Now(), []Check{check}, answers)
		if err := answers[0].Err; err != nil {
			c.log.Error(loss, "error", err)
		} else if kept && len(o.open) == 0 {
			c.log.Warn(what + " is counted now")
		}
		return len(o.open) == 0 || len(o.lost) > 0
	}}
}

// logDoubts logs each charge and refund whose response was lost, since the node may not have counted it.
func (c *Client) logDoubts(checks []Check, lost []int) {
	for _, at := range lost {
		if checks[at].settles() {
			c.log.Error(checks[at].describeSettlement()+" may not have been counted", "error", c.troubles())
		}
	}
}

// describeSettlement describes a charge or refund for the log. It omits the key, which may be secret.
func (c *Check) describeSettlement() string {
	kind, sign := "charge", int64(1)
	if c.onlyRefunds() {
		kind, sign = "refund", -1
	}
	var costs, limits []string
	for i := range c.size() {
		costs = append(costs, strconv.FormatInt(c.costAt(i)*sign, 10))
		limits = append(limits, c.limitAt(i))
	}
	return fmt.Sprintf("a %s of %s for %s", kind, strings.Join(costs, ","), strings.Join(limits, ","))
}

// clone returns a check that shares no memory with the caller's.
func (c Check) clone() Check {
	c.Limits, c.Keys, c.Costs = slices.Clone(c.Limits), slices.Clone(c.Keys), slices.Clone(c.Costs)
	return c
}
