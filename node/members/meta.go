package members

import (
	"encoding/json"
	"fmt"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/internal/protocol"
)

// The range of peer protocol versions that this binary supports.
const (
	MinProtocol = protocol.Min
	MaxProtocol = protocol.Max
)

// meta is what a node tells all others about itself in gossip. Encoded, it has at most 512 bytes.
type meta struct {
	ID          string `json:"i"`
	Boot        uint64 `json:"b"`
	State       State  `json:"s"`
	Peer        string `json:"p"`
	Cluster     string `json:"c"`
	Fingerprint uint64 `json:"f"`
	MinProtocol int    `json:"v"`
	MaxProtocol int    `json:"w"`
	Secured     bool   `json:"k,omitempty"` // has gossip keys and a certificate; programs that speak only version 3 never set it
	Guest       bool   `json:"g,omitempty"` // went on alone, and no other node has connected to it since
	RESP        string `json:"r,omitempty"` // listen address for Redis clients
	Zone        string `json:"z,omitempty"`
	LimitsFile  uint32 `json:"l,omitempty"` // see Member.LimitsFile

	BySlot        bool   `json:"h,omitempty"` // see Config.BySlot
	RESPAdvertise string `json:"a,omitempty"`
	Started       int64  `json:"t,omitempty"` // Unix milliseconds, for outranks; 0 from an older release
}

// metaPrefix is how encoded metadata begins, in every version.
var metaPrefix = []byte(`{"i":"`)

func (m meta) encode(limit int) ([]byte, error) {
	data, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode node metadata: %w", err)
	}
	if len(data) > limit && (m.LimitsFile != 0 || m.Started != 0) { // they must not keep a node out that an older release lets in
		m.LimitsFile, m.Started = 0, 0
		return m.encode(limit)
	}
	if len(data) > limit {
		return nil, fmt.Errorf("encode node metadata: id, cluster name, zone and addresses take %d bytes together, at most %d fit", len(data), limit)
	}
	return data, nil
}

func decodeMeta(data []byte) (meta, error) {
	var m meta
	if len(data) > memberlist.MetaMaxSize {
		return meta{}, fmt.Errorf("decode node metadata: it has %d bytes, expected at most %d", len(data), memberlist.MetaMaxSize)
	}
	if err := json.Unmarshal(data, &m); err != nil {
		return meta{}, fmt.Errorf("decode node metadata: %w", err)
	}
	if m.ID == "" || m.Boot == 0 || m.State < Joining || m.State > Leaving {
		return meta{}, fmt.Errorf("decode node metadata: id, boot or state is missing")
	}
	return m, nil
}

// A RefusedError says why two nodes cannot be in one cluster.
type RefusedError struct {
	ID, Peer string // the other node
	Reason   string

	placement bool // the other node has the same cluster name, but differs in BySlot
}

const refusedText = "cannot be in one cluster with node"

func (e *RefusedError) Error() string {
	return fmt.Sprintf(refusedText+" %q at %s: %s", e.ID, e.Peer, e.Reason)
}

// refuse returns why two nodes cannot be in one cluster, or nil.
func (m meta) refuse(other meta) *RefusedError {
	reason := ""
	switch {
	case other.Cluster != m.Cluster:
		reason = fmt.Sprintf("its --cluster is %q, this node's is %q", other.Cluster, m.Cluster)
	case other.BySlot != m.BySlot:
		return &RefusedError{ID: other.ID, Peer: other.Peer, Reason: m.otherPlacement(other), placement: true}
	case other.MaxProtocol < m.MinProtocol || other.MinProtocol > m.MaxProtocol:
		reason = fmt.Sprintf("it speaks versions %d to %d of the protocol between nodes, this node %d to %d",
			other.MinProtocol, other.MaxProtocol, m.MinProtocol, m.MaxProtocol)
	case other.Fingerprint != m.Fingerprint:
		reason = fmt.Sprintf("it places keys in another way (fingerprint %x, this node's is %x): run the same version on both", other.Fingerprint, m.Fingerprint)
	default:
		return nil
	}
	return &RefusedError{ID: other.ID, Peer: other.Peer, Reason: reason}
}
