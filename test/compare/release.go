package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"time"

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
	resp      bool // the nodes have a RESP port, which v0.1.0 lacks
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
	lastRelease := r.releases[len(r.releases)-1]
	for _, s := range []setup{
		{"1 node", 1, nil, true, onOneNode},
		{"3 nodes", 3, []string{"--envoy-config", rules}, true, onThreeNodes},
		{"Redis mode", 1, []string{"--backend", "redis", "--redis-url", r.lab.redisURL}, true, overHTTP},
	} {
		err := r.runBeside(ctx, []string{lastRelease}, s, func(name string, all samples) {
			r.atLeast("F26", name+": rate to the last release", all.ratio(today, lastRelease, rate), 0.98)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// besideBestRelease is F28. It compares each figure with the release that is best at it, since small losses add up over releases.
func (r *run) besideBestRelease(ctx context.Context) error {
	rules, err := writeRules(filepath.Join(r.lab.dir, "release"), benchDomain())
	if err != nil {
		return err
	}
	local, err := r.localChecks(ctx)
	if err != nil {
		return err
	}
	r.reportBest("BenchmarkCheckLocal", local, 1.1)
	for _, s := range []setup{
		{"1 node", 1, nil, false, plainChecks},
		{"3 nodes", 3, nil, false, plainChecks},
		{"3 nodes", 3, []string{"--envoy-config", rules}, true, pipelinesAndEnvoy},
	} {
		releases := r.releases
		if s.resp {
			releases = releases[1:]
		}
		if err := r.runBeside(ctx, releases, s, func(name string, all samples) { r.reportBest(name, all, 1.03) }); err != nil {
			return err
		}
	}
	return nil
}

// reportBest adds a row for the release that needs the least CPU time.
func (r *run) reportBest(name string, all samples, most float64) {
	measured := slices.DeleteFunc(slices.Clone(r.releases), func(release string) bool { return all[release] == nil })
	best := slices.MinFunc(measured, func(a, b string) int { return cmp.Compare(all.ratio(a, today, cpu), all.ratio(b, today, cpu)) })
	r.atMost("F28", name+": CPU per check to "+best, all.ratio(today, best, cpu), most)
}

var benchmarkResult = regexp.MustCompile(`(\d+)[.\d]* ns/op`)

// localChecks runs BenchmarkCheckLocal of each program in turn.
func (r *run) localChecks(ctx context.Context) (samples, error) {
	all := samples{}
	for range r.rounds {
		for _, program := range append([]string{today}, r.releases...) {
			out, err := exec.CommandContext(ctx, filepath.Join(r.lab.dir, program+".test"),
				"-test.run=^$", "-test.bench=^BenchmarkCheckLocal$/^overrides=0$").CombinedOutput()
			result := benchmarkResult.FindSubmatch(out)
			if err != nil || result == nil {
				return nil, fmt.Errorf("the benchmark of %s has no result (%v): %s", program, err, out)
			}
			took, _ := time.ParseDuration(string(result[1]) + "ns") // digits only
			all[program] = append(all[program], sample{cpu: took})
			r.progress("%-28s %-22s %v", "BenchmarkCheckLocal", program, took)
		}
	}
	return all, nil
}

// runBeside measures today's program and others, and passes the samples of each workload to report.
func (r *run) runBeside(ctx context.Context, others []string, of setup, report func(name string, all samples)) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	var d dials
	var contests []contest
	start := r.lab.cluster
	if of.resp {
		start = r.lab.respCluster
	}
	for _, program := range append([]string{today}, others...) {
		r.lab.program = program
		s, err := start(ctx, program, of.nodes, of.flags...)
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

func plainChecks(ctx context.Context, s *system, d *dials) []workload {
	conns, client := d.dial(s.grpc), d.client(s.grpc)
	if d.err != nil {
		return nil
	}
	return append(overHTTP(ctx, s, d), inBatches(conns), workload{"Go client", crowd, 1, loadgen.Client(client, limitName), loadgen.KeysOf(users(keys))})
}

func pipelinesAndEnvoy(ctx context.Context, s *system, d *dials) []workload {
	envoys := d.dialEnvoy(s.grpc)
	if d.err != nil {
		return nil
	}
	return append(envoyCalls(envoys), envoyCall(envoys, "8 with small limits", smallKeys), overRESP(ctx, s)[1])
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
