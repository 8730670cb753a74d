package resp

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/ring"
)

// A Node is a member of the cluster, with the address at which it answers Redis clients.
type Node struct {
	ID   string
	Host string
	Port int
}

func (n Node) onLoopback() bool { return net.ParseIP(n.Host).IsLoopback() }

// A shard is a node with the hash slots for which Redis Cluster clients call it.
type shard struct {
	Node
	ranges []slotRange
}

// redisID returns an id of 40 characters, as those of Redis are.
func (s *shard) redisID() string {
	sum := sha256.Sum256([]byte(s.ID))
	return hex.EncodeToString(sum[:20])
}

type slotRange struct {
	first, last int
	shard       *shard
}

// A slotMap tells Redis Cluster clients which node to call for each hash slot. It is only advice: every node answers for every
// key, so a stale map costs a forward, and no client is ever redirected. A node cannot tell cluster clients from standalone
// ones, for which MOVED is an error.
type slotMap struct {
	self   *shard
	shards []*shard    // sorted by id
	ranges []slotRange // sorted by slot
}

// slotMap returns the map for a client that can reach these nodes. It assigns each slot to its owner, or splits the
// slots evenly if owners is nil.
func (s *Server) slotMap(nodes []Node, owners []string) slotMap {
	m, byNode := s.shardsOf(nodes)
	for i, byDefault := range m.shards {
		for slot := i * ring.Slots / len(m.shards); slot < (i+1)*ring.Slots/len(m.shards); slot++ {
			if owners == nil {
				m.add(slot, byDefault)
			} else {
				m.add(slot, cmp.Or(byNode[owners[ring.OfSlot(slot)]], byDefault))
			}
		}
	}
	for _, r := range m.ranges {
		r.shard.ranges = append(r.shard.ranges, r)
	}
	return m
}

func (m *slotMap) add(slot int, s *shard) {
	if n := len(m.ranges); n > 0 && m.ranges[n-1].shard == s {
		m.ranges[n-1].last = slot
	} else {
		m.ranges = append(m.ranges, slotRange{slot, slot, s})
	}
}

// shardsOf returns a map without ranges, and its shards by node id. The first of the nodes is this one.
func (s *Server) shardsOf(nodes []Node) (m slotMap, byNode map[string]*shard) {
	byNode = map[string]*shard{}
	byID := map[string]*shard{}
	for _, n := range nodes {
		id := n.ID
		if s.config.Advertise != "" { // the nodes behind a load balancer are one shard
			n.ID = net.JoinHostPort(n.Host, strconv.Itoa(n.Port))
		}
		if byID[n.ID] == nil {
			byID[n.ID] = &shard{Node: n}
			m.shards = append(m.shards, byID[n.ID])
		}
		byNode[id] = byID[n.ID]
	}
	m.self = m.shards[0]
	slices.SortFunc(m.shards, func(a, b *shard) int { return strings.Compare(a.ID, b.ID) })
	return m, byNode
}

// reachableNodes returns the nodes that the client can use, this node first. Without Config.Advertise, this node has the address
// that the client has dialed. A loopback client then gets only loopback addresses, since it may not be trusted on others.
func (c *conn) reachableNodes() []Node {
	config := &c.server.config
	self := Node{ID: config.ID}
	if host, port, err := net.SplitHostPort(config.Advertise); err == nil {
		self.Host = host
		self.Port, _ = strconv.Atoi(port) // cannot fail: Advertise was validated with the node's settings
		if config.Owners == nil {
			return []Node{self}
		}
		return append([]Node{self}, config.Others()...)
	}
	if addr, ok := c.net.LocalAddr().(*net.TCPAddr); ok {
		self.Host, self.Port = addr.IP.String(), addr.Port
	}
	all := []Node{self}
	for _, n := range config.Others() {
		if n.onLoopback() == self.onLoopback() {
			all = append(all, n)
		}
	}
	return all
}
