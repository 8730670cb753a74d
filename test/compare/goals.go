package main

import (
	"context"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// How many ask at once, and for how many keys.
const (
	crowd   = 200
	keys    = 100_000
	inBatch = 100
)

// atHTTP is F5: a check over HTTP, one node.
func (r *run) atHTTP(ctx context.Context) error {
	few := loadgen.KeysOf(users(articleClients))
	systems := map[string]*system{}
	for _, kind := range []string{"article", "bare-net-http", "bare-fasthttp"} {
		s, err := r.lab.server(ctx, kind)
		if err != nil {
			return err
		}
		defer s.stop()
		systems[kind] = s
	}
	ours, err := r.lab.cluster(ctx, "one", 1)
	if err != nil {
		return err
	}
	defer ours.stop()
	c := contest{name: "HTTP, one node", callers: crowd, batch: 1}
	c.of = append(c.of, contestant{"tokenring", ours, loadgen.HTTP(ours.http, limitName), few})
	for _, kind := range []string{"article", "bare-net-http", "bare-fasthttp"} {
		c.of = append(c.of, contestant{kind, systems[kind], openArticle(systems[kind].http[0]), few})
	}
	s, err := r.contest(ctx, c)
	if err != nil {
		return err
	}
	r.atLeast("F5", "HTTP, 1 node, 200 connections: rate to the article's", s.ratio("tokenring", "article", rate), 1.2)
	r.atMost("F5", "the same: server CPU per check to the article's", s.ratio("tokenring", "article", cpu), 0.62)
	r.note("F5", "bare fasthttp to the article's: rate", s.ratio("bare-fasthttp", "article", rate))
	r.note("F5", "bare fasthttp to the article's: server CPU", s.ratio("bare-fasthttp", "article", cpu))
	r.note("F5", "bare net/http to the article's: rate", s.ratio("bare-net-http", "article", rate))
	return nil
}

// atGRPC is F6 to F10: three nodes, over gRPC.
func (r *run) atGRPC(ctx context.Context) error {
	ours, err := r.lab.cluster(ctx, "three", 3)
	if err != nil {
		return err
	}
	defer ours.stop()
	theirs, err := r.lab.gubernator(ctx, 3)
	if err != nil {
		return err
	}
	defer theirs.stop()
	echo, err := r.lab.server(ctx, "echo")
	if err != nil {
		return err
	}
	defer echo.stop()
	var d dials
	defer d.close()
	one := func(s *system) []*grpc.ClientConn { return d.dial(s.grpc[:1]) }
	oursConns, theirConns, echoConns, allConns := one(ours), one(theirs), one(echo), d.dial(ours.grpc)
	if d.err != nil {
		return d.err
	}
	for _, f := range []func() error{
		func() error { return r.unary(ctx, ours, theirs, echo, oursConns, theirConns, echoConns) },
		func() error { return r.alone(ctx, ours, theirs, echo, oursConns, theirConns, echoConns) },
		func() error { return r.batches(ctx, ours, theirs, oursConns, theirConns) },
		func() error { return r.streams(ctx, ours, allConns) },
	} {
		if err := f(); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) unary(ctx context.Context, ours, theirs, echo *system, oursConns, theirConns, echoConns []*grpc.ClientConn) error {
	many := loadgen.KeysOf(users(keys))
	s, err := r.contest(ctx, contest{name: "gRPC, 3 nodes, through one", callers: crowd, batch: 1, of: []contestant{
		{"tokenring", ours, loadgen.GRPC(oursConns, limitName), many},
		{"gubernator", theirs, openGubernator(theirConns), many},
		{"echo", echo, loadgen.GRPC(echoConns, limitName), many},
	}})
	if err != nil {
		return err
	}
	r.atLeast("F6", "gRPC unary, 3 nodes, 200 callers: rate to Gubernator", s.ratio("tokenring", "gubernator", rate), 2.5)
	r.atLeast("F6", "the same: rate to a bare gRPC echo", s.ratio("tokenring", "echo", rate), 0.85)
	return nil
}

// alone asks one at a time for keys that the asked node forwards.
func (r *run) alone(ctx context.Context, ours, theirs, echo *system, oursConns, theirConns, echoConns []*grpc.ClientConn) error {
	forwarded, err := forwardedByTokenring(ctx, oursConns[0], "three-1")
	if err != nil {
		return err
	}
	byThem, err := forwardedByGubernator(ctx, theirConns[0], theirs.grpc[0])
	if err != nil {
		return err
	}
	s, err := r.contest(ctx, contest{name: "gRPC, forwarded, alone", callers: 1, batch: 1, of: []contestant{
		{"tokenring", ours, loadgen.GRPC(oursConns[:1], limitName), forwarded},
		{"gubernator", theirs, openGubernator(theirConns[:1]), byThem},
		{"echo", echo, loadgen.GRPC(echoConns[:1], limitName), forwarded},
	}})
	if err != nil {
		return err
	}
	r.atMost("F7", "one caller, forwarded: median latency to Gubernator", s.ratio("tokenring", "gubernator", p50), 0.3)
	r.atMost("F7", "the same: median latency to a bare gRPC echo", s.ratio("tokenring", "echo", p50), 2.1)
	return nil
}

func (r *run) batches(ctx context.Context, ours, theirs *system, oursConns, theirConns []*grpc.ClientConn) error {
	many := loadgen.KeysOf(users(keys))
	s, err := r.contest(ctx, contest{name: "gRPC, batches of 100", callers: 16, batch: inBatch, of: []contestant{
		{"tokenring", ours, loadgen.GRPC(oursConns, limitName), many},
		{"gubernator", theirs, openGubernator(theirConns), many},
	}})
	if err != nil {
		return err
	}
	r.atLeast("F8", "batches of 100, 3 nodes: checks a second to Gubernator", s.ratio("tokenring", "gubernator", rate), 10)
	return nil
}

func (r *run) streams(ctx context.Context, ours *system, conns []*grpc.ClientConn) error {
	var d dials
	defer d.close()
	c := d.client(ours.grpc)
	if d.err != nil {
		return d.err
	}
	many, hot := loadgen.KeysOf(users(keys)), loadgen.NewKeys("user:", 1, loadgen.Hot)
	s, err := r.contest(ctx, contest{name: "3 nodes, through all", callers: crowd, batch: 1, of: []contestant{
		{"unary", ours, loadgen.GRPC(conns, limitName), many},
		{"stream", ours, loadgen.Client(c, limitName), many},
		{"unary, one hot key", ours, loadgen.GRPC(conns, limitName), hot},
		{"stream, one hot key", ours, loadgen.Client(c, limitName), hot},
	}})
	if err != nil {
		return err
	}
	r.atLeast("F9", "CheckStream, one Go client, 200 callers: rate to unary", s.ratio("stream", "unary", rate), 3.6)
	r.atLeast("F10", "one hot key through 3 nodes, unary: rate to uniform keys", s.ratio("unary, one hot key", "unary", rate), 0.8)
	r.note("F10", "the same over CheckStream", s.ratio("stream, one hot key", "stream", rate))
	return nil
}

// withRedis is F11.
func (r *run) withRedis(ctx context.Context) error {
	redis, err := r.lab.redis(ctx)
	if err != nil {
		return err
	}
	defer redis.stop()
	theirs, err := r.lab.server(ctx, "article-redis")
	if err != nil {
		return err
	}
	defer theirs.stop()
	ours, err := r.lab.cluster(ctx, "redis", 1, "--backend", "redis", "--redis-url", r.lab.redisURL)
	if err != nil {
		return err
	}
	defer ours.stop()
	few := loadgen.KeysOf(users(articleClients))
	s, err := r.contest(ctx, contest{name: "HTTP, Redis", callers: crowd, batch: 1, of: []contestant{
		{"tokenring, redis", ours, loadgen.HTTP(ours.http, limitName), few},
		{"article, redis", theirs, openArticle(theirs.http[0]), few},
	}})
	if err != nil {
		return err
	}
	r.atLeast("F11", "Redis mode, HTTP: rate to the article's Redis mode", s.ratio("tokenring, redis", "article, redis", rate), 1.3)
	return nil
}

// withCopies is F12.
func (r *run) withCopies(ctx context.Context) error {
	var d dials
	defer d.close()
	many := loadgen.KeysOf(users(keys))
	single := contest{name: "copies", callers: crowd, batch: 1}
	batches := contest{name: "copies, batches of 100", callers: 16, batch: inBatch}
	for _, replicas := range []string{"0", "1"} {
		s, err := r.lab.cluster(ctx, "copies-"+replicas, 3, "--replicas", replicas)
		if err != nil {
			return err
		}
		defer s.stop()
		of := contestant{"replicas " + replicas, s, loadgen.GRPC(d.dial(s.grpc), limitName), many}
		single.of, batches.of = append(single.of, of), append(batches.of, of)
	}
	if d.err != nil {
		return d.err
	}
	for _, c := range []struct {
		contest
		what string
		goal float64
	}{{single, "gRPC, single checks", 0.96}, {batches, "gRPC, batches of 100", 0.88}} {
		s, err := r.contest(ctx, c.contest)
		if err != nil {
			return err
		}
		r.atLeast("F12", c.what+", with copies: rate to that without", s.ratio("replicas 1", "replicas 0", rate), c.goal)
		r.note("F12", "the same: CPU per check", s.ratio("replicas 1", "replicas 0", cpu))
	}
	return nil
}
