package limitsfile

import (
	"context"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/replication"
)

// Billing is what a starting node needs from a member to judge whether its own limits file would lose billed usage.
type Billing struct {
	Histories replication.BillingHistories `json:"histories"`
	Edits     [][]byte                     `json:"edits"` // runtime edits of the limits with billed usage, for limits.Registry.Merge
}

// billingSources is how many members FetchBilling queries, since one may be down or have just started.
const billingSources = 3

// FetchBilling requests the Billing of a few members, and returns the responses that arrive in time. The timeout
// applies once to the seeds and once to the members, so that a seed which is down leaves time for the others.
func (f *Fetcher) FetchBilling(timeout time.Duration) (all []Billing) {
	if len(f.Gossip.Seeds) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	s, err := f.open(ctx)
	if err != nil {
		return nil
	}
	ctx, cancel = context.WithTimeout(context.Background(), timeout)
	defer cancel()
	defer s.pool.Close(ctx)
	sources := slices.DeleteFunc(s.members, func(m members.Member) bool { return m.Protocol < protocol.LimitsFiles || m.State != members.Active })
	sources = sources[:min(len(sources), billingSources)]
	responses := make(chan *Billing, len(sources))
	for _, m := range sources {
		go func() {
			// An older release ignores the field Billing, and would respond with a chunk of its limits file. Requesting a
			// version of that file that does not exist (Edition 1) prevents that.
			r, _ := s.topic.AskMember(ctx, m, request{Edition: 1, Billing: true})
			responses <- r.Billing
		}()
	}
	for range sources {
		if b := <-responses; b != nil {
			all = append(all, *b)
		}
	}
	return all
}

func (s *Server) serveBilling() response {
	b := &Billing{Histories: s.book.Export(nil)}
	for name := range s.book.Billed() {
		b.Edits = append(b.Edits, s.source.EditsOf(limits.ID{Limit: name}))
	}
	return response{Billing: b}
}
