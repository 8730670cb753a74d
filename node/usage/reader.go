package usage

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

const (
	// MaxPageBytes bounds a page, and the response of an owner, by the size of its rows. Checks may wait for a core while
	// a page is built, so pages are small.
	MaxPageBytes = 128 << 10
	// rowBytes is about what a row takes in JSON, without its key.
	rowBytes = 100
)

// A Request asks an owner for the rows of some partitions.
type Request struct {
	Filter
	Since      int64  // Unix nanoseconds; earlier losses do not concern the export
	Partitions []int  // ascending
	After      string // in the first partition, only keys that sort after this one are listed
	Bytes      int    // the response ends with the row that reaches this size
}

// A Response has a Part for each requested partition, in order. It ends early with a Part that the size limit has cut off.
type Response struct {
	Parts         []Part
	BelowMinNodes bool
	Hidden        bool // rows were left out, since the limit has become secret
	// These apply to the node as a whole, including partitions that it no longer owns.
	Evicted bool // the node has evicted buckets of the limit with usage
	Lost    bool // the node has taken partitions over without a complete replica
}

// A Part is the result for one partition.
type Part struct {
	Rows []bucket.KeyUsage // sorted by key
	Cut  bool              // more keys follow
	Away bool              // the node does not decide for the partition now, and has no rows
}

// Buckets is the part of bucket.Store that a Reader uses.
type Buckets interface {
	Shards() int
	Usage(partition int, q bucket.UsageQuery, into []bucket.KeyUsage) ([]bucket.KeyUsage, error)
	HasEvicted(q bucket.UsageQuery, since int64) bool
}

// ReaderConfig describes the node of a Reader.
type ReaderConfig struct {
	Buckets       Buckets
	BelowMinNodes func() bool
	// LostSince reports whether the node has taken a partition over without a complete replica since a time. It may be nil.
	LostSince func(time.Time) bool
}

// A Reader lists the partitions that this node owns.
type Reader struct {
	config ReaderConfig
	mu     sync.Mutex // held during Read, so that concurrent exports take one core and one buffer at most
}

// NewReader returns a Reader.
func NewReader(c ReaderConfig) *Reader { return &Reader{config: c} }

// Read serves a request. An error means that it is invalid.
func (r *Reader) Read(req Request) (Response, error) {
	buckets := r.config.Buckets
	if len(req.Partitions) > buckets.Shards() {
		return Response{}, errors.New("partitions: expected each at most once")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	resp := Response{BelowMinNodes: r.config.BelowMinNodes(), Evicted: buckets.HasEvicted(req.UsageQuery, req.Since)}
	resp.Lost = r.config.LostSince != nil && r.config.LostSince(time.Unix(0, req.Since))
	left, after := min(req.Bytes, MaxPageBytes), req.After
	all := make([]bucket.KeyUsage, 0, 512) // reused for each partition; large enough for two million keys over all partitions
	for _, partition := range req.Partitions {
		if partition < 0 || partition >= buckets.Shards() {
			return Response{}, fmt.Errorf("partition %d: expected one below %d", partition, buckets.Shards())
		}
		var err error
		all, err = buckets.Usage(partition, req.UsageQuery, all[:0])
		part := Part{Away: err != nil}
		if err == nil {
			resp.Hidden = resp.Hidden || req.Secret && slices.ContainsFunc(all, req.hides)
			all = slices.DeleteFunc(all, func(row bucket.KeyUsage) bool { return row.Key <= after || req.hides(row) })
			count := len(all)
			part.Rows = slices.Clone(fit(smallest(all, max(left, 0)/rowBytes+1), &left))
			part.Cut = len(part.Rows) < count
		}
		resp.Parts, after = append(resp.Parts, part), ""
		if part.Cut {
			break
		}
		runtime.Gosched() // checks that wait for this core go first
	}
	return resp, nil
}

// smallest returns the n rows with the smallest keys, sorted, and overwrites the others. A client that crafts its keys
// can make one partition fill hundreds of pages, so it must not be sorted as a whole for each.
func smallest(rows []bucket.KeyUsage, n int) []bucket.KeyUsage {
	kept, bound := rows[:0], ""
	trim := func() {
		slices.SortFunc(kept, byKey)
		kept = kept[:min(len(kept), n)]
	}
	for _, row := range rows {
		if bound != "" && row.Key > bound {
			continue
		}
		kept = append(kept, row)
		if len(kept) == 2*n {
			trim()
			bound = kept[n-1].Key
		}
	}
	trim()
	return kept
}

// fit returns the first rows, up to the one that uses up the bytes that are left, and subtracts their size.
func fit(rows []bucket.KeyUsage, left *int) []bucket.KeyUsage {
	for i := range rows {
		if *left <= 0 {
			return rows[:i]
		}
		*left -= rowBytes + len(rows[i].Key)
	}
	return rows
}
