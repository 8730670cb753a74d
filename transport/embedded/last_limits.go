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

// LastLimits returns a value for Config.Limits if the limits file cannot be used: the file of a running member, or the last one
// that this node has saved in Config.Data. source says which. It never returns the default limits.
//
// A member's file comes first, since it may have changed while this node was down. That does not hold if the member has started
// with LastLimits too.
//
// Call it before New. It needs no ports, and the node does not become a member.
func LastLimits(ctx context.Context, c Config) (set *limits.Set, source string, err error) {
	c = c.completed()
	var failures []error
	var own *limits.Set
	if c.Data != nil {
		own, err = c.savedLimits()
		if err != nil {
			failures = append(failures, fmt.Errorf("the data directory: %w", err))
		}
	}
	if len(c.Join) > 0 {
		patience := seekLimitsFor
		if own != nil {
			patience = 0
		}
		theirs, err := c.seekLimits(ctx, patience)
		if err != nil {
			failures = append(failures, err)
		} else if own == nil || !theirs.saved {
			return theirs.set, "node " + theirs.node, nil
		}
	}
	switch {
	case own != nil:
		return own, "the data directory", nil
	case len(failures) == 0:
		return nil, "", errors.New("the node has neither saved state nor seeds")
	}
	return nil, "", errors.Join(failures...)
}

// A memberFile is the limits file of another node.
type memberFile struct {
	set   *limits.Set
	node  string
	saved bool // the node has not read it from its file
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

// seekLimits asks the members at least once, and again until its patience ends.
func (c *Config) seekLimits(ctx context.Context, patience time.Duration) (*memberFile, error) {
	failed := map[uint64]error{}
	for end := time.Now().Add(patience); ; {
		file, err := c.askMembers(ctx, failed)
		if err == nil || !time.Now().Before(end) {
			return file, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// askMembers returns the limits file of the first member that has read one, or else a saved one. failed has the errors of members
// by boot. Those are not asked again, since older nodes count each request as malformed.
func (c *Config) askMembers(ctx context.Context, failed map[uint64]error) (*memberFile, error) {
	boot := 1 + rand.Uint64N(1<<63)
	all, err := members.Peek(ctx, members.Config{
		ID: c.ID, Boot: boot, Cluster: c.Cluster, Fingerprint: ring.Fingerprint(), BySlot: c.RESPPlacement == PlacementSlot,
		Seeds: c.Join, Keyring: c.Keyring, AcceptPlain: c.AcceptPlain, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	pool := peer.NewPool(peer.PoolConfig{ID: c.ID, Boot: boot, TLS: tlsBetweenNodes(c), AcceptPlain: c.AcceptPlain})
	defer pool.Close(ctx)
	topic := survey.Register[fileRequest, fileReply](survey.New(c.ID, boot, pool), fileTopic, fileTimeout, nil)
	var failures []error
	var saved *memberFile
	for _, m := range all {
		if m.ID == c.ID { // the last run of this node
			continue
		}
		if failed[m.Boot] == nil {
			file, err := c.fetchLimits(ctx, topic, m)
			switch {
			case err != nil:
				failed[m.Boot] = fmt.Errorf("node %s: %w", m.ID, err)
			case file.saved:
				saved = file
			default:
				return file, nil
			}
		}
		failures = append(failures, failed[m.Boot])
	}
	if saved != nil {
		return saved, nil
	}
	return nil, errors.Join(errors.New("no member has sent a limits file, which nodes of earlier releases cannot"), errors.Join(failures...))
}

func (c *Config) fetchLimits(ctx context.Context, topic *survey.Topic[fileRequest, fileReply], from members.Member) (*memberFile, error) {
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
			set, err := limits.FromRecords(records, c.OnFailure, c.CheckRule)
			return &memberFile{set, from.ID, reply.Saved}, err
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
	Saved   bool            `json:"saved,omitempty"`  // see memberFile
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
	saved   bool
	used    time.Time
}

func (s *fileSupplier) serve(r fileRequest) fileReply {
	s.mu.Lock()
	defer s.mu.Unlock()
	if digest := s.limits.FileDigest(); r.Edition == 0 && (s.records == nil || digest != s.digest) {
		s.digest, s.edition = digest, 1+rand.Uint64N(1<<63)
		s.records, s.saved = s.limits.FileRecords()
	}
	s.used = time.Now()
	reply := fileReply{Edition: s.edition, Records: len(s.records), Saved: s.saved}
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
