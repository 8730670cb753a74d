package main

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// A workload is one row of the comparison, as one program runs it.
type workload struct {
	name           string
	callers, batch int
	open           func(caller int) (loadgen.Asker, error)
	keys           loadgen.Keys
}

// A setup is a cluster, and the workloads that are measured on it.
type setup struct {
	name      string
	nodes     int
	flags     []string
	workloads func(ctx context.Context, s *system, d *dials) []workload
}

// besideLastRelease is F26: the workloads of the other goals, beside the last release.
func (r *run) besideLastRelease(ctx context.Context) error {
	rules, err := writeRules(filepath.Join(r.lab.dir, "release"), benchDomain())
	if err != nil {
		return err
	}
	redis, err := r.lab.redis(ctx)
	if err != nil {
		return err
	}
	defer redis.stop()
	for _, s := range []setup{
		{"1 node", 1, nil, onOneNode},
		{"3 nodes", 3, []string{"--envoy-config", rules}, onThreeNodes},
		{"Redis mode", 1, []string{"--backend", "redis", "--redis-url", r.lab.redisURL}, overHTTP},
	} {
		if err := r.runBoth(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) runBoth(ctx context.Context, of setup) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	var d dials
	var contests []contest
	for _, program := range []string{today, lastRelease} {
		r.lab.program = program
		s, err := r.lab.respCluster(ctx, program, of.nodes, of.flags...)
		r.lab.program = today
		if err != nil {
			return err
		}
		defer s.stop()
		defer d.close()
		for i, w := range of.workloads(ctx, s, &d) {
			if i == len(contests) {
				contests = append(contests, contest{name: w.name, callers: w.callers, batch: w.batch})
			}
			contests[i].of = append(contests[i].of, contestant{program, s, w.open, w.keys})
		}
	}
	if d.err != nil {
		return d.err
	}
	for _, c := range contests {
		s, err := r.contest(ctx, c)
		if err != nil {
			return err
		}
		r.atLeast("F26", of.name+", "+c.name+": rate to the last release", s.ratio(today, lastRelease, rate), 0.95)
	}
	return nil
}

func overHTTP(_ context.Context, s *system, _ *dials) []workload {
	return []workload{{"HTTP", crowd, 1, loadgen.HTTP(s.http, limitName), loadgen.KeysOf(users(articleClients))}}
}

func overRESP(ctx context.Context, s *system) []workload {
	open, few := throttle.open(ctx, s.resp), loadgen.KeysOf(users(respKeys))
	return []workload{{"CL.THROTTLE", respConns, 1, open, few}, {"CL.THROTTLE in pipelines", respConns, 16, open, few}}
}

func onOneNode(ctx context.Context, s *system, d *dials) []workload {
	return append(overHTTP(ctx, s, d), overRESP(ctx, s)...)
}

func onThreeNodes(ctx context.Context, s *system, d *dials) []workload {
	first, envoys, values, many := d.dial(s.grpc[:1]), d.dialEnvoy(s.grpc), users(envoyUsers), loadgen.KeysOf(users(keys))
	if d.err != nil {
		return nil
	}
	var forwarded loadgen.Keys
	forwarded, d.err = forwardedByTokenring(ctx, first[0], s.procs[0].name)
	all := append(overRESP(ctx, s), []workload{
		{"gRPC unary", crowd, 1, loadgen.GRPC(first, limitName), many},
		{"gRPC, one caller, forwarded", 1, 1, loadgen.GRPC(first[:1], limitName), forwarded},
		{"gRPC batches of 100", 16, inBatch, loadgen.GRPC(first, limitName), many},
		{"Go client", crowd, 1, loadgen.Client(d.client(s.grpc), limitName), many},
	}...)
	for _, descriptors := range []int{1, 4, 8} {
		open := openEnvoy(envoys, values, userKeys[:descriptors]...)
		all = append(all, workload{fmt.Sprint("Envoy, descriptors: ", descriptors), envoyCallers, 1, open, loadgen.KeysOf(values)})
	}
	return all
}
