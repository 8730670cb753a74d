package redisstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// A Memory says what one Redis server does when its memory is full. With most policies it evicts keys, and an evicted bucket starts
// again with all its tokens.
type Memory struct {
	Server  string // address of the server
	Policy  string // its maxmemory-policy
	Bounded bool   // whether maxmemory is set
	Evicted uint64 // keys of all programs that the server has evicted since its start

	ClockAhead time.Duration // how far its clock is ahead of this machine's, in whole seconds; 0 if it does not tell
}

// Drops reports whether the server may evict buckets.
func (m Memory) Drops() bool { return m.Bounded && m.Policy != "noeviction" }

// Memories returns the eviction settings of all servers. The error names each server that did not answer, and the result leaves it out.
func (s *Store) Memories(ctx context.Context) ([]Memory, error) {
	servers, err := s.router.all(ctx)
	var all []Memory
	for _, sv := range servers {
		m, wrong := sv.memory(ctx)
		if wrong != nil {
			err = errors.Join(err, fmt.Errorf("ask redis %s: %w", sv.name, wrong))
			continue
		}
		all = append(all, m)
	}
	return all, err
}

func (s *server) memory(ctx context.Context) (Memory, error) {
	m := Memory{Server: s.name}
	ctx, cancel := context.WithTimeout(ctx, s.shared.connectTimeout)
	defer cancel()
	err := s.address.visit(ctx, func(c *conn) error { return m.read(ctx, c) })
	return m, err // the caller adds the name of the server
}

func (m *Memory) read(ctx context.Context, c *conn) error {
	for _, section := range []string{"memory", "stats", "server"} {
		text, err := c.Info(ctx, section).Result()
		if err != nil {
			return err
		}
		for line := range strings.Lines(text) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			switch name {
			case "maxmemory":
				m.Bounded = value != "0"
			case "maxmemory_policy":
				m.Policy = value
			case "server_time_usec": // since Redis 6.2
				if micros, err := strconv.ParseInt(value, 10, 64); err == nil {
					m.ClockAhead = time.Until(time.UnixMicro(micros)).Truncate(time.Second)
				}
			case "evicted_keys":
				m.Evicted, _ = strconv.ParseUint(value, 10, 64) // 0 if Redis sends no number
			}
		}
	}
	return nil
}

func (s *shards) all(context.Context) ([]*server, error) { return s.servers, nil }

func (c *cluster) all(ctx context.Context) ([]*server, error) {
	c.start()
	slots, err := c.loaded(ctx)
	if err != nil {
		return nil, err
	}
	servers := make([]*server, len(slots.primaries))
	for i, addr := range slots.primaries {
		if servers[i], err = c.at(addr); err != nil {
			return nil, err
		}
	}
	return servers, nil
}
