package usage

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// These timeouts keep a page well within the 10 s for which the CLI waits.
const (
	fillTime    = time.Second     // after this time, a page requests no further partitions
	patience    = 4 * time.Second // how long unavailable partitions are retried; long enough for a failover
	callTimeout = 2 * time.Second
)

const (
	firstBatch  = 16 // partitions in the first batch, when their size is still unknown
	mostGivenUp = 32 // the most timed-out owners that a cursor remembers
)

// Routes says which node owns a partition.
type Routes interface {
	Route(partition int) ownership.Route
}

// Peers calls other nodes, which it identifies by boot ID.
type Peers interface {
	// Usage calls Reader.Read on another node. It returns ErrTooOld if that node's release has no usage reports.
	Usage(ctx context.Context, boot uint64, r Request) (Response, error)
	// ID returns the id of a node, or "" if it is unknown.
	ID(boot uint64) string
}

// ErrTooOld says that a node runs a release without usage reports.
var ErrTooOld = errors.New("the node is too old to report usage")

// ClusterConfig describes the node that reads an export.
type ClusterConfig struct {
	ID         string
	Boot       uint64
	Partitions int
	Reader     *Reader // reads the partitions that this node owns
	Routes     Routes
	Peers      Peers
	PageBytes  int    // 0 for MaxPageBytes
	Placer     Placer // used to skip buckets that are not in their key's current partition; nil skips none
}

// A Placer knows the partition that a key has under a limit.
type Placer interface {
	Partition(limit, key string) int
}

type cluster struct{ ClusterConfig }

// NewCluster returns a Source that asks the owner of each partition. Rows come in the order of partitions, then of keys.
func NewCluster(c ClusterConfig) Source {
	c.PageBytes = cmp.Or(c.PageBytes, MaxPageBytes)
	return &cluster{c}
}

func (s *cluster) read(ctx context.Context, f Filter, c *cursor) (p Page, more bool, err error) {
	if c.Scan != "" || c.Partition < 0 || c.Partition >= s.Partitions || c.Batch < 0 || c.Batch > s.Partitions {
		return p, false, errCursor
	}
	if c.GivenUp == nil {
		c.GivenUp = map[uint64]bool{}
	}
	left := s.PageBytes
	for begin := time.Now(); c.Partition < s.Partitions && left > s.PageBytes/2 && time.Since(begin) < fillTime; {
		if s.Reader.config.BelowMinNodes() { // this node's routes may be stale, and waiting may not help
			g := belowMinNodes(s.ID)
			g.Partitions = s.Partitions - c.Partition
			p.Gaps = AddGap(p.Gaps, g)
			return p, false, nil
		}
		count := min(max(cmp.Or(c.Batch, firstBatch)*left/s.PageBytes, 1), s.Partitions-c.Partition)
		b := batch{cluster: s, filter: f, cursor: c, bytes: left, slots: make([]slot, count)}
		if err := b.fetch(ctx); err != nil {
			return p, false, err
		}
		first := c.Partition
		b.addTo(&p, &left)
		// Size the next batch to fill three quarters of a page, since rows that do not fit have to be read again.
		done := max(c.Partition-first, 1)
		c.Batch = max(min(done*(s.PageBytes*3/4)/max(b.bytes-left, 1), 16*done, s.Partitions), 1)
	}
	p.Progress = float64(c.Partition) / float64(s.Partitions)
	return p, c.Partition < s.Partitions, nil
}

// A batch reads consecutive partitions from the cursor on, with one call to each of their owners at a time.
type batch struct {
	*cluster
	filter Filter
	cursor *cursor
	bytes  int // room left in the page
	slots  []slot
}

// A slot is the state of one partition in a batch.
type slot struct {
	Part
	owner   uint64 // boot ID of the node that was called last
	silent  bool   // that node has not responded
	settled bool   // no further attempt is made
	gaps    []Gap  // what the last attempt could not read of this partition
}

// fetch requests the partitions from their current owners, and retries until all are done or patience has passed.
func (b *batch) fetch(ctx context.Context) error {
	deadline := time.Now().Add(patience)
	for delay := 2 * time.Millisecond; ; delay = min(2*delay, 100*time.Millisecond) {
		var calls sync.WaitGroup
		for owner, open := range b.open() {
			calls.Go(func() { b.ask(ctx, owner, open) })
		}
		calls.Wait()
		if cut := slices.IndexFunc(b.slots, func(s slot) bool { return s.Cut }); cut >= 0 {
			b.slots = b.slots[:cut+1]
		}
		if ctx.Err() != nil || !slices.ContainsFunc(b.slots, func(s slot) bool { return !s.settled }) ||
			time.Now().After(deadline) || b.Reader.config.BelowMinNodes() {
			return ctx.Err()
		}
		if err := pause(ctx, delay); err != nil {
			return err
		}
	}
}

// open returns the indexes in b.slots of the partitions that still have to be read, grouped by their current owner.
func (b *batch) open() map[uint64][]int {
	open := map[uint64][]int{}
	for i := range b.slots {
		if s := &b.slots[i]; !s.settled {
			s.owner = b.Routes.Route(b.cursor.Partition + i).To
			open[s.owner] = append(open[s.owner], i)
		}
	}
	return open
}

// ask requests the partitions at the indexes open from their owner, once. It writes only those elements of b.slots, so
// calls for different owners can run concurrently.
func (b *batch) ask(ctx context.Context, owner uint64, open []int) {
	// Each owner may send twice its share of the page, which allows for uneven partitions and still bounds the total.
	req := Request{Filter: b.filter, Since: b.cursor.Window.Since, Bytes: min(b.bytes, b.bytes/len(b.slots)*2*len(open)+1)}
	for _, i := range open {
		req.Partitions = append(req.Partitions, b.cursor.Partition+i)
	}
	if open[0] == 0 {
		req.After = string(b.cursor.After)
	}
	silent, givenUp := b.cursor.GivenUp[owner]
	id := b.ID
	if owner != b.Boot {
		id = b.Peers.ID(owner)
	}
	var resp Response
	var err error
	switch {
	case owner == b.Boot:
		resp, err = b.Reader.Read(req)
	case id == "":
		err = errNoOwner
	case silent:
		err = errSkipped
	default:
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		resp, err = b.Peers.Usage(ctx, owner, req)
	}
	if err != nil {
		gaps := []Gap{failure(id, err)}
		for _, i := range open {
			b.slots[i] = slot{owner: owner, silent: true, settled: givenUp || errors.Is(err, ErrTooOld), gaps: gaps}
		}
		return
	}
	for j, part := range resp.Parts {
		b.slots[open[j]] = slot{Part: part, owner: owner, settled: !part.Away || givenUp, gaps: resp.gapsOf(part, id)}
	}
}

var (
	errNoOwner = errors.New("no owner")
	errSkipped = errors.New("it did not respond for an earlier page")
)

// failure returns the gap of a partition whose owner has not responded.
func failure(id string, err error) (g Gap) {
	switch {
	case errors.Is(err, errNoOwner):
		g = Gap{Reason: Unreachable, Message: "partitions have no owner"}
	case errors.Is(err, ErrTooOld):
		g = nodeGap(OldVersion, id, "is too old to report usage: upgrade it")
	default:
		g = nodeGap(Unreachable, id, "is unreachable: "+err.Error())
	}
	g.Partitions = 1
	return g
}

// gapsOf returns the gaps of one partition in the response of a node.
func (r *Response) gapsOf(p Part, id string) (gaps []Gap) {
	if p.Away {
		g := nodeGap(Unreachable, id, "has partitions that are still being handed over or merged")
		if r.BelowMinNodes {
			g = belowMinNodes(id)
		}
		g.Partitions = 1
		gaps = append(gaps, g)
	}
	if r.Hidden {
		gaps = append(gaps, hidden())
	}
	if r.Lost {
		gaps = append(gaps, nodeGap(Lost, id, "took over partitions without a complete replica, so their earlier usage may be lost"))
	}
	if r.Evicted {
		gaps = append(gaps, nodeGap(Evicted, id, "has evicted buckets with usage: raise --max-keys or --max-memory"))
	}
	return gaps
}

// addTo adds rows to a page until the bytes that are left are used up, and moves the cursor behind them.
func (b *batch) addTo(p *Page, left *int) {
	c, count := b.cursor, 0
	for _, s := range b.slots {
		count += len(s.Rows)
	}
	p.Rows = slices.Grow(p.Rows, count)
	for _, s := range b.slots {
		rows := fit(s.Rows, left)
		p.Rows = b.appendInPlace(p.Rows, rows)
		if len(rows) > 0 {
			c.After = []byte(rows[len(rows)-1].Key)
		}
		if s.Cut || len(rows) < len(s.Rows) {
			return // the partition is unfinished; its gaps are reported with its last rows
		}
		for _, g := range s.gaps {
			p.Gaps = AddGap(p.Gaps, g)
		}
		if !s.settled && len(c.GivenUp) < mostGivenUp {
			c.GivenUp[s.owner] = s.silent
		}
		c.Partition, c.After = c.Partition+1, nil
	}
}

// appendInPlace appends those rows of the cursor's partition whose keys belong there. An edit of colocate_with leaves
// the others behind: no check reaches their buckets, which stay until they expire.
func (b *batch) appendInPlace(to, rows []bucket.KeyUsage) []bucket.KeyUsage {
	if b.Placer == nil {
		return append(to, rows...)
	}
	placement := cmp.Or(b.cursor.ColocateWith, b.filter.Name)
	for i := range rows {
		if b.Placer.Partition(placement, rows[i].Key) == b.cursor.Partition {
			to = append(to, rows[i])
		} else {
			b.cursor.Moved = true
		}
	}
	return to
}
