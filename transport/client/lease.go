package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

const notFound = "not_found"

var errOutage = errors.New("no node has responded")

// A leaser releases and renews the leases of concurrency limits. It is a node in this process, or a connection to a node.
type leaser interface {
	Release(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error)
	Renew(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error)
}

// remote is a leaser that calls a node over gRPC.
type remote struct{ calls tokenringv1.LeaseClient }

func (r remote) Release(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return r.calls.Release(ctx, m)
}

func (r remote) Renew(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return r.calls.Renew(ctx, m)
}

// Release frees the slots that a check of a concurrency limit has taken: [Answer].Lease names them. If the
// lease has expired or was already released, the error is an [*Error] with the code not_found. A release that fails in an
// outage is also sent again when that has ended. Release ignores the end of ctx, so that a cancelled request frees its slots.
// Config.Timeout bounds it.
func (c *Client) Release(ctx context.Context, lease string) error {
	err := c.endLease(context.WithoutCancel(ctx), lease, leaser.Release)
	if errors.Is(err, errOutage) {
		c.postpone(c.deferRelease(lease, "a slot could not be released, so it stays taken until its lease expires"))
	}
	return err
}

// Renew extends a lease, so that it holds its slots for as long as a new lease would. Its errors are those of
// [Client.Release].
func (c *Client) Renew(ctx context.Context, lease string) error {
	return c.endLease(ctx, lease, leaser.Renew)
}

// endLease sends a release or renewal to one node after another, until one responds.
func (c *Client) endLease(
	ctx context.Context, lease string, end func(leaser, context.Context, *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error),
) error {
	m := &tokenringv1.LeaseRequest{Lease: lease}
	if c.local != nil {
		node, ok := c.local.(leaser)
		if !ok {
			return &Error{notFound, "the node in this process has no leases"}
		}
		_, err := end(node, ctx, m)
		return leaseError(err)
	}
	if !c.breaker.admit(time.Now()) {
		return fmt.Errorf("ask tokenring for a lease: %w: %w", errOutage, c.troubles())
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	links := c.allLinks()
	var tried []*link
	err := errors.New("no node is known")
	for l := c.pick(links, tried); l != nil && ctx.Err() == nil; l = c.pick(links, tried) {
		tried = append(tried, l)
		attempt, stop := ctx, func() {}
		if hasAlternative(links, tried, l) {
			attempt, stop = context.WithTimeout(ctx, c.timeout/4) // leaves time to ask other nodes
		}
		_, err = end(remote{tokenringv1.NewLeaseClient(l.conn.chosen())}, attempt, m)
		stop()
		if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded {
			if code != codes.Canceled {
				c.nodeResponded()
			}
			return leaseError(err)
		}
	}
	c.callFailed()
	return fmt.Errorf("ask tokenring for a lease: %w: %w", errOutage, err)
}

func leaseError(err error) error {
	switch status.Code(err) {
	case codes.OK:
		return nil
	case codes.NotFound:
		return &Error{notFound, status.Convert(err).Message()}
	}
	return fmt.Errorf("ask tokenring for a lease: %w", err)
}

// keep renews the lease of a check's answer until the returned function is called or the client is closed, and then releases it. The
// function does not wait for that.
func (c *Client) keep(check *Check, a *Answer) (release func()) {
	if a.Lease == "" {
		return func() {}
	}
	held, stop := context.WithCancel(c.life)
	taken, answer := check.clone(), *a
	released := make(chan struct{})
	c.holders.Add(1)
	c.background.Go(func() {
		defer c.releases.end(&taken, released)
		if every := answer.hold() / 3; every > 0 { // so that the lease survives one failed renewal
			c.renew(held, answer.Lease, every)
		}
		<-held.Done()
		c.holders.Add(-1)
		c.denials.slotsReleased(&taken, &answer)
		c.release(answer.Lease, "a slot could not be released, so it stays held for up to "+answer.hold().String())
	})
	return func() {
		c.releases.begin(&taken, released)
		stop()
	}
}

// closeWait bounds how long a Close without a deadline waits for handlers. A handler may never end, and a container is
// typically killed 10 s after SIGTERM.
const closeWait = 5 * time.Second

// awaitHolders lets the handlers that hold slots finish. It leaves some time of ctx for the rest of Close.
func (c *Client) awaitHolders(ctx context.Context) {
	patience := closeWait
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		patience = left - min(c.timeout, left/4)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for c.holders.Load() > 0 {
		if sleep(ctx, 10*time.Millisecond) != nil {
			c.log.Warn("the client is closed while handlers run, so others may take their slots", "handlers", c.holders.Load())
			return
		}
	}
}

// release releases a lease now or after an outage, and logs a failure.
func (c *Client) release(lease, loss string) {
	if d := c.deferRelease(lease, loss); !d.send(false) {
		c.postpone(d)
	}
}

// deferRelease returns a backlog entry that releases the lease after an outage. Releasing a lease twice is harmless.
func (c *Client) deferRelease(lease, loss string) deferred {
	return deferred{loss: loss, send: func(bool) bool {
		err := c.endLease(context.Background(), lease, leaser.Release)
		if errors.Is(err, errOutage) {
			return false
		}
		if err != nil {
			c.complain(loss, err)
		}
		return true
	}}
}

// hold returns the time after which the first slot of the answer's lease expires. With several limits, a.FillTime may
// be the period of a quota, so the result of each limit is examined.
func (a *Answer) hold() (shortest time.Duration) {
	for _, r := range a.Results() {
		if r.kind == tokenringv1.Kind_CONCURRENT && r.FillTime > 0 && (shortest == 0 || r.FillTime < shortest) {
			shortest = r.FillTime
		}
	}
	return cmp.Or(shortest, a.FillTime)
}

func (c *Client) renew(ctx context.Context, lease string, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if err := c.Renew(ctx, lease); err != nil && ctx.Err() == nil {
				c.complain("a slot could not be renewed, so others may take it", err)
			}
		}
	}
}
