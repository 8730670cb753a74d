// Package client rate-limits a Go service with a Tokenring cluster. With it you can:
//
//   - check a key yourself, with [Client.Allow] and [Client.Check];
//   - limit a net/http server with [Client.Middleware], or a gRPC server with [Client.UnaryInterceptor] and
//     [Client.StreamInterceptor];
//   - pace your own outgoing requests, with [Client.Wait] and [Client.RoundTripper].
//
// A first check looks like this, and the package's example is a complete program:
//
//	c, err := client.New(client.Config{Addrs: []string{"10.0.0.1:8081", "10.0.0.2:8081"}})
//	...
//	c.Start()
//	defer c.Close(ctx)
//	a, err := c.Allow(ctx, "api", "user:123")
//	if err == nil && !a.Allowed { /* respond with 429: the user may retry after a.RetryAfter */ }
//
// Here api is a limit: a rule that is defined on the nodes, such as 100 requests per minute with a burst of 20.
// user:123 is a key, which says who is limited. Each key has its own token bucket for each limit, which holds
// the burst. A check takes a token from the bucket, and is denied if there is none. The bucket refills at the
// limit's rate.
//
// To run the limiter inside your process instead of calling a cluster, see
// [github.com/tokenring/tokenring/transport/embedded].
//
// # Permission to choose keys
//
// Only trusted callers may choose the key. A node trusts processes on its own machine, and callers that its
// settings name by address (--trusted-callers) or by token (Config.Token). A check with a key from any other
// caller fails with the code permission_denied.
//
// The middleware and the interceptors need this permission, since they send the client's address as the key.
// By default they fail open if a request cannot be checked, and log the reason: see [Client.Unchecked].
//
// # Plans, billing days and several limits
//
// Check.Plan names the customer's plan, and Check.AnchorDay the day on which the customer's monthly quotas
// refill. Take both from your own records, never from a header that the client can set. In the middleware and the
// interceptors, the function Choose sets them for each request.
//
// Check.Limits with Check.Costs takes a different number of tokens from each limit, from all or from none.
// [Answer.Results] has the verdict and the numbers of each limit.
//
// A node that is too old for costs takes nothing, and the client tries the other nodes. If none of them decides
// the check, it fails with the code unimplemented. A node that is too old for plans has no limit with plans or
// billing days, and ignores both fields. Answer.Plan is empty then.
//
// # Waiting for a token
//
// [Client.Wait] blocks until a key may proceed, like Wait in golang.org/x/time/rate but across all processes, and
// [Client.RoundTripper] does that for each request of an http.Client. Give the limit a max_wait that covers the queue of
// all callers. Each then needs one check, and they are served first come, first served.
//
// # Sharing a vendor's limits
//
// [Client.WaitCheck] with Check.Limits and Check.Costs waits for several rates with one reservation, such as a vendor's
// requests and tokens per minute. All but one of them need a colocate_with that names that one. If a cost is an estimate,
// [Client.Settle] corrects it after the call.
//
// If the vendor responds with 429 all the same, [Client.Pause] stops the key's callers in all processes. The limit needs a
// max_pause. [Client.RoundTripper] then pauses the key by itself, for as long as the response says.
//
// # Dry runs and lockouts
//
// Check.DryRun returns the verdict that a check would get, and takes nothing. With it, a login can check first and count
// only failures. Answer.Locked says that a limit with a lockout has locked the key out. A node that is too old for dry
// runs is treated like one that is too old for costs.
//
// # Concurrency limits
//
// A check of a concurrency limit takes a slot, and its response has a lease. Release the slot with
// [Client.Release] when the work is done. The middleware and the interceptors do that for you, also when a
// handler panics, and renew the lease while the handler runs.
//
// # When nodes do not respond
//
// Any node accepts a check for any key. The client learns which node owns a key, and calls that one. It sends other
// keys to the nodes round-robin. It fails over to another node if one cannot be reached, if its stream ends, or if it
// does not respond within a quarter of Config.Timeout. Calls avoid such a node until it responds again.
//
// A check whose response was lost may have been applied. What the client does then depends on the check:
//
//   - A charge, or a take of a quota, a window or a limit with a lockout, is not retried. The client
//     peeks at the bucket through another node, and responds from that with Degraded set. If the owner of the key is
//     unreachable too, it allows the check unless Config.OnFailure is Deny. With Deny, it denies such a take in
//     any case, since it may not have been counted.
//   - A refund is not retried either. Config.OnFailure decides the response.
//   - A pause is retried, since a repeat is harmless. If no node responds, the client pauses itself under every policy.
//   - Other checks are retried. That can take tokens of a rate twice until they refill, or a second slot, but never
//     allows more than the limit. The slot is released if the first response still arrives, and otherwise expires.
//
// If no node responds in time, a key that was denied stays denied until its retry time, and a paused one until its pause ends.
// For other keys Config.OnFailure decides, and by default the client fails open. With Deny and Fail, a check that was refused in
// this way does not count later.
//
// Once no node has responded for a whole timeout, a circuit breaker opens: calls no longer wait, until a background probe
// succeeds. Unless the policy is Fail, charges and refunds that no node has received are kept until one responds. Each one that
// is lost, or may be, is logged.
//
// # Performance
//
// All calls share one stream to each node, and concurrent checks are batched into one message. So many callers
// cost little more than one. List all nodes in Config.Addrs if you can: behind one load balancer the client
// cannot call a key's owner directly.
//
// Stability: this package is part of Tokenring's supported Go API. Released names keep working in every later release.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/internal/waitlist"
)

// Never is the duration until something that will not happen, such as a full bucket if the limit does not refill.
const Never time.Duration = -1

// Config says which nodes to call, and how. Only Addrs is required.
type Config struct {
	// Addrs are the gRPC ports of the nodes, as host:port. At least one is needed. If there are several,
	// checks go on when a node fails. Each address of a DNS name is a node.
	Addrs []string
	// Timeout bounds each call of Allow, Check and CheckAll, and each check of Wait, but not its sleep. The default
	// is 1 s.
	Timeout time.Duration
	// OnFailure decides if no node responds in time. The default is the policy Allow.
	OnFailure Policy
	// Token is sent as a bearer token, which the nodes may require. Without TLS, it travels in plain text.
	Token string
	// Dial has options for the connections, such as transport credentials for TLS. The default is TLS if the
	// environment variable TOKENRING_CA names the file of a CA certificate, and otherwise plain text.
	Dial []grpc.DialOption
	// Logger receives the reasons why checks fail, for example because a certificate is not trusted: callers only see the
	// answers of OnFailure. It gets one such line in 10 s at most, and one for each lost charge or refund.
	// The default is slog.Default.
	Logger *slog.Logger
}

// A Policy decides about checks that no node has responded to in time.
type Policy uint8

// The policies. Answers of Allow and Deny have Degraded set and no Node.
const (
	Allow Policy = iota // allow the check
	Deny                // deny the check, with a RetryAfter of one second
	Fail                // return an error that says what is wrong with each node
)

func (p Policy) answer(c *Check) Answer {
	a := Answer{Allowed: p == Allow, Limit: c.Limit, Key: c.Key, Degraded: true}
	if !a.Allowed {
		a.RetryAfter = time.Second
	}
	if len(c.Limits) > 0 {
		results := make([]Answer, len(c.Limits))
		for i := range results {
			results[i] = p.answer(&Check{Limit: c.Limits[i], Key: c.keyAt(i)})
		}
		a.results = new(results)
	}
	return a
}

// An Error says why a check was refused without a decision.
type Error struct {
	Code    string // invalid_argument, permission_denied, unknown_limit or unimplemented; of a lease, not_found; of a pause, unavailable
	Message string // for humans
}

func (e *Error) Error() string { return e.Code + ": " + e.Message }

const (
	invalidArgument = "invalid_argument"
	unknownLimit    = "unknown_limit"
	unimplemented   = "unimplemented"
	unavailable     = "unavailable"
)

// A Client calls the nodes of a cluster. It is safe for concurrent use.
type Client struct {
	timeout   time.Duration
	onFailure Policy
	log       *slog.Logger
	logged    atomic.Int64 // when complain logged last, in Unix seconds
	unchecked atomic.Uint64

	life        context.Context // ends with Close
	end         context.CancelFunc
	background  sync.WaitGroup // the goroutines that end with life, including those that release held slots
	correcting  sync.WaitGroup // refunds and charges for late responses; open links can add more, so Close waits for these last
	corrections atomic.Int64   // the number of goroutines in correcting
	holders     atomic.Int64   // the number of running handlers that hold a slot of a concurrency limit

	local      Decider // nil if nodes are asked across the network
	dial       []grpc.DialOption
	hosts      []*host
	links      atomic.Pointer[[]*link] // the connections to the nodes, for all hosts together
	publishing sync.Mutex              // held to replace links
	next       atomic.Uint64           // counts calls, to choose links round-robin
	router     router
	breaker    breaker
	denials    denials
	pauses     pauses
	releases   releases
	backlog    backlog
	quotas     quotas
	turns      turns
	pacer      pacer
	refunded   ownRefunds
	waiting    waitlist.List
	started    atomic.Bool
	closed     atomic.Bool
	connected  chan struct{} // closed when one node is connected, or when all attempts have failed
	ready      func()        // closes connected

	closeOnce sync.Once
	closeErr  error
}

// New returns a client that is not connected yet. Call [Client.Start] before you use it.
func New(c Config) (*Client, error) {
	if len(c.Addrs) == 0 {
		return nil, errors.New("no address given: a client needs at least one gRPC port of a node")
	}
	for _, addr := range c.Addrs {
		// Names that gRPC resolves, such as dns:///nodes:8081, have more than one colon.
		if !strings.Contains(addr, ":") {
			return nil, fmt.Errorf("address %q has no port: expected host:port, such as %s:8081", addr, addr)
		}
	}
	secured, err := defaultCredentials()
	if err != nil && !hasCredentials(c.Dial) {
		return nil, err
	}
	cl := newClient(c)
	cl.timeout = cmp.Or(c.Timeout, time.Second)
	cl.dial = []grpc.DialOption{grpc.WithTransportCredentials(secured)}
	if c.Token != "" {
		cl.dial = append(cl.dial, grpc.WithPerRPCCredentials(Bearer(c.Token)))
	}
	cl.dial = append(cl.dial, c.Dial...)
	for _, addr := range c.Addrs {
		l, err := cl.newLink(addr, cl.dial)
		if err != nil {
			return nil, errors.Join(err, cl.Close(context.Background()))
		}
		cl.hosts = append(cl.hosts, newHost(addr, l))
		cl.publishLinks()
	}
	return cl, nil
}

func newClient(c Config) *Client {
	cl := &Client{onFailure: c.OnFailure, log: cmp.Or(c.Logger, slog.Default()), connected: make(chan struct{})}
	cl.life, cl.end = context.WithCancel(context.Background())
	cl.ready = sync.OnceFunc(func() { close(cl.connected) })
	cl.waiting.NotBefore = cl.pauses.notBefore
	cl.breaker.born = time.Now()
	return cl
}

// A Decider is a node in the same process. It returns an answer for each check, in their order.
type Decider interface {
	Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse
}

// NewLocal returns a client that calls a node in the same process. Package embedded creates such a node and its client.
// Only the fields OnFailure and Logger of c are used.
func NewLocal(node Decider, c Config) *Client {
	cl := newClient(c)
	cl.local = node
	cl.started.Store(true)
	return cl
}

// Start connects to the nodes in the background, and keeps the connections until [Client.Close].
func (c *Client) Start() {
	if c.started.Swap(true) {
		return
	}
	for _, l := range c.allLinks() {
		l.Start()
	}
	c.background.Go(c.watch)
}

// Close sends or logs the charges and refunds that an outage has held back, and ends all connections. Config.OnFailure decides about
// the checks that are waiting, and about later ones. Close may be called twice.
//
// It first waits for the handlers for which the middleware and the interceptors hold slots: until shortly before the deadline of ctx,
// or for 5 s if ctx has none. Then it releases the slots of those that still run, which would otherwise outlive the process.
func (c *Client) Close(ctx context.Context) error {
	c.closeOnce.Do(func() {
		c.awaitHolders(ctx)
		c.awaitReconnect(ctx)
		c.awaitHandshakes(ctx)
		c.closed.Store(true)
		c.ready()
		c.end()
		c.background.Wait() // each of these goroutines ends within Config.Timeout
		c.awaitLate(ctx)
		c.endBacklog(ctx)
		for _, l := range c.allLinks() {
			c.closeErr = errors.Join(c.closeErr, l.Mux.Close(ctx))
		}
		c.correcting.Wait()
		for _, l := range c.allLinks() {
			c.closeErr = errors.Join(c.closeErr, l.conn.Close())
		}
	})
	return c.closeErr
}

// Allow takes one token of a limit, if the key has one. Its errors are those of [Client.Check].
func (c *Client) Allow(ctx context.Context, limit, key string) (Answer, error) {
	return c.Check(ctx, Check{Limit: limit, Key: key})
}

// Check makes one check. A denial is a normal response, not an error. If the check is invalid, the error is an
// [*Error]. Other errors are those of [Client.CheckAll].
func (c *Client) Check(ctx context.Context, check Check) (Answer, error) {
	c.refunded.note(&check)
	return c.checkOne(ctx, check)
}

func (c *Client) checkOne(ctx context.Context, check Check) (Answer, error) {
	var answers [1]Answer
	if err := c.decide(ctx, []Check{check}, answers[:]); err != nil {
		return Answer{}, err
	}
	return answers[0], answers[0].Err
}

// CheckAll makes several checks at once. The first answer belongs to the first check, and so on. Checks of
// the same bucket are decided in their order. It returns an error if Start was not called, if ctx ends first,
// and if no node responds and Config.OnFailure is Fail. If a single check is invalid, only its Answer has an
// error.
//
// A call with a charge or a refund ignores the end of ctx, so that a cancelled request is still billed. Config.Timeout bounds it.
func (c *Client) CheckAll(ctx context.Context, checks []Check) ([]Answer, error) {
	for i := range checks {
		c.refunded.note(&checks[i])
	}
	answers := make([]Answer, len(checks))
	if err := c.decide(ctx, checks, answers); err != nil {
		return nil, err
	}
	return answers, nil
}

func (c *Client) decide(ctx context.Context, checks []Check, answers []Answer) error {
	if !c.started.Load() {
		return errors.New("ask tokenring: the client was not started: call Start first")
	}
	if slices.ContainsFunc(checks, func(check Check) bool { return check.settles() }) {
		ctx = context.WithoutCancel(ctx)
	}
	c.repeatHeldPauses(ctx, checks)
	begin := time.Now()
	o := c.ask(ctx, begin, checks, answers)
	c.holdPauses(checks, answers, o, begin)
	if len(o.open) == 0 {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("ask tokenring: %w", err)
	}
	return c.fallBack(checks, answers, o)
}

// fallBack answers the checks that no node has decided: with a cached denial if there is one, or else by Config.OnFailure.
func (c *Client) fallBack(checks []Check, answers []Answer, o outcome) error {
	for _, at := range o.open {
		check := &checks[at]
		if check.Pause > 0 { // holdPauses has already set the answer to a pause request
			continue
		}
		if denial, ok := c.recall(check); ok {
			answers[at] = denial
			continue
		}
		if c.onFailure == Fail {
			return fmt.Errorf("ask tokenring: %w", c.troubles())
		}
		answers[at] = c.onFailure.answer(check)
		if slices.Contains(o.lost, at) {
			continue
		}
		answers[at].undelivered.set()
		if check.settles() {
			c.postpone(c.deferSettlement(*check))
		}
	}
	if c.mayComplain() {
		c.log.Warn("rate limit not checked: no node responds, so Config.OnFailure decides", "error", fmt.Errorf("ask tokenring: %w", c.troubles()))
	}
	return nil
}

// recall returns the denial of a check whose key is known to be paused or denied.
func (c *Client) recall(check *Check) (Answer, bool) {
	if paused, ok := c.pauses.denial(check); ok {
		return paused, true
	}
	return c.denials.recall(check)
}

// complain logs an error that callers do not see. There can be thousands a second, so it logs at most one
// line in 10 s.
func (c *Client) complain(what string, err error) {
	if c.mayComplain() {
		c.log.Warn("rate limit not checked: "+what, "error", err)
	}
}

func (c *Client) mayComplain() bool {
	const every = 10 // seconds
	now, last := time.Now().Unix(), c.logged.Load()
	return now-last >= every && c.logged.CompareAndSwap(last, now)
}
