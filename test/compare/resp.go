package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/compare/article"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// respConns is how many connections ask at once, as with redis-benchmark.
const respConns = 50

const respKeys = 10_000

// asRedis is F21: CL.THROTTLE on one node and on three, beside Redis with the script of the article. PING shows how fast
// a server can be that decides nothing.
func (r *run) asRedis(ctx context.Context) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	script, err := r.lab.redisWithScript(ctx)
	if err != nil {
		return err
	}
	defer script.system.stop()
	all := []contestant{script, {"PING", script.system, ping.open(ctx, script.system.resp), script.keys}}
	for _, nodes := range []int{1, 3} {
		name := fmt.Sprint("resp-", nodes)
		s, err := r.lab.respCluster(ctx, name, nodes)
		if err != nil {
			return err
		}
		defer s.stop()
		all = append(all, contestant{name, s, throttle.open(ctx, s.resp), script.keys})
	}
	routed, err := r.lab.bySlot(ctx, "resp-slots")
	if err != nil {
		return err
	}
	defer routed.system.stop()
	all = append(all, routed)
	single, err := r.contest(ctx, contest{name: "RESP, one by one", callers: respConns, batch: 1, of: all})
	if err != nil {
		return err
	}
	piped, err := r.contest(ctx, contest{name: "RESP, pipelines of 16", callers: respConns, batch: 16, of: all})
	if err != nil {
		return err
	}
	r.atLeast("F21", "CL.THROTTLE, one by one, 1 node: rate to Redis with the script", single.ratio("resp-1", script.name, rate), 1)
	r.note("F21", "the same, 3 nodes", single.ratio("resp-3", script.name, rate))
	r.atLeast("F21", "the same, 3 nodes by slot", single.ratio(routed.name, script.name, rate), 1.15)
	r.note("F21", "the same, PING of Redis", single.ratio("PING", script.name, rate))
	r.atLeast("F21", "CL.THROTTLE, pipelines of 16, 1 node: rate to Redis with the script", piped.ratio("resp-1", script.name, rate), 3)
	r.atLeast("F21", "the same, 3 nodes", piped.ratio("resp-3", script.name, rate), 2.5)
	r.atLeast("F21", "the same, 3 nodes by slot", piped.ratio(routed.name, script.name, rate), 2.5)
	r.note("F21", "the same, PING of Redis", piped.ratio("PING", script.name, rate))
	return nil
}

// bySlot starts three nodes that place keys by slot, and calls each key's owner as CLUSTER SLOTS announces it.
func (l *lab) bySlot(ctx context.Context, name string) (contestant, error) {
	s, err := l.respCluster(ctx, name, 3, "--resp-placement", "slot")
	if err != nil {
		return contestant{}, err
	}
	client := redis.NewClient(&redis.Options{Addr: s.resp[0]})
	defer client.Close()
	var ranges []redis.ClusterSlot
	if err = awaitSettled(ctx, s.admin); err == nil {
		//lint:ignore SA1019 most cluster clients still send this command
		ranges, err = client.ClusterSlots(ctx).Result()
	}
	if err != nil {
		s.stop()
		return contestant{}, fmt.Errorf("read the slot map: %w", err)
	}
	routed := throttle
	routed.owners = new([ring.Slots]uint8)
	for _, r := range ranges {
		for slot := r.Start; slot <= r.End; slot++ {
			routed.owners[slot] = uint8(slices.Index(s.resp, r.Nodes[0].Addr))
		}
	}
	return contestant{ourName + " by slot", s, routed.open(ctx, s.resp), loadgen.KeysOf(users(respKeys))}, nil
}

var (
	burstText = strconv.Itoa(burst)
	ping      = respCommand{lines: 1, allowed: "+PONG\r\n", write: func(to []byte, _, _ string) []byte { return appendCommand(to, "PING") }}
	throttle  = respCommand{lines: 6, verdict: 1, allowed: ":0\r\n", remaining: 3, write: func(to []byte, key, _ string) []byte {
		return appendCommand(to, "CL.THROTTLE", key, burstText, "1", "1")
	}}
)

// redisWithScript starts a Redis that has the script of the article. Connections to it stay open until ctx ends.
func (l *lab) redisWithScript(ctx context.Context) (contestant, error) {
	store, err := l.redis(ctx)
	if err != nil {
		return contestant{}, err
	}
	store.resp = []string{strings.TrimPrefix(l.redisURL, "redis://")}
	var digest string
	client, err := article.NewRedis(l.redisURL, burst, 1)
	if err == nil {
		digest, err = client.Load(ctx)
	}
	if err != nil {
		store.stop()
		return contestant{}, err
	}
	script := respCommand{lines: 4, verdict: 1, allowed: ":1\r\n", write: func(to []byte, key, now string) []byte {
		return appendCommand(to, "EVALSHA", digest, "1", key, burstText, "1", now)
	}}
	return contestant{"Redis with the script", store, script.open(ctx, store.resp), loadgen.KeysOf(users(respKeys))}, nil
}

// respCluster starts nodes with a port for the Redis protocol.
func (l *lab) respCluster(ctx context.Context, name string, nodes int, flags ...string) (*system, error) {
	s, first := &system{}, l.ports(5*nodes)
	for i := range nodes {
		s.resp = append(s.resp, fmt.Sprint("127.0.0.1:", l.ports(1)))
		if err := l.node(ctx, s, name, first, i, append([]string{"--resp", s.resp[i]}, flags...)...); err != nil {
			s.stop()
			return nil, err
		}
	}
	return s, nil
}

// A respCommand says how a command is written, and how the lines of its answer are read.
type respCommand struct {
	write     func(to []byte, key, now string) []byte // now is in Unix microseconds
	lines     int
	verdict   int    // the line that says whether the check is allowed
	allowed   string // what it says then
	remaining int    // the line that is 0 in an answer of the failure policy, if there is one

	owners *[ring.Slots]uint8 // by slot, the position of the address to call; nil if a caller keeps to one address
}

func appendCommand(to []byte, words ...string) []byte {
	to = append(strconv.AppendInt(append(to, '*'), int64(len(words)), 10), "\r\n"...)
	for _, w := range words {
		to = append(strconv.AppendInt(append(to, '$'), int64(len(w)), 10), "\r\n"...)
		to = append(append(to, w...), "\r\n"...)
	}
	return to
}

// open gives each caller a connection to one of the addresses, or with owners to each. They stay open for all rounds, until
// ctx ends.
func (c respCommand) open(ctx context.Context, addrs []string) func(int) (loadgen.Asker, error) {
	askers := map[int]*respAsker{}
	return func(caller int) (loadgen.Asker, error) {
		if a := askers[caller]; a != nil {
			return a, nil
		}
		a, called := &respAsker{respCommand: c}, addrs
		if c.owners == nil {
			called = addrs[caller%len(addrs):][:1]
		}
		for _, addr := range called {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { _ = conn.Close() }) // nothing is open on it
			a.links = append(a.links, &respLink{conn: conn, in: bufio.NewReader(conn)})
		}
		askers[caller] = a
		return a, nil
	}
}

// A respAsker sends a pipeline with one command for each key. It does less than a client library, since it shares the
// processors with the servers.
type respAsker struct {
	respCommand
	links []*respLink
}

type respLink struct {
	conn    net.Conn
	in      *bufio.Reader
	out     []byte
	pending int // commands without a reply
}

func (a *respAsker) Ask(_ context.Context, keys []string, t *loadgen.Tally) error {
	now := strconv.FormatInt(time.Now().UnixMicro(), 10)
	for _, key := range keys {
		l := a.links[0]
		if a.owners != nil {
			l = a.links[a.owners[ring.Slot(key)]]
		}
		l.out, l.pending = a.write(l.out, key, now), l.pending+1
	}
	for _, l := range a.links {
		if l.pending == 0 {
			continue
		}
		if _, err := l.conn.Write(l.out); err != nil {
			return fmt.Errorf("send commands: %w", err)
		}
		l.out = l.out[:0]
	}
	for _, l := range a.links {
		for ; l.pending > 0; l.pending-- {
			if err := a.read(l.in, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// read counts one reply.
func (c *respCommand) read(in *bufio.Reader, t *loadgen.Tally) error {
	var allowed, degraded bool
	for i := range c.lines {
		switch line, err := in.ReadSlice('\n'); {
		case err != nil:
			return fmt.Errorf("read answer: %w", err)
		case line[0] == '-':
			return fmt.Errorf("read answer: %q", line)
		case i == c.verdict:
			allowed = string(line) == c.allowed
		case i == c.remaining:
			degraded = string(line) == ":0\r\n"
		}
	}
	t.Count(allowed, degraded)
	return nil
}
