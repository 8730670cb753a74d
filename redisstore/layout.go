package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

var errMoved = errors.New("keys were moved between servers during the listing, so some may be missing or listed twice")

// A layout is how the keys are spread over servers, for a listing that visits these one by one.
type layout struct {
	servers []address // in the same order on every node
	id      uint32    // hash of the layout; changes when keys move to a server with another index
	// owns reports whether checks of a key go to a server. After a shard is added, the others still store stale keys, which a
	// listing must skip.
	owns func(a address, key string) bool
	// confirm returns an error if a server knows that the layout no longer holds.
	confirm func(ctx context.Context, a address, c *conn) error
}

func (s *shards) layout(ctx context.Context) (layout, error) {
	l := layout{confirm: func(context.Context, address, *conn) error { return nil }}
	var names []string
	for _, sv := range slices.SortedFunc(slices.Values(s.servers), func(a, b *server) int { return cmp.Compare(a.name, b.name) }) {
		if err := sv.refusal(); err != nil {
			return l, err
		}
		l.servers, names = append(l.servers, sv.address), append(names, sv.name)
	}
	if len(names) == 1 { // do not hash a single server's address into l.id, since nodes may reach it by different addresses
		l.owns = func(address, string) bool { return true }
		return l, nil
	}
	l.id = uint32(xxhash.Sum64String(strings.Join(names, ",")))
	l.owns = func(a address, key string) bool {
		sv, _ := s.server(ctx, key) // never fails for shards
		return sv.address == a
	}
	return l, nil
}

// refusal returns why the server takes no more checks, or nil.
func (s *server) refusal() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closed
}

// layout returns how keys are spread over the cluster. It reloads the slot map, since the cached one may be a minute old.
func (c *cluster) layout(ctx context.Context) (layout, error) {
	c.start()
	known, err := c.loaded(ctx)
	if err != nil {
		return layout{}, err
	}
	slots, err := c.load(ctx, slices.Concat(known.nodes, c.seeds))
	if err != nil {
		return layout{}, err
	}
	primaries, id := slots.order()
	l := layout{id: id, owns: func(address, string) bool { return true }}
	for _, addr := range primaries {
		l.servers = append(l.servers, c.node(addr))
	}
	l.confirm = func(ctx context.Context, a address, c *conn) error { return confirmSlots(ctx, a, c, id) }
	return l, nil
}

// order returns the primaries in the order of their first slots, and the id of this layout. A failover changes neither
// the positions nor the id.
func (m *slotMap) order() (primaries []string, id uint32) {
	var text []byte
	for _, r := range m.ranges {
		if !slices.Contains(primaries, r.primary) {
			primaries = append(primaries, r.primary)
		}
		text = fmt.Appendf(text, "%d:%d,", r.last, slices.Index(primaries, r.primary))
	}
	return primaries, uint32(xxhash.Sum64(text))
}

// confirmSlots returns errMoved if a node is migrating or importing a slot, or has another layout. It asks in this order, so
// that a migration cannot end unnoticed between the two commands.
func confirmSlots(ctx context.Context, a address, c *conn, id uint32) error {
	nodes, err := c.ClusterNodes(ctx).Result()
	if err != nil {
		return err
	}
	slots, err := a.readSlots(ctx, c)
	if err != nil {
		return err
	}
	if _, now := slots.order(); now != id || strings.Contains(nodes, "->-") || strings.Contains(nodes, "-<-") {
		return errMoved
	}
	return nil
}
