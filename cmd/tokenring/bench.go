package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// A bench has the settings of the command bench.
type bench struct {
	addrs    addresses
	first    *adminapi.Client // has the TLS settings and the token
	protocol string
	limit    string
	prefix   string // prepended to every key
	keys     int
	spread   string
	callers  int
	batch    int
	rate     offeredRate
	warmup   time.Duration
	duration time.Duration
	format   string // formatText or formatJSON
}

// The highest values of the flags.
const (
	mostCallers = 10_000
	mostKeys    = 10_000_000
	mostBatch   = 1000 // checks per request; the API accepts no more
)

func newBench() *cobra.Command {
	b := bench{addrs: addresses{adminapi.HTTP.Default}, protocol: protocolHTTP, spread: string(loadgen.Uniform)}
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput and latency of running nodes",
		Long: `Measure the throughput and latency of running nodes.

Without --rate, the load is closed-loop: each caller sends its next request as
soon as it has a response. Use this to find the highest throughput.

With --rate, the load is open-loop: requests start on a fixed schedule, and each
is timed from its scheduled start, so a stall counts for every request that was
due meanwhile. Use this to measure latency. "lag" is the part of the latency
before a request was sent. It grows if all callers are busy, or if the load
generator lacks CPU time. Checks that are still unsent 5 s after the end are
"missed", which is an error. Failed and missed requests count in the latency.

"cpu" reports the cores that the load generator itself used. It lowers the
result if the nodes run on the same machine, or if it nears the machine's number
of cores.

The checks consume real tokens. To measure allowed checks, use a limit that is
high enough.`,
		Example: `  tokenring bench --limit api
  tokenring bench --limit api --rate 5000/s
  tokenring bench --protocol grpc --addr 10.0.0.1:8081,10.0.0.2:8081
  tokenring bench --protocol client --spread zipf --callers 200 -o json`,
		Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			b.first = adminapi.HTTP.At(b.addrs[0])
			if !c.Flags().Changed("addr") {
				port := adminapi.HTTP
				if b.protocol != protocolHTTP {
					port = adminapi.GRPC
				}
				found, err := port.Find(c.Context())
				if err != nil {
					return err
				}
				b.first, b.addrs = found, addresses{found.Addr}
			}
			if err := b.validate(); err != nil {
				return err
			}
			return b.run(c.Context(), c.OutOrStdout())
		},
	}
	f := c.Flags()
	f.Var(&b.addrs, "addr", "comma-separated node addresses; for grpc and client, the gRPC addresses, whose default port is 8081")
	addChoice(c, &b.protocol, "protocol", "",
		"`protocol`: http, grpc (one call per batch), or client (the Go client, with one shared stream per node)",
		protocolHTTP, protocolGRPC, protocolClient)
	f.StringVar(&b.limit, "limit", "", "`name` of the limit (default \"default\")")
	_ = c.RegisterFlagCompletionFunc("limit", limitNames) // fails only if the flag does not exist
	f.StringVar(&b.prefix, "prefix", "bench:", "prefix of all keys")
	addNumber(f, &b.keys, "keys", 100_000, "number of distinct keys")
	addChoice(c, &b.spread, "spread", "",
		"key `distribution`: uniform, zipf (a few keys get most checks), or hot (a single key)",
		string(loadgen.Uniform), string(loadgen.Zipf), string(loadgen.Hot))
	addNumber(f, &b.callers, "callers", 64, "number of concurrent callers; over HTTP, each has its own connection")
	addNumber(f, &b.batch, "batch", 1, "checks per request")
	f.Var(&b.rate, "rate", "checks to send on a fixed schedule, such as 5000/s, with at most --callers requests in flight (default: as many as possible)")
	f.DurationVar(&b.warmup, "warmup", time.Second, "warm-up time before the measurement")
	f.DurationVar(&b.duration, "duration", 10*time.Second, "length of the measurement")
	addOutput(c, &b.format)
	documentVariables(c, adminapi.HTTP.Variable, adminapi.GRPC.Variable)
	return c
}

// The values of --protocol.
const (
	protocolHTTP   = "http"
	protocolGRPC   = "grpc"
	protocolClient = "client"
)

func (b *bench) validate() error {
	for _, f := range []struct {
		name        string
		value, most int
	}{{"keys", b.keys, mostKeys}, {"callers", b.callers, mostCallers}, {"batch", b.batch, mostBatch}} {
		if f.value < 1 || f.value > f.most {
			return fmt.Errorf("--%s: %d is out of range: expected 1 to %d", f.name, f.value, f.most)
		}
	}
	if b.warmup < 0 || b.duration <= 0 {
		return errors.New("--duration must be above zero, and --warmup zero or more")
	}
	if b.rate > 0 && float64(b.rate)*b.duration.Seconds() < float64(b.batch) {
		return fmt.Errorf("--rate: %.3g checks per second do not fill a batch of %d in %v: expected a higher rate, a smaller --batch or a longer --duration",
			b.rate, b.batch, b.duration)
	}
	return nil
}

func (b *bench) run(ctx context.Context, stdout io.Writer) error {
	open, done, err := b.open(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := b.tryOnce(ctx, open); err != nil {
		return err
	}
	r, err := loadgen.Run(ctx, loadgen.Config{
		Callers: b.callers, Batch: b.batch, Rate: float64(b.rate), Warmup: b.warmup, Duration: b.duration,
		Keys: loadgen.NewKeys(b.prefix, b.keys, loadgen.Spread(b.spread)), Open: open,
	})
	if err != nil {
		return fmt.Errorf("send checks: %w", err)
	}
	if err := b.print(stdout, r); err != nil {
		return fmt.Errorf("print result: %w", err)
	}
	if r.Err != nil {
		return fmt.Errorf("%d of %d checks failed: %w", r.Errors, r.Errors+r.Allowed+r.Denied, r.Err)
	}
	if r.Missed > 0 {
		return fmt.Errorf("%d checks were never sent, since the rate could not be kept: try a lower --rate or more --callers", r.Missed)
	}
	return nil
}

// tryOnce sends one check before the measurement, so that a wrong address or token gets the same helpful error as in
// tokenring check. It uses a separate key, so that the measured keys lose no token.
func (b *bench) tryOnce(ctx context.Context, open func(int) (loadgen.Asker, error)) error {
	a, key := b.first, b.prefix+"probe"
	if b.protocol == protocolHTTP {
		_, _, err := a.Check(ctx, adminapi.CheckRequest{Limit: b.limit, Key: key, Cost: 1})
		return err
	}
	asker, err := open(0)
	if err == nil {
		err = asker.Ask(ctx, []string{key}, &loadgen.Tally{})
	}
	switch {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), identity.ErrToken.Error()):
		return errors.New(adminapi.Unauthenticated())
	case strings.Contains(err.Error(), "connection error"): // all errors of grpc-go about connections have this text
		return a.ConnectionError(err)
	}
	return err
}

// open returns a function that creates the client for each concurrent caller, and one that closes the connections of all
// those clients.
func (b *bench) open(ctx context.Context) (func(int) (loadgen.Asker, error), func(), error) {
	settings, err := b.first.TLS()
	if err != nil {
		return nil, nil, err
	}
	token, secured := b.first.Token(), grpc.WithTransportCredentials(insecure.NewCredentials())
	if settings != nil {
		secured = grpc.WithTransportCredentials(credentials.NewTLS(settings))
	}
	switch b.protocol {
	case protocolGRPC:
		options := []grpc.DialOption{secured}
		if token != "" {
			options = append(options, grpc.WithPerRPCCredentials(client.Bearer(token)))
		}
		conns, err := loadgen.Dial(b.addrs, b.callers, options...)
		if err != nil {
			return nil, nil, err
		}
		return loadgen.GRPC(conns, b.limit), func() { closeAll(conns) }, nil
	case protocolClient:
		c, err := client.New(client.Config{Addrs: b.addrs, OnFailure: client.Fail, Token: token, Dial: []grpc.DialOption{secured}})
		if err != nil {
			return nil, nil, fmt.Errorf("make client: %w", err)
		}
		c.Start()
		return loadgen.Client(c, b.limit), func() { _ = c.Close(context.WithoutCancel(ctx)) }, nil
	}
	return loadgen.Secured(b.addrs, b.limit, settings, token), func() {}, nil
}

func closeAll(conns []*grpc.ClientConn) {
	for _, conn := range conns {
		_ = conn.Close() // no call is open, so an error does not matter
	}
}

// offeredRate is the value of --rate, in checks per second. It is 0 without the flag.
type offeredRate float64

func (r *offeredRate) Type() string { return "rate" }

func (r *offeredRate) String() string {
	if *r == 0 {
		return ""
	}
	return fmt.Sprintf("%g/s", *r)
}

func (r *offeredRate) Set(s string) error {
	if !strings.Contains(s, "/") {
		s += "/s"
	}
	checks, per, err := limits.ParseRate(s)
	if err != nil || float64(checks)/per.Seconds() > loadgen.MaxRate {
		return fmt.Errorf("expected a whole number of checks per period, such as 5000/s or 30/m, above 0 and at most %d/s", loadgen.MaxRate)
	}
	*r = offeredRate(float64(checks) / per.Seconds())
	return nil
}

// addresses is the value of a flag with the addresses of several nodes, separated by commas.
type addresses []string

func (a *addresses) String() string { return strings.Join(*a, ",") }
func (a *addresses) Type() string   { return "addresses" }

func (a *addresses) Set(s string) error {
	var all []string
	for addr := range strings.SplitSeq(s, ",") {
		var one string
		if err := adminapi.SetAddress(&one, strings.TrimSpace(addr)); err != nil {
			return err
		}
		all = append(all, one)
	}
	*a = all
	return nil
}
