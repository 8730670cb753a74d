package resp

import (
	"fmt"

	"github.com/tokenring/tokenring/ring"
)

const clusterUsage = "SLOTS | SHARDS | NODES | MYID | INFO | KEYSLOT key"

// cluster answers what Redis Cluster clients ask before they send anything else.
func cluster(c *conn, cmd command) error {
	switch subcommand := keyword(cmd[1]); subcommand {
	case "SLOTS", "SHARDS", "NODES":
		c.sayEncoded(c.encodedMap(subcommand))
		return nil
	case "MYID":
		m, _ := c.server.shardsOf(c.reachableNodes())
		return c.say(m.self.redisID())
	case "KEYSLOT":
		if len(cmd) == 3 {
			return c.say(ring.Slot(string(cmd[2])))
		}
	case "INFO":
		m, _ := c.server.shardsOf(c.reachableNodes())
		return c.say(verbatim(fmt.Sprintf("cluster_state:ok\r\ncluster_slots_assigned:%d\r\ncluster_slots_ok:%[1]d\r\n"+
			"cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:%d\r\ncluster_size:%[2]d\r\n"+
			"cluster_current_epoch:1\r\ncluster_my_epoch:1\r\n"+ // the same epoch as in the reply to CLUSTER NODES
			"cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n", ring.Slots, len(m.shards))))
	}
	return unknownSubcommand(cmd, clusterUsage)
}

// encodedMap returns this client's reply to CLUSTER SLOTS, SHARDS or NODES, which must not be modified. If keys are placed by
// hash slot, it maps each slot to its owner. That map has thousands of ranges, so untrusted clients get an even split instead.
func (c *conn) encodedMap(subcommand string) []byte {
	s := c.server
	r := mapRequest{subcommand, c.out.resp3, c.reachableNodes()}
	if s.config.Owners == nil || c.admitKeys() != nil {
		return s.encodeMap(r, nil)
	}
	owners := s.config.Owners()
	return s.maps.get(r, owners, func() []byte { return s.encodeMap(r, owners) })
}

func (s *Server) encodeMap(r mapRequest, owners []string) []byte {
	m := s.slotMap(r.nodes, owners)
	out := reply{resp3: r.resp3}
	switch r.subcommand {
	case "SLOTS":
		m.writeSlots(&out)
	case "SHARDS":
		out.value(m.describeShards())
	case "NODES":
		out.value(m.describeNodes())
	}
	return out.bytes
}

// sayEncoded writes a reply that is already encoded. A large one would be sent at once anyway, so it is not copied.
func (c *conn) sayEncoded(encoded []byte) {
	out := c.reply()
	if len(encoded) <= maxUnsent {
		out.bytes = append(out.bytes, encoded...)
		return
	}
	c.send()
	if !c.ended {
		c.write(encoded)
	}
}

// writeSlots repeats a node's address for each of thousands of ranges, so it encodes each address only once.
func (m slotMap) writeSlots(r *reply) {
	addresses := map[*shard][]byte{}
	for _, s := range m.shards {
		var address reply
		address.value(list{s.Host, s.Port, s.redisID()})
		addresses[s] = address.bytes
	}
	r.array(len(m.ranges))
	for _, slots := range m.ranges {
		r.array(3)
		r.int(int64(slots.first))
		r.int(int64(slots.last))
		r.bytes = append(r.bytes, addresses[slots.shard]...)
	}
}

func (m slotMap) describeShards() (all list) {
	for _, s := range m.shards {
		var bounds list
		for _, r := range s.ranges {
			bounds = append(bounds, r.first, r.last)
		}
		all = append(all, pairs{"slots", bounds, "nodes", list{pairs{
			"id", s.redisID(), "port", s.Port, "ip", s.Host, "endpoint", s.Host, "role", "master", "replication-offset", 0, "health", "online",
		}}})
	}
	return all
}

func (m slotMap) describeNodes() verbatim {
	var text []byte
	for _, s := range m.shards {
		flags := "master"
		if s == m.self {
			flags = "myself,master"
		}
		// Redis writes IPv6 addresses without brackets here.
		text = fmt.Appendf(text, "%s %s:%d@0 %s - 0 0 1 connected", s.redisID(), s.Host, s.Port, flags)
		for _, r := range s.ranges {
			text = fmt.Appendf(text, " %d-%d", r.first, r.last)
		}
		text = append(text, '\n')
	}
	return verbatim(text)
}
