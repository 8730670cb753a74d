package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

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
	for _, way := range []struct {
		name       string
		batch      int
		one, three float64 // goals
	}{{"one by one", 1, 1, 1}, {"pipelines of 16", 16, 3, 2.5}} {
		s, err := r.contest(ctx, contest{name: "RESP, " + way.name, callers: respConns, batch: way.batch, of: all})
		if err != nil {
			return err
		}
		r.atLeast("F21", "CL.THROTTLE, "+way.name+", 1 node: rate to Redis with the script", s.ratio("resp-1", script.name, rate), way.one)
		r.atLeast("F21", "the same, 3 nodes", s.ratio("resp-3", script.name, rate), way.three)
		r.note("F21", "the same, PING of Redis", s.ratio("PING", script.name, rate))
	}
	return nil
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
}

func appendCommand(to []byte, words ...string) []byte {
	to = append(strconv.AppendInt(append(to, '*'), int64(len(words)), 10), "\r\n"...)
	for _, w := range words {
		to = append(strconv.AppendInt(append(to, '$'), int64(len(w)), 10), "\r\n"...)
		to = append(append(to, w...), "\r\n"...)
	}
	return to
}

// open gives each caller a connection to one of the addresses. It stays open for all rounds, until ctx ends.
func (c respCommand) open(ctx context.Context, addrs []string) func(int) (loadgen.Asker, error) {
	askers := map[int]*respAsker{}
	return func(caller int) (loadgen.Asker, error) {
		if askers[caller] == nil {
			conn, err := net.Dial("tcp", addrs[caller%len(addrs)])
			if err != nil {
				return nil, err
			}
			context.AfterFunc(ctx, func() { _ = conn.Close() }) // nothing is open on it
			askers[caller] = &respAsker{respCommand: c, conn: conn, in: bufio.NewReader(conn)}
		}
		return askers[caller], nil
	}
}

// A respAsker sends a pipeline with one command for each key. It does less than a client library, since it shares the
// processors with the servers.
type respAsker struct {
	respCommand
	conn net.Conn
	in   *bufio.Reader
	out  []byte
}

func (a *respAsker) Ask(_ context.Context, keys []string, t *loadgen.Tally) error {
	now := strconv.FormatInt(time.Now().UnixMicro(), 10)
	a.out = a.out[:0]
	for _, key := range keys {
		a.out = a.write(a.out, key, now)
	}
	if _, err := a.conn.Write(a.out); err != nil {
		return fmt.Errorf("send commands: %w", err)
	}
	for range keys {
		var allowed, degraded bool
		for i := range a.lines {
			switch line, err := a.in.ReadSlice('\n'); {
			case err != nil:
				return fmt.Errorf("read answer: %w", err)
			case line[0] == '-':
				return fmt.Errorf("read answer: %q", line)
			case i == a.verdict:
				allowed = string(line) == a.allowed
			case i == a.remaining:
				degraded = string(line) == ":0\r\n"
			}
		}
		t.Count(allowed, degraded)
	}
	return nil
}
