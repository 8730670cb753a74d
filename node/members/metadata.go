package members

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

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
	Incarnation uint64 `json:"b"`
	State       State  `json:"s"`
	Peer        string `json:"p"`
	Cluster     string `json:"c"`
	Fingerprint uint64 `json:"f"`
	MinProtocol int    `json:"v"`
	MaxProtocol int    `json:"w"`
	Secured     bool   `json:"k,omitempty"` // has gossip keys and a certificate; programs that speak only version 3 never set it
	Unconfirmed bool   `json:"g,omitempty"` // went on alone, and no other node has connected to it since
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
	hasOptionalFields := m.LimitsFile != 0 || m.Started != 0
	if len(data) > limit && hasOptionalFields {
		// Drop the optional fields, so that a node whose metadata fits under an older release can still start.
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
	if m.ID == "" || m.Incarnation == 0 || m.State < Joining || m.State > Leaving {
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
func (m meta) checkCompatible(other meta) *RefusedError {
	reason := ""
	switch {
	case other.Cluster != m.Cluster:
		reason = fmt.Sprintf("its --cluster is %q, this node's is %q", other.Cluster, m.Cluster)
	case other.BySlot != m.BySlot:
		return &RefusedError{ID: other.ID, Peer: other.Peer, Reason: m.placementMismatch(other), placement: true}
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

// admit returns why a node cannot be in this cluster, or nil.
func (t *memberTable) admit(n *memberlist.Node) error {
	if t.hasSameMeta(n) {
		return nil
	}
	other, err := decodeMeta(n.Meta)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if refusal := t.self.checkCompatible(other); refusal != nil {
		t.refusal = refusal
		t.refusedID = other.ID
		if refusal.placement && t.mustYieldTo(other) {
			t.placementConflict = refusal
		}
		t.notifyChanged()
		return refusal
	}
	return nil
}

// knows reports whether a member has said the same before, as gossip repeats everything a dozen times.
func (t *memberTable) hasSameMeta(n *memberlist.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.others[n.Name]
	return ok && e.rawMeta == string(n.Meta)
}

// takeRefusal returns the id of the node that was refused last, and why. It returns each refusal once.
func (t *memberTable) takeRefusal() (id string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusedID == "" {
		return "", nil
	}
	id = t.refusedID
	t.refusedID = ""
	return id, t.refusal
}

// refusalIn returns the last refusal if an error of memberlist, which does not wrap it, has its text.
func (t *memberTable) refusalIn(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusal != nil && strings.Contains(err.Error(), t.refusal.Error()) {
		return t.refusal
	}
	return nil
}

// Nodes that differ in Config.BySlot would keep two buckets for a key, so they refuse each other, and a joining one ends. But a
// node without seeds, or one that has reached none, has begun a cluster by the time its real one finds it. The two would go on
// apart, and both be ready. So the nodes of the younger cluster end too.

// otherPlacement explains why a node is refused that differs in BySlot.
func (m meta) placementMismatch(other meta) string {
	if other.MaxProtocol < protocol.SlotPlacement {
		return "its release is too old for --resp-placement slot: upgrade all nodes first"
	}
	name := map[bool]string{false: "hash", true: "slot"}
	return fmt.Sprintf("its --resp-placement is %s, this node's is %s, so a key would have two buckets: expected the same on all nodes. "+
		"To change it, stop all nodes before you start the first with the new value", name[other.BySlot], name[m.BySlot])
}

// leastProtocol returns the version that other nodes need even without any limits. Older nodes do not know BySlot, and refuse
// this node for its version.
func (m meta) baseProtocol() int {
	if m.BySlot {
		return protocol.SlotPlacement
	}
	return MinProtocol
}

// outranks reports whether this node has to end for one with another placement. Both sides compare the same start times, so
// their clocks need not agree. The caller holds the lock.
func (t *memberTable) mustYieldTo(other meta) bool {
	if other.State != Active && !other.Unconfirmed {
		return false
	}
	if other.Started == 0 { // its age is unknown, and it must not end a whole cluster
		return len(t.others) == 0 && t.firstPushPull.IsZero()
	}
	oldest := t.self.Started
	for _, e := range t.others {
		if e.State != Dead && !e.isGone() {
			oldest = min(oldest, e.started)
		}
	}
	if other.Started == oldest {
		return t.self.BySlot // on a tie, the side with slot placement stops
	}
	return other.Started < oldest
}

// outrankedBy returns why this node has to end although it may be active, or nil.
func (t *memberTable) fatalPlacementConflict() *RefusedError {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.placementConflict
}

// Older returns the ids of the members that do not speak this version of the protocol between nodes yet.
func (m *Members) Older(version int) (ids []string) {
	for _, other := range m.table.liveMembers() {
		if other.Protocol < version {
			ids = append(ids, other.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Protocol returns the highest version of the peer protocol that all members speak.
func (m *Members) Protocol() int {
	version := MaxProtocol
	for _, other := range m.table.liveMembers() {
		version = min(version, other.Protocol)
	}
	return version
}

// Require makes this node refuse nodes that do not speak this version of the protocol between nodes. It also
// tells the others, so that an older node refuses this one in turn, and does not take over partitions from
// it. A lower version than before lets older nodes join again.
func (m *Members) Require(version int) {
	changed := m.table.setMinProtocol(version)
	if changed && m.list != nil { // before Start, there is nobody to notify
		m.workers.Go(m.broadcastMetadata)
	}
}

// require reports whether the version differs from the one that was required before.
func (t *memberTable) setMinProtocol(version int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.self.MinProtocol
	t.self.MinProtocol = max(t.self.baseProtocol(), version)
	return t.self.MinProtocol != before
}

// SetLimitsFile tells the other members the digest of this node's limits file. Call it after Start.
func (m *Members) SetLimitsFile(digest uint32) {
	m.table.mu.Lock()
	changed := m.table.self.LimitsFile != digest
	m.table.self.LimitsFile = digest
	m.table.mu.Unlock()
	if changed {
		m.table.notifyChanged()
		m.workers.Go(m.broadcastMetadata)
	}
}
