package embedded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/internal/survey"
	"github.com/tokenring/tokenring/transport/peer"
)

const (
	// seekLimitsFor is how long LastLimits looks for a member with a limits file. After a full cluster restart, one with
	// Config.Data may be starting too.
	seekLimitsFor = 5 * time.Second
	// fileTimeout bounds the request for one record. The first one leaves time to encode a million overrides.
	fileTimeout = 10 * time.Second
	fileTopic   = "limits-file"
)

// LastLimits returns a value for Config.Limits if the limits file cannot be used: the last file that this node has saved in
// Config.Data, or else that of a running member. source says which. It never returns the default limits.
//
// Call it before New. It needs no ports, and the node does not become a member.
func LastLimits(ctx context.Context, c Config) (set *limits.Set, source string, err error) {
	c = c.completed()
	var failures []error
	if c.Data != nil {
		if set, err = c.savedLimits(); err == nil {
			return set, "the data directory", nil
		}
		failures = append(failures, fmt.Errorf("the data directory: %w", err))
	}
	if len(c.Join) > 0 {
		if set, source, err = c.seekLimits(ctx); err == nil {
			return set, source, nil
		}
		failures = append(failures, err)
	}
	if len(failures) == 0 {
		return nil, "", errors.New("the node has neither saved state nor seeds")
	}
	return nil, "", errors.Join(failures...)
}

func (c *Config) savedLimits() (*limits.Set, error) {
	file, err := c.Data.Log("limits")
	if err != nil {
		return nil, err
	}
	records, err := file.Read()
	if err != nil {
		return nil, err
	}
	return limits.FromRecords(records, c.OnFailure, c.CheckRule)
}

// seekLimits asks the members again and again, for seekLimitsFor.
func (c *Config) seekLimits(ctx context.Context) (set *limits.Set, source string, err error) {
	failed := map[uint64]error{}
	for end := time.Now().Add(seekLimitsFor); ; {
		set, source, err = c.askMembers(ctx, failed)
		if err == nil || time.Now().After(end) {
			return set, source, err
		}
		select {
		case <-ctx.Done():
			return nil, "", err
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// askMembers returns the limits file of the first member that has one. failed has the errors of members by boot. Those are not asked
// again, since older nodes count each request as malformed.
func (c *Config) askMembers(ctx context.Context, failed map[uint64]error) (*limits.Set, string, error) {
	boot := 1 + rand.Uint64N(1<<63)
	all, err := members.Peek(ctx, members.Config{
		ID: c.ID, Boot: boot, Cluster: c.Cluster, Fingerprint: ring.Fingerprint(), BySlot: c.RESPPlacement == PlacementSlot,
		Seeds: c.Join, Keyring: c.Keyring, AcceptPlain: c.AcceptPlain, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, "", err
	}
	pool := peer.NewPool(peer.PoolConfig{ID: c.ID, Boot: boot, TLS: tlsBetweenNodes(c), AcceptPlain: c.AcceptPlain})
	defer pool.Close(ctx)
	topic := survey.Register[fileRequest, fileReply](survey.New(c.ID, boot, pool), fileTopic, fileTimeout, nil)
	var failures []error
	for _, m := range all {
		if m.ID == c.ID { // the last run of this node
			continue
		}
		if failed[m.Boot] == nil {
			set, err := c.fetchLimits(ctx, topic, m)
			if err == nil {
				return set, "node " + m.ID, nil
			}
			failed[m.Boot] = fmt.Errorf("node %s: %w", m.ID, err)
		}
		failures = append(failures, failed[m.Boot])
	}
	return nil, "", errors.Join(errors.New("no member has sent a limits file, which nodes of earlier releases cannot"), errors.Join(failures...))
}

func (c *Config) fetchLimits(ctx context.Context, topic *survey.Topic[fileRequest, fileReply], from members.Member) (*limits.Set, error) {
	var records [][]byte
	for edition := uint64(0); ; {
		reply, err := topic.AskMember(ctx, from, fileRequest{Edition: edition, Record: len(records)})
		if err != nil {
			return nil, err
		}
		if reply.Record == nil {
			return nil, errors.New("its limits file has changed during the transfer")
		}
		edition, records = reply.Edition, append(records, reply.Record)
		if len(records) >= reply.Records {
			return limits.FromRecords(records, c.OnFailure, c.CheckRule)
		}
	}
}

// A fileRequest asks for one record of a member's limits file.
type fileRequest struct {
	Edition uint64 `json:"edition"` // of the first reply; 0 in the first request
	Record  int    `json:"record"`
}

type fileReply struct {
	Edition uint64          `json:"edition"`
	Records int             `json:"records"`
	Record  json.RawMessage `json:"record,omitempty"` // missing if the edition is no longer there
}

// A fileSupplier serves LastLimits of other nodes. Records of different encodings do not fit together, so it keeps the last
// encoding, an edition, while a transfer may be running.
type fileSupplier struct {
	limits *limits.Registry

	mu      sync.Mutex // guards what follows
	digest  uint32     // of the file in records
	edition uint64
	records [][]byte // nil if there is no edition
	used    time.Time
}

func (s *fileSupplier) serve(r fileRequest) fileReply {
	s.mu.Lock()
	defer s.mu.Unlock()
	if digest := s.limits.FileDigest(); r.Edition == 0 && (s.records == nil || digest != s.digest) {
		s.digest, s.edition, s.records = digest, 1+rand.Uint64N(1<<63), s.limits.FileRecords()
	}
	s.used = time.Now()
	reply := fileReply{Edition: s.edition, Records: len(s.records)}
	isCurrent := r.Edition == 0 || r.Edition == s.edition
	if isCurrent && r.Record >= 0 && r.Record < len(s.records) {
		reply.Record = s.records[r.Record]
	}
	return reply
}

// dropUnused frees the memory of an edition that no transfer needs any more.
func (s *fileSupplier) dropUnused() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.used) > fileTimeout {
		s.records = nil
	}
}

// supplyFile lets other nodes fetch the limits file. Call it before the peer port is served.
func (n *Node) supplyFile() {
	n.supplier = &fileSupplier{limits: n.limits}
	survey.Register(n.activity.survey, fileTopic, fileTimeout, n.supplier.serve)
}
