package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

const notFound = "not_found"

// leaser is the part of a node, or of a connection to one, that looks after leases.
type leaser interface {
	Release(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error)
	Renew(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error)
}

// remote is the leaser at the end of a link.
type remote struct{ calls tokenringv1.LeaseClient }

func (r remote) Release(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return r.calls.Release(ctx, m)
}

func (r remote) Renew(ctx context.Context, m *tokenringv1.LeaseRequest) (*tokenringv1.LeaseResponse, error) {
	return r.calls.Renew(ctx, m)
}

// Release gives back the places that a check of a concurrent limit has taken: [Answer].Lease names them. If the
// lease has run out, or was given back before, the error is an [*Error] with the code not_found.
func (c *Client) Release(ctx context.Context, lease string) error {
	return c.endLease(ctx, lease, leaser.Release)
}

// Renew holds the places of a lease from now on for as long as a new one. Its errors are those of
// [Client.Release].
func (c *Client) Renew(ctx context.Context, lease string) error {
	return c.endLease(ctx, lease, leaser.Renew)
}

// endLease asks one node after another, until one answers.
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
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	var tried []*link
	err := errors.New("no node is known")
	for l := c.pick(tried); l != nil && ctx.Err() == nil; l = c.pick(tried) {
		tried = append(tried, l)
		attempt, stop := ctx, func() {}
		if len(tried) < len(c.links) {
			attempt, stop = context.WithTimeout(ctx, c.timeout/4) // leaves time to ask other nodes
		}
		_, err = end(remote{tokenringv1.NewLeaseClient(l.conn)}, attempt, m)
		stop()
		if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded {
			return leaseError(err)
		}
	}
	return fmt.Errorf("ask tokenring for a lease: %w", err)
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

// keep renews the lease of an answer until the returned function is called, which gives the places back. It
// does not wait for that.
func (c *Client) keep(a *Answer) (release func()) {
	if a.Lease == "" {
		return func() {}
	}
	done, stop := context.WithCancel(context.Background())
	var renewing sync.WaitGroup
	hold := a.hold()
	if every := hold / 3; every > 0 { // one renewal may fail
		renewing.Go(func() { c.renew(done, a.Lease, every) })
	}
	return func() {
		stop()
		c.releasing.Go(func() {
			renewing.Wait()
			if err := c.Release(context.WithoutCancel(done), a.Lease); err != nil {
				c.complain("a slot could not be released, so it stays held for up to "+hold.String(), err)
			}
		})
	}
}

// releaseLate releases the lease of a response that has come too late for its caller, as after a stall of the node.
func (c *Client) releaseLate(r *tokenringv1.CheckResponse) {
	if lease := r.Lease; lease != "" {
		c.releasingLate.Go(func() {
			if err := c.Release(context.Background(), lease); err != nil {
				c.complain("the slot of a late response could not be released, so it stays taken until its lease expires", err)
			}
		})
	}
}

// hold returns the time after which the first slot of the answer's lease expires. Of several limits, the answer itself
// may be about a quota, whose FillTime is its period.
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
				c.complain("a place of a concurrent limit could not be renewed, so others may take it", err)
			}
		}
	}
}
