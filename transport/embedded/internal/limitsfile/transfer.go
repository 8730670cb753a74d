// Package limitsfile relates the limits file of a node to those of the other members.
//
// A node whose own file is invalid at start-up can fetch the last good one from a running member. [Fetcher] is the
// client of that transfer, and [Server] its server (transfer.go). [DriftDetector] warns when members keep running with
// different files (drift.go). A starting node can also fetch the billed usage with which its file must agree (billing.go).
package limitsfile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/transport/internal/survey"
	"github.com/tokenring/tokenring/transport/peer"
)

const (
	topicName = "limits-file"
	// requestTimeout bounds the request for one chunk of a limits file. It is long because the first request makes the
	// server encode the whole file, which may have a million overrides.
	requestTimeout = 10 * time.Second
	retryInterval  = 250 * time.Millisecond
)

// A request fetches one record (a chunk) of a member's encoded limits file. Records from two encodings of a file cannot
// be combined, so the server identifies each encoding by a random number, its edition.
type request struct {
	Edition uint64 `json:"edition"`           // identifies one encoding of the file: 0 in the first request, then as the server responded
	Record  int    `json:"record"`            // the index of the requested chunk of the file
	Billing bool   `json:"billing,omitempty"` // requests the member's data on billed quotas instead of a chunk
}

type response struct {
	Edition uint64          `json:"edition"`
	Records int             `json:"records"`          // how many records (chunks) the whole limits file has
	Saved   bool            `json:"saved,omitempty"`  // the sender's own limits file is unusable, so this is a saved or fetched one
	Record  json.RawMessage `json:"record,omitempty"` // missing if the server no longer has the encoding of the file that was requested
	Billing *Billing        `json:"billing,omitempty"`
}

// A File is the limits file of another node.
type File struct {
	Limits *limits.Set
	Node   string // the id of the node that sent the file
	// IsFallback means that the sender could not use its own limits file either, and runs with a saved or fetched one.
	IsFallback bool
}

// A Fetcher fetches the limits file from a member of a cluster, without joining the cluster or opening a port.
type Fetcher struct {
	// Gossip says how to get the member list from the seeds, and Pool how to connect to a member. The Fetcher sets the
	// field Boot (the random id of this process) in both.
	Gossip members.Config
	Pool   peer.PoolConfig
	// Decode turns the records of a file into limits.
	Decode func(records [][]byte) (*limits.Set, error)
}

// Fetch returns the limits file of a member. It makes at least one attempt, and retries until retryFor has passed.
func (f *Fetcher) Fetch(ctx context.Context, retryFor time.Duration) (*File, error) {
	failed := map[uint64]error{}
	deadline := time.Now().Add(retryFor)
	for {
		file, err := f.tryMembers(ctx, failed)
		if err == nil || !time.Now().Before(deadline) {
			return file, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(retryInterval):
		}
	}
}

// tryMembers returns the limits file of the first member that has loaded its own file, or else that of a member which
// runs with a saved or fetched one.
//
// It records the error of each member in failed, by incarnation, and skips the members that are already in there:
// nodes of older releases count every such request as a malformed message.
func (f *Fetcher) tryMembers(ctx context.Context, failed map[uint64]error) (*File, error) {
	s, err := f.open(ctx)
	if err != nil {
		return nil, err
	}
	defer s.pool.Close(ctx)

	var failures []error
	var fallback *File
	for _, m := range s.members {
		if failed[m.Boot] == nil {
			file, err := f.download(ctx, s.topic, m)
			switch {
			case err != nil:
				failed[m.Boot] = fmt.Errorf("node %s: %w", m.ID, err)
			case file.IsFallback:
				fallback = file
			default:
				return file, nil
			}
		}
		failures = append(failures, failed[m.Boot])
	}
	if fallback != nil {
		return fallback, nil
	}
	return nil, errors.Join(errors.New("no member has sent a limits file, which nodes of earlier releases cannot"), errors.Join(failures...))
}

// A connection sends requests to the members of a cluster that this node has not joined.
type connection struct {
	members []members.Member
	pool    *peer.Pool // must be closed
	topic   *survey.Topic[request, response]
}

// open gets the member list from the seeds.
func (f *Fetcher) open(ctx context.Context) (connection, error) {
	gossip, poolConfig := f.Gossip, f.Pool
	gossip.Boot = 1 + rand.Uint64N(1<<63)
	poolConfig.Boot = gossip.Boot
	all, err := members.Peek(ctx, gossip)
	if err != nil {
		return connection{}, err
	}
	all = slices.DeleteFunc(all, func(m members.Member) bool { return m.ID == gossip.ID }) // the previous incarnation of this node
	pool := peer.NewPool(poolConfig)
	return connection{all, pool, survey.Register[request, response](survey.New(gossip.ID, gossip.Boot, pool), topicName, requestTimeout, nil)}, nil
}

// download fetches the limits file of one member, record by record.
func (f *Fetcher) download(ctx context.Context, topic *survey.Topic[request, response], from members.Member) (*File, error) {
	var records [][]byte
	var edition uint64
	for {
		r, err := topic.AskMember(ctx, from, request{Edition: edition, Record: len(records)})
		if err != nil {
			return nil, err
		}
		if r.Record == nil {
			return nil, errors.New("its limits file has changed during the transfer")
		}
		edition = r.Edition
		records = append(records, r.Record)
		if len(records) >= r.Records {
			set, err := f.Decode(records)
			return &File{Limits: set, Node: from.ID, IsFallback: r.Saved}, err
		}
	}
}

// Source has the limits file that this node loaded last. [limits.Registry] implements it and documents the methods.
type Source interface {
	FileDigest() uint32
	FileRecords() (records [][]byte, saved bool)
	EditsOf(limits.ID) []byte
}

// A Server sends the limits file of this node to the Fetchers of other nodes. It caches the encoded file while a
// transfer may be in progress, so that all records of the transfer come from the same encoding.
type Server struct {
	source Source
	book   *replication.BillingBook

	mu         sync.Mutex // guards the fields below
	records    [][]byte   // the encoded file, or nil if none is cached
	digest     uint32     // identifies the file from which records were encoded
	edition    uint64     // identifies this encoding in requests and responses
	isFallback bool
	lastUsed   time.Time
}

// NewServer returns a Server that responds to the requests that arrive through cluster. Call it before the peer port
// is served.
func NewServer(cluster *survey.Cluster, source Source, book *replication.BillingBook) *Server {
	s := &Server{source: source, book: book}
	survey.Register(cluster, topicName, requestTimeout, s.serve)
	return s
}

func (s *Server) serve(req request) response {
	if req.Billing {
		return s.serveBilling()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	digest := s.source.FileDigest()
	isFirst := req.Edition == 0
	if isFirst && (s.records == nil || digest != s.digest) {
		s.digest = digest
		s.edition = 1 + rand.Uint64N(1<<63)
		s.records, s.isFallback = s.source.FileRecords()
	}
	s.lastUsed = time.Now()
	r := response{Edition: s.edition, Records: len(s.records), Saved: s.isFallback}
	isCurrent := isFirst || req.Edition == s.edition
	if isCurrent && req.Record >= 0 && req.Record < len(s.records) {
		r.Record = s.records[req.Record]
	}
	return r
}

// DropIdleCache frees the encoded file if no transfer has used it recently. Call it every few seconds.
func (s *Server) DropIdleCache() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lastUsed) > requestTimeout {
		s.records = nil
	}
}
