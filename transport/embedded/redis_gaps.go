package embedded

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

const (
	shareGapsEvery   = time.Second
	gapsRedisTimeout = time.Second // or Config.ForwardTimeout, if that is longer
	gapsPeerTimeout  = 500 * time.Millisecond
	awaitGapsEvery   = 200 * time.Millisecond
)

// redisGaps shares the gaps of usage reports in Redis mode. Redis makes them last. But a node owes usage just when it cannot write
// to Redis, so it then sends its status to the other members, which store it in its place.
type redisGaps struct {
	node  *Node
	topic *survey.Topic[json.RawMessage, gapsReply]
	end   func() // ends the loop, and waits for it; nil before start

	mu       sync.Mutex // guards what follows
	register *replication.SharedGaps
	stored   []byte // the record in Redis when it was last read
	saved    uint64 // the version of the register of which stored lacks nothing
	joined   bool   // this run is on record, since it has had a billed quota
}

type gapsReply struct {
	Boot     uint64          `json:"boot"`
	Register json.RawMessage `json:"register"`
}

func (n *Node) newRedisGaps(boot uint64) *redisGaps {
	g := &redisGaps{node: n, register: replication.NewSharedGaps(n.config.ID, boot)}
	g.topic = survey.Register(n.activity.survey, "gaps", gapsPeerTimeout, func(theirs json.RawMessage) gapsReply {
		g.update(true)
		g.mu.Lock()
		defer g.mu.Unlock()
		_ = g.register.Merge(theirs) // its sender learns nothing from an error
		return gapsReply{boot, g.register.Encode()}
	})
	return g
}

// billed returns the names of the billed quotas.
func (g *redisGaps) billed() (names []string) {
	set := g.node.limits.Set()
	for name := range set.Names() {
		if rule := set.Resolve(name, ""); rule != nil && rule.Limit.Billing().Keep > 0 {
			names = append(names, name)
		}
	}
	return names
}

// update enters the debts of this node into the register: see SharedGaps.Update. It does nothing until there is a billed quota.
func (g *redisGaps) update(urgent bool) (joined, owing bool) {
	hasBilled := len(g.billed()) > 0
	g.mu.Lock()
	defer g.mu.Unlock()
	unbilled := g.node.node.Unbilled() // with the lock, so that a later status never has earlier debts
	g.joined = g.joined || hasBilled || len(unbilled) > 0
	return g.joined, g.joined && g.register.Update(unbilled, urgent)
}

func (g *redisGaps) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { g.run(ctx) })
	g.end = func() {
		cancel()
		running.Wait()
	}
}

func (g *redisGaps) run(ctx context.Context) {
	tick := time.NewTicker(shareGapsEvery)
	defer tick.Stop()
	failing, written := false, false
	for ctx.Err() == nil {
		if joined, owing := g.update(failing); joined {
			if owing || failing {
				g.exchange(ctx)
			}
			_, err := g.save(ctx)
			failing = err != nil
			if !written && ctx.Err() == nil {
				g.begin(failing)
				written = !failing
			}
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// begin takes the result of an attempt to write the first status of this run.
func (g *redisGaps) begin(failed bool) {
	billed := g.billed()
	g.mu.Lock()
	defer g.mu.Unlock()
	if failed {
		g.register.BeginBlind()
	} else {
		g.register.Succeed(billed)
	}
}

// stop leaves the last status of this run with the other members and Redis. Call it after the last attempt to pay.
func (g *redisGaps) stop(ctx context.Context) {
	if g.end == nil {
		return
	}
	g.end()
	g.mu.Lock()
	g.register.Stop()
	g.mu.Unlock()
	if joined, _ := g.update(true); joined {
		g.exchange(ctx)
		_, _ = g.save(ctx) // if it fails, the other members store the status later
	}
}

// exchange merges the register with those of the other members. It returns the living ones that have not responded.
func (g *redisGaps) exchange(ctx context.Context) (unheard []members.Member) {
	g.mu.Lock()
	own := g.register.Encode()
	g.mu.Unlock()
	result, view := g.topic.Ask(ctx, own), g.node.activity.survey.Members()
	g.mu.Lock()
	defer g.mu.Unlock()
	heard := map[uint64]bool{}
	for _, r := range result.Replies {
		heard[r.Reply.Boot] = g.register.Merge(r.Reply.Register) == nil
	}
	for _, m := range view {
		if m.State != members.Dead && !heard[m.Boot] && g.register.Runs(m.Boot) {
			unheard = append(unheard, m)
		}
	}
	return unheard
}

// save merges the register with the record in Redis, in both directions. Even if it fails, it may have read the record.
func (g *redisGaps) save(ctx context.Context) (read bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(gapsRedisTimeout, g.node.config.ForwardTimeout))
	defer cancel()
	g.mu.Lock()
	stored := g.stored
	g.mu.Unlock()
	for next := []byte(nil); !read || next != nil; read = true {
		sent := time.Now()
		var remote time.Time
		stored, remote, err = g.node.redis.SwapGaps(ctx, stored, next)
		if err != nil {
			return read, err
		}
		next, err = g.adopt(stored, remote, sent)
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// adopt merges a record that Redis has returned. It returns what should replace that, or nil.
func (g *redisGaps) adopt(stored []byte, remote, sent time.Time) (next []byte, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.register.SetClock(remote, sent, time.Now())
	if bytes.Equal(stored, g.stored) && g.saved == uint64(g.register.Version()) {
		return nil, nil
	}
	if err := g.register.Merge(stored); err != nil {
		return nil, err
	}
	next = g.register.Amend(stored)
	if next == nil {
		g.stored, g.saved = stored, uint64(g.register.Version())
	}
	return next, nil
}

// gaps is a [usage.GapSource]. Without Await it uses no network, and leaves out usage that may be paid within moments.
func (g *redisGaps) gaps(ctx context.Context, s usage.Scope) []usage.Interval {
	began := time.Now()
	if !s.Await {
		return g.known(s.Limit, began.Add(-replication.GapPatience))
	}
	for {
		all, final := g.inquire(ctx, s.Limit, began)
		if final || time.Since(began) >= replication.GapPatience {
			return all
		}
		select {
		case <-ctx.Done():
			return all
		case <-time.After(awaitGapsEvery):
		}
	}
}

func (g *redisGaps) known(limit string, owedBy time.Time) []usage.Interval {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.register.Gaps(limit, owedBy)
}

// inquire returns the gaps of a limit, or of any for "", by what the members and Redis say now. They are final if none is pending.
func (g *redisGaps) inquire(ctx context.Context, limit string, began time.Time) (all []usage.Interval, final bool) {
	isBilled := slices.ContainsFunc(g.billed(), func(name string) bool { return limit == "" || name == limit })
	var unheard []members.Member
	if isBilled {
		unheard = g.exchange(ctx)
	}
	read, _ := g.save(ctx) // a report needs no write
	all = g.known(limit, began)
	for _, m := range unheard {
		all = append(all, usage.Unheard(m.ID))
	}
	if isBilled && !read {
		all = append(all, usage.Interval{Reason: usage.Unreachable, To: time.Now().UnixNano()})
	}
	return all, !slices.ContainsFunc(all, func(in usage.Interval) bool { return in.Reason == usage.Pending })
}

// accept is for [usage.Config]. It returns once the other members and Redis have the acceptance.
func (g *redisGaps) accept(ctx context.Context, id string, a usage.Acceptance) (usage.Interval, error) {
	_, _ = g.save(ctx) // the id may be from another node; if Redis fails, the next call says so
	g.mu.Lock()
	gap, err := g.register.Accept(id, a.By, a.Reason)
	g.mu.Unlock()
	if err != nil {
		return gap, err
	}
	g.exchange(ctx)
	if _, err := g.save(ctx); err != nil {
		return gap, fmt.Errorf("%w: %w", usage.ErrNotSaved, err)
	}
	return gap, nil
}
