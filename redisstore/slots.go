package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sort"
	"strings"
)

var errSlots = errors.New("the reply to CLUSTER SLOTS is malformed")

// A slotMap says which node of a Redis Cluster has which hash slots. It does not change.
type slotMap struct {
	ranges    []slotRange // in the order of their slots; at least one
	primaries []string    // addresses
	nodes     []string    // addresses of primaries and replicas
}

type slotRange struct {
	last    int // the last hash slot of the range
	primary string
}

// loadSlots asks one node for the slots of all.
func (a address) loadSlots(ctx context.Context) (m *slotMap, err error) {
	err = a.visit(ctx, func(c *conn) (err error) {
		m, err = a.readSlots(ctx, c)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("load the slots from redis %s: %w", a.addr, err)
	}
	return m, nil
}

// readSlots is loadSlots on an open connection.
func (a address) readSlots(ctx context.Context, c *conn) (*slotMap, error) {
	// Use CLUSTER SLOTS, since Redis 5 and 6 have no CLUSTER SHARDS. Send it as a raw command, since go-redis's parser refuses the
	// null host of an unknown endpoint.
	reply, err := c.Do(ctx, "cluster", "slots").Slice()
	if err != nil {
		return nil, err
	}
	return newSlotMap(reply, a.addr)
}

// newSlotMap reads the reply that the node at the address origin gave to CLUSTER SLOTS.
func newSlotMap(reply []any, origin string) (*slotMap, error) {
	m := &slotMap{}
	for _, r := range reply {
		fields, _ := r.([]any) // the first and the last slot, the primary, and the replicas
		last, ok := element[int64](r, 1)
		if !ok {
			return nil, errSlots
		}
		for i, node := range fields[2:] {
			host, _ := element[string](node, 0)
			port, ok := element[int64](node, 1)
			if !ok {
				return nil, errSlots
			}
			addr := reachable(fmt.Sprint(host, ":", port), origin)
			m.nodes = append(m.nodes, addr)
			if i == 0 {
				m.ranges = append(m.ranges, slotRange{int(last), addr})
				m.primaries = append(m.primaries, addr)
			}
		}
	}
	if len(m.ranges) == 0 {
		return nil, errors.New("no node has slots")
	}
	sort.Slice(m.ranges, func(i, j int) bool { return m.ranges[i].last < m.ranges[j].last })
	slices.Sort(m.primaries)
	slices.Sort(m.nodes)
	m.primaries, m.nodes = slices.Compact(m.primaries), slices.Compact(m.nodes)
	return m, nil
}

// element returns an element of an array in a reply, if it has the expected type.
func element[T any](array any, i int) (value T, ok bool) {
	if all, _ := array.([]any); i < len(all) {
		value, ok = all[i].(T)
	}
	return value, ok
}

// reachable completes an address that the Redis node at origin has reported. Origin's host replaces one that is empty, "?", or
// loopback on a remote node. Origin's port replaces port 0, which a node that serves only TLS may report.
func reachable(addr, origin string) string {
	colon := strings.LastIndexByte(addr, ':') // Redis writes IPv6 addresses without brackets
	if colon < 0 {
		return addr // the dial will report the invalid address
	}
	host, port := strings.Trim(addr[:colon], "[]"), addr[colon+1:]
	originHost, originPort, _ := net.SplitHostPort(origin) // cannot fail, since origin has been dialled
	remoteLoopback := net.ParseIP(host).IsLoopback() && !isLocal(originHost)
	if host == "" || host == "?" || remoteLoopback {
		host = originHost
	}
	if port == "0" {
		port = originPort
	}
	return net.JoinHostPort(host, port)
}

func isLocal(host string) bool {
	host = strings.ToLower(host)
	return net.ParseIP(host).IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".docker.internal")
}

// primary returns the address of the node that has a key. For a slot without a node it returns another node,
// which redirects the check or says what is wrong.
func (m *slotMap) primary(key string) string {
	i, _ := slices.BinarySearchFunc(m.ranges, hashSlot(key), func(r slotRange, slot int) int { return cmp.Compare(r.last, slot) })
	return m.ranges[min(i, len(m.ranges)-1)].primary
}

// hashSlot returns the slot of a key from storeKey, which has no hash tag: its CRC-16/XMODEM modulo 16384.
func hashSlot(key string) int {
	var crc uint16
	for i := range len(key) {
		x := crc>>8 ^ uint16(key[i])
		x ^= x >> 4
		crc = crc<<8 ^ x<<12 ^ x<<5 ^ x
	}
	return int(crc % 16384)
}
