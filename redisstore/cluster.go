package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	reloadPause = 200 * time.Millisecond // minimum time between two loads of the map of hash slots
	reloadEvery = time.Minute            // maximum time between two such loads
)

var errNodeGone = errors.New("redis cluster node does not answer")

// cluster finds the nodes of a Redis Cluster. It loads their slots in the background.
type cluster struct {
	address address // connection settings for all nodes, without a host
	seeds   []string
	shared  *shared
	once    sync.Once // makes start run once

	stale chan struct{} // tells watch that the slots may have moved
	tried chan struct{} // closed when the first load has ended, or the cluster is closed

	mu      sync.Mutex         // guards all fields below; taken before that of a server
	stop    context.CancelFunc // ends watch; nil before start
	started time.Time
	slots   *slotMap           // nil until a load has succeeded
	err     error              // why slots is nil
	servers map[string]*server // key: address of the node
	closed  bool
}

func newCluster(u *clusterURL, sh *shared) *cluster {
	return &cluster{
		address: u.address, seeds: u.hosts, shared: sh, servers: map[string]*server{},
		stale: make(chan struct{}, 1), tried: make(chan struct{}),
	}
}

func (c *cluster) start() {
	c.once.Do(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.closed {
			close(c.tried)
			return
		}
		ctx, stop := context.WithCancel(context.Background())
		c.stop, c.started = stop, time.Now()
		c.shared.running.Go(func() { c.watch(ctx) })
	})
}

// server returns the node that has a key. It waits for the first slot map until Config.Timeout after the start.
func (c *cluster) server(ctx context.Context, key string) (*server, error) {
	c.start()
	select {
	case <-c.tried:
	default:
		c.mu.Lock()
		overdue := c.started.Add(c.shared.timeout)
		c.mu.Unlock()
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, overdue)
		defer cancel()
	}
	slots, err := c.loaded(ctx)
	if err != nil {
		return nil, err
	}
	return c.at(slots.primary(key))
}

// loaded returns the slots. It waits for the first load until ctx is done.
func (c *cluster) loaded(ctx context.Context) (*slotMap, error) {
	select {
	case <-c.tried:
	case <-ctx.Done():
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return nil, ErrClosed
	case c.slots == nil:
		return nil, fmt.Errorf("find redis cluster nodes: %w", cmp.Or(c.err, ctx.Err()))
	}
	return c.slots, nil
}

// reload requests a refresh of the slot map. It does not wait, and takes no lock.
func (c *cluster) reload() { notify(c.stale) }

// watch loads the slots, again and again, until ctx ends.
func (c *cluster) watch(ctx context.Context) {
	tried := sync.OnceFunc(func() { close(c.tried) })
	defer tried()
	nodes := c.seeds
	for {
		slots, err := c.load(ctx, nodes)
		if ctx.Err() != nil {
			return
		}
		c.adopt(slots, err)
		tried()
		if err != nil {
			sleep(ctx, pauseAfter(err))
			continue
		}
		// Keep trying the hosts from the URL too: their DNS names still work if all nodes get new addresses.
		nodes = slices.Concat(slots.nodes, c.seeds)
		sleep(ctx, reloadPause)
		select {
		case <-ctx.Done():
		case <-c.stale:
		case <-time.After(reloadEvery):
		}
	}
}

// load asks the nodes for the slots, beginning with a random one, until one answers or all have failed.
func (c *cluster) load(ctx context.Context, nodes []string) (*slotMap, error) {
	var first error
	var asked atomic.Int32
	offset := rand.N(len(nodes))
	for int(asked.Load()) < len(nodes) {
		slots, err := hedged(ctx, c.shared.connectTimeout, func(ctx context.Context) (*slotMap, error) {
			return c.node(nodes[(offset+int(asked.Add(1)))%len(nodes)]).loadSlots(ctx)
		}, func(*slotMap) {})
		if err == nil {
			return slots, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}

// adopt installs a newly loaded slot map, and connects to new primaries before checks need them. It drops other nodes
// only if they are unreachable, since a working one may be importing its first slot.
func (c *cluster) adopt(slots *slotMap, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	if err != nil {
		if c.err = err; c.slots == nil {
			c.shared.failures.report(err)
		}
		return
	}
	c.slots = slots
	for _, addr := range slots.primaries {
		c.atLocked(addr).start()
	}
	maps.DeleteFunc(c.servers, func(addr string, sv *server) bool {
		gone := !slices.Contains(slots.primaries, addr) && sv.failing()
		if gone {
			sv.close(errNodeGone)
		}
		return gone
	})
}

func (c *cluster) node(addr string) address {
	a := c.address
	a.addr = addr
	return a
}

// at returns the node with an address, and adds it if it is new.
func (c *cluster) at(addr string) (*server, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	return c.atLocked(addr), nil
}

func (c *cluster) atLocked(addr string) *server {
	sv := c.servers[addr]
	if sv == nil {
		sv = newServer(c.node(addr), c.shared, c)
		c.servers[addr] = sv
	}
	return sv
}

func (c *cluster) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.stop != nil {
		c.stop()
	}
	for _, sv := range c.servers {
		sv.close(ErrClosed)
	}
}

// redirections are checks that another node has to decide, since it has their slot now. The key is its
// address.
type redirections map[string][]*job

// add reports whether err is a redirection that may be followed, and adds the check if so.
func (r redirections) add(j *job, from *server, err error) bool {
	addr, moved := redis.IsMovedError(err)
	if !moved {
		addr, j.asking = redis.IsAskError(err)
		if !j.asking {
			return false
		}
	}
	if j.hops == maxHops {
		return false
	}
	j.hops++
	j.asking = !moved
	addr = reachable(addr, from.address.addr)
	r[addr] = append(r[addr], j)
	return true
}

// follow sends redirected checks to their new nodes, and has the slots loaded again.
func (c *cluster) follow(r redirections) {
	for addr, jobs := range r {
		c.reload()
		sv, err := c.at(addr)
		if err != nil {
			finishAll(jobs, err)
			continue
		}
		sv.add(jobs)
	}
}
