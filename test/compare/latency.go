package main

import (
	"context"
	"fmt"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// A duel is three nodes and a rival, which are called over the same protocol.
type duel struct {
	protocol     string
	callers      int
	ours, theirs contestant
	goal         float64      // highest ratio of the p99s; 0 for none
	medianGoal   float64      // the same of the p50s
	others       []contestant // get the same rate, such as servers that decide nothing and show the machine's own latency
}

// chartLoads are the loads in the chart, as shares of each system's capacity.
var chartLoads = []float64{0.1, 0.3, 0.5, 0.7, 0.9}

// chartRounds is the most rounds for each point of the chart.
const chartRounds = 3

// atFixedRate is F23: latency in an open loop.
func (r *run) atFixedRate(ctx context.Context) error {
	var curves []curve
	for _, with := range []func(context.Context, func(duel) error) error{r.lab.withGubernator, r.lab.withReference, r.lab.withScript} {
		err := with(ctx, func(d duel) error {
			more, err := r.fight(ctx, d)
			curves = append(curves, more...)
			return err
		})
		if err != nil {
			return err
		}
	}
	if r.chart == "" {
		return nil
	}
	return drawChart(r.chart, curves)
}

// fight offers both sides half of the slower side's capacity. If a chart is wanted, it returns a curve for each side.
func (r *run) fight(ctx context.Context, d duel) (curves []curve, err error) {
	c := contest{name: d.protocol + ", capacity", callers: d.callers, batch: 1, of: []contestant{d.ours, d.theirs}}
	capacity, err := r.contest(ctx, c)
	if err != nil {
		return nil, err
	}
	c.name, c.offered = d.protocol+", fixed rate", min(capacity.median(d.ours.name, rate), capacity.median(d.theirs.name, rate))/2
	c.of = append(c.of, d.others...)
	s, err := r.contest(ctx, c)
	if err != nil {
		return nil, err
	}
	r.note("F23", d.protocol+", 3 nodes: half of the slower side's capacity, checks a second", c.offered)
	for _, k := range c.of {
		r.notePercentiles("F23", "at that rate, "+k.name, s, k.name)
	}
	r.ratioAtMost("F23", "at that rate: p50 to "+d.theirs.name, s.ratio(d.ours.name, d.theirs.name, p50), d.medianGoal)
	r.ratioAtMost("F23", "at that rate: p99 to "+d.theirs.name, s.ratio(d.ours.name, d.theirs.name, p99), d.goal)
	if r.chart == "" {
		return nil, nil
	}
	for _, k := range []contestant{d.ours, d.theirs} {
		line, err := r.sweep(ctx, d, k, capacity.median(k.name, rate))
		if err != nil {
			return nil, err
		}
		curves = append(curves, line)
	}
	return curves, nil
}

func (r *run) notePercentiles(goal, measure string, s samples, of string) {
	r.note(goal, measure+": p50, ms", s.median(of, p50)/1e6)
	r.note(goal, measure+": p90, ms", s.median(of, p90)/1e6)
	r.note(goal, measure+": p99, ms", s.median(of, p99)/1e6)
	r.note(goal, measure+": p99.9, ms", s.median(of, p999)/1e6)
}

// sweep measures the p99 of one side at each of chartLoads. A round has all loads, so a noisy moment spoils no point.
func (r *run) sweep(ctx context.Context, d duel, k contestant, capacity float64) (curve, error) {
	tails := make([][]float64, len(chartLoads))
	for range min(r.rounds, chartRounds) {
		for i, share := range chartLoads {
			c := contest{
				name: fmt.Sprintf("%s, %.0f %%", d.protocol, 100*share), callers: d.callers, batch: 1, of: []contestant{k},
				offered: share * capacity, rounds: 1, duration: r.duration / 2,
			}
			s, err := c.run(ctx)
			if err != nil {
				return curve{}, err
			}
			tails[i] = append(tails[i], s.median(k.name, p99)/1e6)
		}
	}
	line := curve{name: k.name, protocol: d.protocol, rival: k.name == d.theirs.name}
	for i, share := range chartLoads {
		line.add(share*capacity, median(tails[i]))
	}
	return line, nil
}

const ourName = "Tokenring"

func (l *lab) withGubernator(ctx context.Context, do func(duel) error) error {
	ours, err := l.cluster(ctx, "fixed-grpc", 3)
	if err != nil {
		return err
	}
	defer ours.stop()
	theirs, err := l.gubernator(ctx, 3)
	if err != nil {
		return err
	}
	defer theirs.stop()
	echo, err := l.server(ctx, "echo")
	if err != nil {
		return err
	}
	defer echo.stop()
	var d dials
	defer d.close()
	ourConns, theirConns, echoConns, many := d.dial(ours.grpc), d.dial(theirs.grpc), d.dial(echo.grpc), loadgen.KeysOf(users(keys))
	if d.err != nil {
		return d.err
	}
	return do(duel{
		protocol: "gRPC", callers: crowd, goal: 0.33,
		ours:   contestant{ourName, ours, loadgen.GRPC(ourConns, limitName), many},
		theirs: contestant{"Gubernator", theirs, openGubernator(theirConns), many},
		others: []contestant{{"a bare gRPC echo", echo, loadgen.GRPC(echoConns, limitName), many}},
	})
}

func (l *lab) withReference(ctx context.Context, do func(duel) error) error {
	return l.withEnvoys(ctx, "fixed-envoy", func(ours, theirs envoyServer) error {
		return do(duel{
			protocol: "Envoy", callers: envoyCallers, goal: 0.33,
			ours: ours.contestant(ourName, userKeys[:1]), theirs: theirs.contestant("envoyproxy/ratelimit", userKeys[:1]),
		})
	})
}

func (l *lab) withScript(ctx context.Context, do func(duel) error) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	script, err := l.redisWithScript(ctx)
	if err != nil {
		return err
	}
	defer script.system.stop()
	ours, err := l.respCluster(ctx, "fixed-resp", 3)
	if err != nil {
		return err
	}
	defer ours.stop()
	routed, err := l.bySlot(ctx, "fixed-slots")
	if err != nil {
		return err
	}
	defer routed.system.stop()
	routed.name = ourName
	return do(duel{
		protocol: "RESP", callers: respConns, medianGoal: 1.2, ours: routed, theirs: script,
		others: []contestant{{ourName + " by hash", ours, throttle.open(ctx, ours.resp), script.keys}},
	})
}
