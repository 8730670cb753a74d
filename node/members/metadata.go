package members

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/protocol"
)

// The range of peer protocol versions that this binary supports.
const (
	MinProtocol = protocol.Min
	MaxProtocol = protocol.Max
)

// releases has the release that introduced each version of the peer protocol, as in the table of docs/upgrading.md.
var releases = map[int]string{
	protocol.Rates:          "v0.1.0",
	protocol.Quotas:         "v0.2.0",
	protocol.Windows:        "v0.3.0",
	protocol.Layers:         "v0.4.0",
	protocol.Colocation:     "v0.5.0",
	protocol.ProductChanges: "v0.7.0",
}

// releaseOf names the first release with a version of the peer protocol, since operators know releases and not protocols.
func releaseOf(version int) string {
	if release, ok := releases[version]; ok {
		return release
	}
	return fmt.Sprintf("a release with peer protocol %d", version)
}

// meta is the metadata that a node gossips about itself. Its JSON encoding is limited to 512 bytes.
type meta struct {
	ID          string `json:"i"`
	Incarnation uint64 `json:"b"`
	State       State  `json:"s"`
	Peer        string `json:"p"`
	Cluster     string `json:"c"`
	Fingerprint uint64 `json:"f"`
	MinProtocol int    `json:"v"`
	MaxProtocol int    `json:"w"`
	Secured     bool   `json:"k,omitempty"` // the node has gossip keys and a certificate; never set by protocol version 3
	Unconfirmed bool   `json:"g,omitempty"` // the node runs on its own until a peer connects to it: see Members.Guest
	RESP        string `json:"r,omitempty"` // listen address for Redis clients
	Zone        string `json:"z,omitempty"`
	LimitsFile  uint32 `json:"l,omitempty"` // digest of the node's limits file, or 0 if unknown

	BySlot        bool   `json:"h,omitempty"` // the node partitions Redis keys by hash slot: see Config.BySlot
	RESPAdvertise string `json:"a,omitempty"`
	Started       int64  `json:"t,omitempty"` // start time in Unix milliseconds (see mustYieldTo); 0 from older releases
}

// metaPrefix is the beginning of the encoded metadata in every release.
var metaPrefix = []byte(`{"i":"`)

func (m meta) encode(limit int) ([]byte, error) {
	data, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode node metadata: %w", err)
	}
	hasOptionalFields := m.LimitsFile != 0 || m.Started != 0
	if len(data) > limit && hasOptionalFields {
		// The metadata is too long. Drop the optional fields that newer releases have added, so that a node whose metadata
		// just fitted before an upgrade can still start.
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

// A RefusedError explains why two nodes cannot be in the same cluster.
type RefusedError struct {
	ID, Peer string // id and peer address of the other node
	Reason   string

	placement bool // set if the other node has the same cluster name, but partitions Redis keys differently (Config.BySlot)
}

const refusedText = "cannot be in one cluster with node"

func (e *RefusedError) Error() string {
	return fmt.Sprintf(refusedText+" %q at %s: %s", e.ID, e.Peer, e.Reason)
}

// checkCompatible returns why the node with the metadata other cannot be in the same cluster as this one, or nil.
func (m meta) checkCompatible(other meta) *RefusedError {
	reason := ""
	switch {
	case other.Cluster != m.Cluster:
		reason = fmt.Sprintf("its --cluster is %q, this node's is %q", other.Cluster, m.Cluster)
	case other.BySlot != m.BySlot:
		return &RefusedError{ID: other.ID, Peer: other.Peer, Reason: m.placementMismatch(other), placement: true}
	case other.MaxProtocol < m.MinProtocol:
		reason = fmt.Sprintf("it runs %s, but this node requires %s or later: upgrade that node", releaseOf(other.MaxProtocol), releaseOf(m.MinProtocol))
	case other.MinProtocol > m.MaxProtocol:
		reason = fmt.Sprintf("it requires %s or later, but this node runs %s: upgrade this node", releaseOf(other.MinProtocol), releaseOf(m.MaxProtocol))
	case other.Fingerprint != m.Fingerprint:
		reason = fmt.Sprintf("it assigns keys to nodes differently (fingerprint %x, this node's is %x): "+
			"run the same version on both", other.Fingerprint, m.Fingerprint)
	default:
		return nil
	}
	return &RefusedError{ID: other.ID, Peer: other.Peer, Reason: reason}
}

// admit returns why a node cannot be in this cluster, or nil. It also stores that error for Members.run to report.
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

// hasSameMeta reports whether a member is already known with exactly this metadata. It saves decoding the metadata
// again, since gossip repeats each update about a dozen times.
func (t *memberTable) hasSameMeta(n *memberlist.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.others[n.Name]
	return ok && e.rawMeta == string(n.Meta)
}

// takeRefusal returns the id of the most recently refused node, and the reason. It returns each refusal only once.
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

// refusalIn returns the error with which this node last refused another node, if that caused err, or else nil. It
// compares the texts, because memberlist does not wrap errors.
func (t *memberTable) refusalIn(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusal != nil && strings.Contains(err.Error(), t.refusal.Error()) {
		return t.refusal
	}
	return nil
}

// Nodes that partition Redis keys differently (Config.BySlot) would keep two buckets for the same key. They therefore
// refuse each other, and a node that is still joining exits. That is not enough for a node that has no seeds or has
// reached none: it has already formed its own cluster by the time the real one finds it, and both clusters would stay
// ready. So the nodes of the younger cluster exit even if they are active.

// placementMismatch returns the reason for refusing a node that maps Redis keys to partitions differently
// (Config.BySlot).
func (m meta) placementMismatch(other meta) string {
	if other.MaxProtocol < protocol.SlotPlacement {
		return "its release is too old for --resp-placement slot: upgrade all nodes first"
	}
	name := map[bool]string{false: "hash", true: "slot"}
	return fmt.Sprintf("its --resp-placement is %s, this node's is %s, so a key would have two buckets: expected the same on all nodes. "+
		"To change it, stop all nodes before you start the first with the new value", name[other.BySlot], name[m.BySlot])
}

// baseProtocol returns the protocol version that this node requires of others, whatever features its limits use. Partitioning
// Redis keys by hash slot (BySlot) raises it. Older nodes ignore that field, so only the version makes them refuse this node.
func (m meta) baseProtocol() int {
	if m.BySlot {
		return protocol.SlotPlacement
	}
	return MinProtocol
}

// mustYieldTo reports whether this node must exit in favor of other, which partitions Redis keys differently
// (Config.BySlot). It must if other is active and started before every live node of this node's cluster. Both sides
// compare the same gossiped start times, so their clocks need not agree. The caller holds the lock.
func (t *memberTable) mustYieldTo(other meta) bool {
	if other.State != Active && !other.Unconfirmed {
		return false
	}
	if other.Started == 0 {
		// An older release does not report its start time. It must not stop a whole cluster, so only a node that has
		// never had contact with another member exits in its favor.
		return len(t.others) == 0 && t.firstPushPull.IsZero()
	}
	oldest := t.self.Started
	for _, e := range t.others {
		if e.State != Dead && !e.isGone() {
			oldest = min(oldest, e.started)
		}
	}
	if other.Started == oldest {
		return t.self.BySlot // if both started at the same time, the cluster that partitions by hash slot exits
	}
	return other.Started < oldest
}

// fatalPlacementConflict returns an error if this node must exit, even if it is active, because it has met an older
// cluster of the same name that partitions Redis keys differently (see mustYieldTo). Otherwise it returns nil.
func (t *memberTable) fatalPlacementConflict() *RefusedError {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.placementConflict
}

// Older returns the ids of the live members that do not support the given version of the peer protocol.
func (m *Members) Older(version int) (ids []string) {
	for _, other := range m.table.liveMembers() {
		if other.Protocol < version {
			ids = append(ids, other.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// Protocol returns the highest version of the peer protocol that all live members support.
func (m *Members) Protocol() int {
	version := MaxProtocol
	for _, other := range m.table.liveMembers() {
		version = min(version, other.Protocol)
	}
	return version
}

// Require makes this node refuse nodes that do not support the given version of the peer protocol. The requirement is
// gossiped, so an older node also refuses this one and does not take over its partitions. Lowering the version lets
// older nodes join again.
func (m *Members) Require(version int) {
	before, after := m.table.setMinProtocol(version)
	switch {
	case after == before:
		return
	case after > before:
		m.config.Logger.Info("cluster now requires "+releaseOf(after)+" or later, because its limits use features that older nodes lack", "protocol", after)
	default:
		m.config.Logger.Info("cluster accepts "+releaseOf(after)+" or later again, because its limits need no newer release", "protocol", after)
	}
	if m.list != nil { // before Start, there is nobody to notify
		m.workers.Go(m.broadcastMetadata)
	}
}

// setMinProtocol sets the protocol version that this node requires of others, and returns the previous and the new one.
func (t *memberTable) setMinProtocol(version int) (before, after int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before = t.self.MinProtocol
	t.self.MinProtocol = max(t.self.baseProtocol(), version)
	return before, t.self.MinProtocol
}

// SetLimitsFile gossips the digest of this node's limits file to the other members. Call it after Start.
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
