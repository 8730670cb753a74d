// Command compare measures Tokenring against what people would pick instead, and against
// what the machine can do: all as processes on loopback, asked by one load generator, by
// turns, so that a noisy moment meets all alike. A figure is the median over the rounds of
// the ratio in each round.
//
//	lab: starts systems ─> contest: rounds of loadgen.Run ─> samples ─> ratios ─> table
//
// What stands beside Tokenring: Gubernator from its public module; the server that the
// article describes (package article), with its memory and with Redis; the reference server
// of Envoy's rate limit service, with Redis; and servers that decide nothing, which show what
// the machine and the libraries cost alone.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"time"
)

func main() {
	kind := flag.String("serve", "", "for this program itself: be one of the servers that are compared with")
	addr := flag.String("addr", "", "for -serve: its address")
	redisURL := flag.String("redis", "", "for -serve: its Redis")
	out := flag.String("out", "", "file to write the table to, as Markdown")
	chart := flag.String("chart", "", "file to draw the latencies of F23 in, as SVG")
	rounds := flag.Int("rounds", 5, "rounds of each contest")
	duration := flag.Duration("duration", 3*time.Second, "measured time of a contestant in a round")
	only := flag.String("only", "", "comma-separated goals, such as F5,F11, of F1 to F31; F6 to F10 are measured together")
	seed := flag.Uint64("seed", 1, "of the random rules and requests of F22")
	dir := flag.String("dir", "", "directory with the binaries that run.sh builds; logs go there")
	releases := flag.String("releases", "", "for F26 and F28: the commits of all releases, the oldest first, separated by spaces")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends it at once
	var err error
	switch {
	case flag.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q: goals are named with -only", flag.Arg(0))
	case *kind != "":
		err = serve(*kind, *addr, *redisURL)
	default:
		r := &run{rounds: *rounds, duration: *duration, seed: *seed, chart: *chart, lab: &lab{dir: *dir, program: today, limits: limitsFile, port: 21000}}
		for commit := range strings.FieldsSeq(*releases) {
			r.releases = append(r.releases, today+"-"+commit)
		}
		err = r.all(ctx, *only, *out)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

// A run gathers rows.
type run struct {
	lab      *lab
	rounds   int
	duration time.Duration
	seed     uint64
	chart    string   // path; "" draws none
	releases []string // their programs, the oldest first
	rows     []row
}

// A part measures some goals together.
type part struct {
	goals string
	do    func(*run, context.Context) error
}

var parts = []part{
	{"F1", (*run).oneKey}, {"F2", (*run).manyKeys}, {"F3", (*run).memory}, {"F4", (*run).pauses}, {"F5", (*run).atHTTP},
	{"F6,F7,F8,F9,F10", (*run).atGRPC}, {"F11", (*run).withRedis}, {"F12", (*run).withCopies},
	{"F13", (*run).placement}, {"F14", (*run).starting}, {"F15,F18", (*run).asking},
	{"F16", (*run).idle}, {"F17", (*run).state}, {"F19", (*run).exactness}, {"F20", (*run).behindEnvoy},
	{"F21", (*run).asRedis}, {"F22", (*run).differential},
	{"F23", (*run).atFixedRate}, {"F24", (*run).duringEvents}, {"F25", (*run).clusterSize}, {"F26", (*run).besideLastRelease},
	{"F27", (*run).colocation}, {"F28", (*run).besideBestRelease}, {"F29", (*run).throughEnvoy}, {"F30", (*run).asProxy},
	{"F31", (*run).limitedRoutes},
}

// chosen returns the parts that measure any of some goals, all for none.
func chosen(only string) ([]part, error) {
	if only == "" {
		return parts, nil
	}
	var some []part
	for goal := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(parts, func(p part) bool { return slices.Contains(strings.Split(p.goals, ","), goal) })
		if i < 0 {
			return nil, fmt.Errorf("-only: there is no goal %q: want F1 to F31, with commas between them", goal)
		}
		if !slices.ContainsFunc(some, func(p part) bool { return p.goals == parts[i].goals }) {
			some = append(some, parts[i])
		}
	}
	return some, nil
}

func (r *run) all(ctx context.Context, only, out string) error {
	if r.rounds < 1 || r.duration <= 0 {
		return errors.New("-rounds and -duration: want both above zero")
	}
	if len(r.releases) < 2 {
		return errors.New("-releases: want the commits of test/support/released/commits, as run.sh passes them")
	}
	some, err := chosen(only)
	if err != nil {
		return err
	}
	for _, p := range some {
		if err := p.do(r, ctx); err != nil {
			return fmt.Errorf("measure %s: %w", p.goals, err)
		}
	}
	table := r.table()
	fmt.Print(table)
	if out == "" {
		return nil
	}
	if err := os.WriteFile(out, []byte(table), 0o644); err != nil {
		return fmt.Errorf("write table: %w", err)
	}
	r.progress("%s has this table", out)
	return nil
}

func (r *run) contest(ctx context.Context, c contest) (samples, error) {
	c.rounds, c.duration = r.rounds, r.duration
	return c.run(ctx)
}

// A row is one figure, and what it should be.
type row struct {
	goal, measure, wanted string
	value                 float64
	met                   string
}

func (r *run) atLeast(goal, measure string, value, want float64) {
	r.rows = append(r.rows, row{goal, measure, fmt.Sprintf(">= %g", want), value, yes(value >= want)})
}

// ratioAtMost is atMost for a ratio, which has no goal if want is 0.
func (r *run) ratioAtMost(goal, measure string, value, want float64) {
	if want == 0 {
		r.note(goal, measure, value)
	} else {
		r.atMost(goal, measure, value, want)
	}
}

func (r *run) atMost(goal, measure string, value, want float64) {
	r.rows = append(r.rows, row{goal, measure, fmt.Sprintf("<= %g", want), value, yes(value <= want)})
}

func (r *run) exactly(goal, measure string, value, want float64) {
	r.rows = append(r.rows, row{goal, measure, fmt.Sprintf("= %g", want), value, yes(value == want)})
}

// note is a figure without a goal.
func (r *run) note(goal, measure string, value float64) {
	r.rows = append(r.rows, row{goal: goal, measure: measure, value: value})
}

func yes(met bool) string {
	if met {
		return "yes"
	}
	return "NO"
}

func (r *run) progress(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

func (r *run) table() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Medians of rounds: %d, of %v each, on %d cores (%s), %s.\n\n", r.rounds, r.duration, runtime.NumCPU(), processor(), runtime.Version())
	b.WriteString("| | measure | result | goal | met |\n| --- | --- | --- | --- | --- |\n")
	for _, row := range r.rows {
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", row.goal, row.measure, figure(row.value), row.wanted, row.met)
	}
	return b.String()
}

// figure prints three digits that count.
func figure(v float64) string {
	switch {
	case v >= 100 || v == 0:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// processor is the name of the processor, as Linux knows it.
func processor() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return runtime.GOARCH
	}
	for line := range strings.Lines(string(b)) {
		if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return runtime.GOARCH
}

func get(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return string(body), errors.Join(err, resp.Body.Close())
}
