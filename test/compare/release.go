package main

import (
	"context"
	"fmt"
	"path/filepath"

	"google.golang.org/grpc"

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
		err := r.runBoth(ctx, lastRelease, s, func(name string, all samples) {
			r.atLeast("F26", name+": rate to the last release", all.ratio(today, lastRelease, rate), 0.98)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// besideFastest is F28: the workloads of F8 and F20, beside the commit that has had the best figures for them.
func (r *run) besideFastest(ctx context.Context) error {
	rules, err := writeRules(filepath.Join(r.lab.dir, "release"), benchDomain())
	if err != nil {
		return err
	}
	return r.runBoth(ctx, fastest, setup{"3 nodes", 3, []string{"--envoy-config", rules}, batchesAndEnvoy}, func(name string, all samples) {
		r.note("F28", name+": rate to 56d3547", all.ratio(today, fastest, rate))
		r.note("F28", "the same: CPU per check", all.ratio(today, fastest, cpu))
	})
}

// runBoth measures today's program and another one, and passes the samples of each workload to report.
func (r *run) runBoth(ctx context.Context, other string, of setup, report func(name string, all samples)) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	var d dials
	var contests []contest
	for _, program := range []string{today, other} {
		r.lab.program = program
		s, err := r.lab.respCluster(ctx, program, of.nodes, of.flags...)
		r.lab.program = today
		if err != nil {
			return err
		}
		defer s.stop()
		defer d.close()
		if of.nodes > 1 { // rebalancing would slow down the first rounds
			if err := awaitSettled(ctx, s.admin); err != nil {
				return err
			}
		}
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
		report(of.name+", "+c.name, s)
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
	first, envoys, many := d.dial(s.grpc[:1]), d.dialEnvoy(s.grpc), loadgen.KeysOf(users(keys))
	if d.err != nil {
		return nil
	}
	var forwarded loadgen.Keys
	forwarded, d.err = forwardedByTokenring(ctx, first[0], s.procs[0].name)
	all := append(overRESP(ctx, s), []workload{
		{"gRPC unary", crowd, 1, loadgen.GRPC(first, limitName), many},
		{"gRPC, one caller, forwarded", 1, 1, loadgen.GRPC(first[:1], limitName), forwarded},
		inBatches(first),
		{"Go client", crowd, 1, loadgen.Client(d.client(s.grpc), limitName), many},
	}...)
	return append(all, envoyCalls(envoys)...)
}

func batchesAndEnvoy(_ context.Context, s *system, d *dials) []workload {
	first, envoys := d.dial(s.grpc[:1]), d.dialEnvoy(s.grpc)
	if d.err != nil {
		return nil
	}
	return append(envoyCalls(envoys), envoyCall(envoys, "8 with small limits", smallKeys), inBatches(first))
}

func inBatches(conns []*grpc.ClientConn) workload {
	return workload{"gRPC batches of 100", 16, inBatch, loadgen.GRPC(conns, limitName), loadgen.KeysOf(users(keys))}
}

func envoyCalls(conns []*lightConn) (all []workload) {
	for _, descriptors := range []int{1, 4, 8} {
		all = append(all, envoyCall(conns, fmt.Sprint(descriptors), userKeys[:descriptors]))
	}
	return all
}

func envoyCall(conns []*lightConn, name string, descriptors []string) workload {
	values := users(envoyUsers)
	return workload{"Envoy, descriptors: " + name, envoyCallers, 1, openEnvoy(conns, values, descriptors...), loadgen.KeysOf(values)}
}
