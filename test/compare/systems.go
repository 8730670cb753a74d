package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The limit that all systems enforce: buckets that no run empties, and that are never full
// again, since a full one need not be held.
const (
	limitName = "bench"
	// closedLimit is one that denies nearly every check.
	closedLimit = "closed"
	// slowLimit keeps a bucket for a day after a single check. Those of limitName are full, and dropped, after a minute.
	slowLimit   = "slow"
	twentyLimit = "twenty" // a bucket of exactBurst that never refills
	burst       = 30_000_000
)

const limitsFile = `limits:
  - name: bench
    rate: 1/m
    burst: 30000000
  - name: slow
    rate: 1/24h
    burst: 10000
  - name: closed
    rate: 1/m
    burst: 1
  - name: twenty
    rate: 0
    burst: 20
`

// A system is what is measured: some processes and how to ask them.
type system struct {
	procs []*process
	http  []string // addresses by node
	grpc  []string
	admin []string
	resp  []string
}

func (s *system) stop() {
	// One after another, as an operator would: the last one has nobody to hand over to.
	for _, p := range s.procs {
		p.stop()
	}
}

func (s *system) cpu() time.Duration {
	sum := time.Duration(0)
	for _, p := range s.procs {
		sum += p.cpu()
	}
	return sum
}

// A lab starts systems. Each has ports of its own.
type lab struct {
	dir      string // of logs and binaries
	program  string // in dir, that nodes of Tokenring run
	limits   string // the text of their limits file
	redisURL string
	port     int // the next one
}

func (l *lab) ports(n int) int {
	l.port += n
	return l.port - n
}

// timeOfLast starts a cluster whose nodes join one after another, and returns how long the
// last one took from its start until it was ready.
func (l *lab) timeOfLast(ctx context.Context, name string, nodes int) (time.Duration, error) {
	s := &system{}
	defer func() { s.stop() }()
	first := l.ports(5 * nodes)
	took := time.Duration(0)
	for i := range nodes {
		begin := time.Now()
		if err := l.node(ctx, s, name, first, i); err != nil {
			return 0, err
		}
		took = time.Since(begin)
	}
	return took, nil
}

// cluster starts nodes of Tokenring with more flags, and waits until all are ready and
// hold copies of each other's partitions, if they are to.
func (l *lab) cluster(ctx context.Context, name string, nodes int, flags ...string) (*system, error) {
	first := l.ports(5 * nodes)
	s := &system{}
	for i := range nodes {
		if err := l.node(ctx, s, name, first, i, flags...); err != nil {
			s.stop()
			return nil, err
		}
	}
	return s, nil
}

// node starts one more node of a cluster, whose ports begin with the given one, and waits
// until it is ready.
func (l *lab) node(ctx context.Context, s *system, cluster string, first, i int, flags ...string) error {
	limits := filepath.Join(l.dir, cluster+"-limits.yaml") // nodes reload it, so each cluster has its own
	if err := os.WriteFile(limits, []byte(l.limits), 0o644); err != nil {
		return fmt.Errorf("write limits: %w", err)
	}
	at := func(port int) string { return fmt.Sprintf("127.0.0.1:%d", first+5*i+port) }
	id := fmt.Sprintf("%s-%d", cluster, i+1)
	args := []string{
		"serve", "--id", id, "--cluster", cluster, "--limits", limits, "--drain", "0s", "--max-keys", "4000000",
		"--forward-timeout", "1s", // a moment in which the machine stands still must not degrade what is measured
		"--http", at(0), "--grpc", at(1), "--admin", at(2), "--gossip", at(3), "--peer", at(4),
	}
	if slices.Contains(flags, "--to") {
		args[0] = "proxy"
	}
	if i > 0 {
		args = append(args, "--join", fmt.Sprintf("127.0.0.1:%d", first+3))
	}
	p, err := start(l.dir, id, nil, filepath.Join(l.dir, l.program), append(args, flags...)...)
	if err != nil {
		return err
	}
	s.procs = append(s.procs, p)
	s.http, s.grpc, s.admin = append(s.http, at(0)), append(s.grpc, at(1)), append(s.admin, at(2))
	return await(ctx, p, answers("http://"+at(0)+"/readyz"))
}

// gubernator starts a cluster of Gubernator.
func (l *lab) gubernator(ctx context.Context, nodes int) (*system, error) {
	s := &system{}
	for range nodes {
		if err := l.gubernatorNode(ctx, s); err != nil {
			s.stop()
			return nil, err
		}
	}
	if err := knowEachOther(ctx, s); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

// knowEachOther waits until each node of Gubernator knows all others.
func knowEachOther(ctx context.Context, s *system) error {
	for i, p := range s.procs {
		if err := await(ctx, p, hasPeers(s.http[i], len(s.procs))); err != nil {
			return err
		}
	}
	return nil
}

// gubernatorNode starts one more node. Gubernator knows its peers by their addresses, so each node has one of its
// own.
func (l *lab) gubernatorNode(ctx context.Context, s *system) error {
	const grpcPort, httpPort, gossipPort = 1051, 1050, 7946
	n := len(s.procs) + 1
	host := fmt.Sprintf("127.0.1.%d", n)
	at := func(port int) string { return fmt.Sprintf("%s:%d", host, port) }
	env := []string{
		"OTEL_TRACES_EXPORTER=none", "OTEL_METRICS_EXPORTER=none", "GUBER_LOG_LEVEL=error", "GUBER_PEER_DISCOVERY_TYPE=member-list",
		"GUBER_GRPC_ADDRESS=" + at(grpcPort), "GUBER_HTTP_ADDRESS=" + at(httpPort), "GUBER_ADVERTISE_ADDRESS=" + at(grpcPort),
		fmt.Sprintf("GUBER_MEMBERLIST_NODE_NAME=n%d", n), "GUBER_MEMBERLIST_ADDRESS=" + at(gossipPort),
		"GUBER_MEMBERLIST_BIND_ADDRESS=" + at(gossipPort),
		fmt.Sprintf("GUBER_MEMBERLIST_KNOWN_NODES=127.0.1.1:%d", gossipPort), "GUBER_CACHE_SIZE=4000000",
	}
	p, err := start(l.dir, fmt.Sprintf("gubernator-%d", n), env, filepath.Join(l.dir, "gubernator"))
	if err != nil {
		return err
	}
	s.procs = append(s.procs, p)
	s.http, s.grpc = append(s.http, at(httpPort)), append(s.grpc, at(grpcPort))
	return await(ctx, p, accepts(at(grpcPort)))
}

// hasPeers is ready once a node of Gubernator knows so many.
func hasPeers(addr string, peers int) func(context.Context) error {
	return func(ctx context.Context) error {
		body, err := get(ctx, "http://"+addr+"/v1/HealthCheck")
		if err != nil {
			return err
		}
		for _, form := range []string{`"peer_count":%d`, `"peerCount":%d`} {
			if strings.Contains(strings.ReplaceAll(body, " ", ""), fmt.Sprintf(form, peers)) {
				return nil
			}
		}
		return fmt.Errorf("health is %s", body)
	}
}

// server starts one of the servers that this program is.
func (l *lab) server(ctx context.Context, kind string) (*system, error) {
	addr := fmt.Sprintf("127.0.0.1:%d", l.ports(1))
	p, err := start(l.dir, kind, nil, self(), "-serve", kind, "-addr", addr, "-redis", l.redisURL)
	if err != nil {
		return nil, err
	}
	s := &system{procs: []*process{p}, http: []string{addr}, grpc: []string{addr}}
	if err := await(ctx, p, accepts(addr)); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

// redis starts a Redis with more flags that keeps nothing on disk.
func (l *lab) redis(ctx context.Context, flags ...string) (*system, error) {
	port := l.ports(1)
	args := []string{"--port", fmt.Sprint(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"}
	p, err := start(l.dir, "redis", nil, "redis-server", append(args, flags...)...)
	if err != nil {
		return nil, err
	}
	l.redisURL = fmt.Sprintf("redis://127.0.0.1:%d", port)
	s := &system{procs: []*process{p}}
	if err := await(ctx, p, accepts(fmt.Sprintf("127.0.0.1:%d", port))); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}
