package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/usage"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

const (
	maxUsageRequest = 32 << 10 // bytes; all partitions and the longest key take a third of that
	usageTimeout    = 5 * time.Second
)

// A UsageReader lists the usage in the partitions that this node owns.
type UsageReader interface {
	Read(usage.Request) (usage.Response, error)
}

// ID returns the node id of the peer with this incarnation, or "" if SetPeers has not listed it.
func (p *Pool) ID(boot uint64) string { return p.peer(boot).ID }

func (p *Pool) peer(boot uint64) node.Peer {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if l := p.links[boot]; l != nil {
		return l.to
	}
	return node.Peer{}
}

// Usage fetches rows of a usage report from their owner. It opens its own connection, so that no check queues behind the
// response.
func (p *Pool) Usage(ctx context.Context, boot uint64, req usage.Request) (resp usage.Response, err error) {
	to, speech := p.peer(boot), p.speech(boot)
	switch {
	case to.Addr == "" || speech.Version == 0:
		return resp, node.ErrDown
	case speech.Version < protocol.UsageReports, speech.Version < protocol.UsageSelections && req.Only != bucket.KeysWithUsage:
		return resp, usage.ErrTooOld
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wire peerv1.UsageResponse
	c, err := p.open(ctx, to.Addr, speech, p.hello(boot, peerv1.Purpose_USAGE))
	if err == nil {
		defer c.Close()
		if err = c.Send(usageRequestToWire(&req)); err == nil {
			err = c.receive(&wire)
		}
	}
	switch {
	case err == nil:
		resp, err = usageFromWire(&wire, &req)
		return resp, c.countMalformed(err)
	case ctx.Err() != nil:
		return resp, node.ErrLate // the connection's own error only says that it was closed
	}
	return resp, fmt.Errorf("request usage: %w", err)
}

// serveUsage is the server side of Pool.Usage, after the exchange of hellos.
func (s *Server) serveUsage(conn net.Conn, c *framedConn) {
	var wire peerv1.UsageRequest
	c.Limit(maxUsageRequest)
	if conn.SetReadDeadline(time.Now().Add(usageTimeout)) != nil || c.receive(&wire) != nil {
		return
	}
	if resp, err := s.config.Usage.Read(usageRequestFromWire(&wire)); c.countMalformed(err) == nil {
		_ = c.Send(usageToWire(&resp)) // a failure shows up at the client
	}
}

func usageRequestToWire(r *usage.Request) *peerv1.UsageRequest {
	w := &peerv1.UsageRequest{
		Limit: r.Name, Previous: r.Previous, KeepNs: int64(r.Keep), Secret: r.Secret, SinceUnixNs: r.Since,
		After: []byte(r.After), MostBytes: uint32(r.Bytes), Only: uint32(r.Only),
	}
	for _, partition := range r.Partitions {
		w.Partitions = append(w.Partitions, uint32(partition))
	}
	return w
}

func usageRequestFromWire(w *peerv1.UsageRequest) usage.Request {
	q := bucket.UsageQuery{Name: w.Limit, Previous: w.Previous, Keep: time.Duration(w.KeepNs), Only: bucket.Selection(w.Only)}
	r := usage.Request{
		Filter: usage.Filter{UsageQuery: q, Secret: w.Secret}, Since: w.SinceUnixNs, After: string(w.After), Bytes: int(w.MostBytes),
	}
	for _, partition := range w.Partitions {
		r.Partitions = append(r.Partitions, int(partition))
	}
	return r
}

func usageToWire(r *usage.Response) *peerv1.UsageResponse {
	rows := 0
	for _, part := range r.Parts {
		rows += len(part.Rows)
	}
	w := &peerv1.UsageResponse{
		BelowMinNodes: r.BelowMinNodes, Evicted: r.Evicted, Lost: r.Lost, Hidden: r.Hidden, Sizes: make([]uint32, 0, rows),
		Used: make([]int64, 0, rows), BeginsUnixNs: make([]int64, 0, rows), EndsUnixNs: make([]int64, 0, rows),
	}
	plans := map[string]uint32{}
	positionOf := func(plan string) uint32 {
		at, known := plans[plan]
		if !known {
			at = uint32(len(plans))
			plans[plan], w.PlanNames = at, append(w.PlanNames, []byte(plan))
		}
		return at
	}
	for _, part := range r.Parts {
		w.Counts = append(w.Counts, uint32(len(part.Rows)))
		w.Away = append(w.Away, part.Away)
		w.Cut = part.Cut
		for _, row := range part.Rows {
			w.Keys = append(w.Keys, row.Key...)
			w.Sizes = append(w.Sizes, uint32(len(row.Key)))
			w.Used = append(w.Used, row.Used)
			w.BeginsUnixNs, w.EndsUnixNs = append(w.BeginsUnixNs, row.Begin), append(w.EndsUnixNs, row.End)
			w.Quotas = append(w.Quotas, row.Quota)
			w.Plans, w.NamedPlans = append(w.Plans, positionOf(row.Plan)), append(w.NamedPlans, positionOf(row.Named))
		}
	}
	return w
}

var errUsageColumns = errors.New("read usage: the columns do not match each other or the request")

func usageFromWire(w *peerv1.UsageResponse, req *usage.Request) (usage.Response, error) {
	parts, n := len(w.Counts), len(w.Sizes)
	coversRequest := parts == len(req.Partitions) || (parts < len(req.Partitions) && w.Cut)
	columnsMatch := len(w.Away) == parts && len(w.Used) == n && len(w.BeginsUnixNs) == n && len(w.EndsUnixNs) == n
	totalsMatch := total(w.Counts) == uint64(n) && total(w.Sizes) == uint64(len(w.Keys))
	if parts == 0 || !coversRequest || !columnsMatch || !totalsMatch {
		return usage.Response{}, errUsageColumns
	}
	if w.Cut && n == 0 {
		// A truncated response without rows makes no progress, so the caller would request the same page forever.
		return usage.Response{}, errors.New("read usage: the response is cut before its first row")
	}
	rows, keys := make([]bucket.KeyUsage, n), string(w.Keys)
	for i, size := range w.Sizes {
		rows[i], keys = bucket.KeyUsage{Key: keys[:size], Used: w.Used[i], Begin: w.BeginsUnixNs[i], End: w.EndsUnixNs[i]}, keys[size:]
	}
	if err := readTiers(w, rows); err != nil {
		return usage.Response{}, err
	}
	r := usage.Response{Parts: make([]usage.Part, parts), BelowMinNodes: w.BelowMinNodes, Evicted: w.Evicted, Lost: w.Lost, Hidden: w.Hidden}
	for i, count := range w.Counts {
		r.Parts[i], rows = usage.Part{Rows: rows[:count], Away: w.Away[i]}, rows[count:]
	}
	r.Parts[parts-1].Cut = w.Cut
	return r, nil
}

// readTiers adds the plan and the quota to each row, unless an older owner has sent none.
func readTiers(w *peerv1.UsageResponse, rows []bucket.KeyUsage) error {
	named := w.NamedPlans
	if len(named) == 0 {
		named = w.Plans
	}
	allOrNoRows := len(w.Plans) == 0 || len(w.Plans) == len(rows)
	if !allOrNoRows || len(w.Plans) != len(w.Quotas) || len(w.Plans) != len(named) {
		return errUsageColumns
	}
	names := make([]string, len(w.PlanNames))
	for i, name := range w.PlanNames {
		names[i] = string(name)
	}
	for i, at := range w.Plans {
		if !below(max(at, named[i]), len(names)) {
			return errUsageColumns
		}
		rows[i].Plan, rows[i].Named, rows[i].Quota = names[at], names[named[i]], w.Quotas[i]
	}
	return nil
}

func total(column []uint32) (sum uint64) {
	for _, n := range column {
		sum += uint64(n)
	}
	return sum
}
