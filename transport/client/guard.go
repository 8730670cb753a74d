package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/identity"
)

// A refusal is the reply to a request whose handler does not run, for HTTP and for gRPC.
type refusal struct {
	http    int // status
	grpc    codes.Code
	code    string
	message string
	retry   time.Duration // after which the client may try again; 0 or Never if that is not known
}

// guard checks an incoming request, with the client's address as the default key. It sets the same rate limit headers
// as a node's HTTP API.
func (c *Client) guard(ctx context.Context, check Check, address string, set func(name, value string)) (*admission, *refusal) {
	check.defaultKeys(address)
	var a Answer
	err := ctx.Err()
	if check.Cost < 0 || slices.ContainsFunc(check.Costs, func(cost int64) bool { return cost < 0 }) {
		// A client that can influence its cost could otherwise refill its own bucket.
		err = &Error{invalidArgument, "cost: is negative: expected a number of tokens, 0 or more"}
	}
	if err == nil {
		c.releases.await(&check, cmp.Or(c.timeout, time.Second)/10)
		check.MaxWait = reservable(ctx, check.MaxWait)
		// Wait for the response even if the client disconnects: the check may have taken a slot, which must be released.
		a, err = c.Check(context.WithoutCancel(ctx), check)
	}
	if err == nil {
		if check.DryRun {
			a.Wait = 0 // a dry run reserves no tokens, so there is nothing to wait for
		}
		if err = sleep(ctx, a.Wait); err != nil {
			c.keep(&check, &a)()
		} else if a.ResetAfter > 0 {
			a.ResetAfter = max(a.ResetAfter-a.Wait, 0) // as on a node, the headers count from the end of the sleep
		}
	}
	if refused := c.refusalOf(ctx, &a, err, set); refused != nil {
		return nil, refused
	}
	return &admission{client: c, check: &check, answer: &a, checked: time.Now(), release: c.keep(&check, &a)}, nil
}

// defaultKeys replaces empty keys with the client's address. A node would use the address of this service, so all
// clients would share one bucket.
func (c *Check) defaultKeys(address string) {
	c.Key = cmp.Or(c.Key, address)
	if slices.Contains(c.Keys, "") {
		c.Keys = slices.Clone(c.Keys)
		for i, key := range c.Keys {
			c.Keys[i] = cmp.Or(key, address)
		}
	}
}

// vetGuard validates the configuration of a middleware or interceptor at startup. It panics on an invalid limit name,
// and warns if the resolver lets clients spoof their address.
func (c *Client) vetGuard(limit string, who *identity.Resolver) {
	if limit != "" && !limits.ValidName(limit) {
		panic(fmt.Sprintf(`tokenring: Limit: %q is not the name of a limit: expected one such as "api", `+
			"whose rate is defined on the nodes, in the limits file or with `tokenring limits set`", limit))
	}
	if who != nil && (trustsBoth(who, "1.0.0.1", "203.0.113.1") || trustsBoth(who, "2001:db8::1", "fd00::1")) {
		c.log.Warn("Identity trusts every address as a proxy, so a client can choose its own address: name only your proxies")
	}
}

// trustsBoth reports whether both addresses are trusted proxies. With two unrelated addresses, that detects a resolver
// which trusts everyone.
func trustsBoth(who *identity.Resolver, low, high string) bool {
	return who.IsProxy(netip.MustParseAddr(low)) && who.IsProxy(netip.MustParseAddr(high))
}

// refusalOf returns nil if the handler of a request with this answer may run.
func (c *Client) refusalOf(ctx context.Context, a *Answer, err error, set func(name, value string)) *refusal {
	if e, ok := errors.AsType[*Error](err); ok && e.Code == invalidArgument {
		return &refusal{http.StatusBadRequest, codes.InvalidArgument, e.Code, e.Message, 0}
	}
	if err != nil {
		if c.letPass(ctx, err) {
			set("X-RateLimit-Degraded", "true")
			return nil
		}
		return &refusal{http.StatusServiceUnavailable, codes.Unavailable, "unavailable", "the rate limit could not be checked", 0}
	}
	a.headers(set)
	if a.Allowed {
		return nil
	}
	r := &refusal{http.StatusTooManyRequests, codes.ResourceExhausted, "rate_limited", "too many requests", a.RetryAfter}
	if a.RetryAfter != Never {
		r.message = fmt.Sprintf("too many requests: try again in %d s", max(seconds(a.RetryAfter), 1))
	}
	return r
}

// letPass applies the failure policy to a request that could not be checked, logs the cause, and reports whether the handler may
// run. The default is to fail open, as gateways do, so that a misconfigured service does not reject its clients.
func (c *Client) letPass(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return false // the client has gone, and does not wait for an answer
	}
	pass, what := c.onFailure == Allow, "requests are refused, since their limit cannot be checked"
	if pass {
		c.unchecked.Add(1)
		what = "requests pass without a limit, since it cannot be checked"
	}
	if e, ok := errors.AsType[*Error](err); ok && e.Code == unknownLimit {
		err = fmt.Errorf("%w: define it in the limits file, or with tokenring limits set", err)
	}
	c.complain(what, err)
	return pass
}

// Unchecked returns how many requests and calls have passed the middleware and the interceptors although a
// node refused to check them, for example because the limit is not defined, or because this service is no
// trusted caller. The log says why. It does not count requests that passed because no node answered.
func (c *Client) Unchecked() uint64 { return c.unchecked.Load() }

// headers sets the headers that a node sets over HTTP.
func (a *Answer) headers(set func(name, value string)) {
	policies, states := make([]byte, 0, 128), make([]byte, 0, 128) // these stay on the stack
	first := a.firstLimit()
	if first.hasNumbers() {
		policies, states = first.appendPolicy(policies), first.appendState(states)
		set("X-RateLimit-Limit", strconv.FormatInt(first.Burst, 10))
		set("X-RateLimit-Remaining", strconv.FormatInt(first.Remaining, 10))
		if first.ResetAfter != Never {
			set("X-RateLimit-Reset", strconv.FormatInt(seconds(first.ResetAfter), 10))
		}
	}
	for _, r := range a.otherLimits(first) {
		policies, states = r.appendPolicy(policies), r.appendState(states)
	}
	if len(policies) > 0 {
		set("RateLimit-Policy", string(policies))
		set("RateLimit", string(states))
	}
	if !a.Allowed && a.RetryAfter != Never {
		set("Retry-After", strconv.FormatInt(max(seconds(a.RetryAfter), 1), 10))
	}
	if a.Degraded {
		set("X-RateLimit-Degraded", "true")
	}
	if a.ShadowDenied {
		set("X-RateLimit-Shadow-Denied", "true")
	}
}

// hasNumbers reports whether the rate limit headers should describe this limit. They omit a limit in shadow mode (not
// enforced), since a client that obeys them would throttle itself.
func (a *Answer) hasNumbers() bool { return a.Burst >= 0 && !a.Degraded && !a.shadow }

// firstLimit returns the result that the rate limit headers list first. That is normally the answer itself. If its limit
// is in shadow mode (not enforced), it is the enforced result with the fewest tokens left.
func (a *Answer) firstLimit() *Answer {
	first, results := a, a.Results()
	for i := 0; a.shadow && i < len(results); i++ {
		if r := &results[i]; r.hasNumbers() && (first.shadow || r.Remaining < first.Remaining) {
			first = r
		}
	}
	return first
}

// otherLimits returns the results that the headers list after the first limit. A limit with several keys is listed
// once, with the key that has the fewest tokens left.
func (a *Answer) otherLimits(first *Answer) (listed []Answer) {
	for _, r := range a.Results() {
		if r.Limit == first.Limit || !r.hasNumbers() {
			continue
		}
		if at := slices.IndexFunc(listed, func(l Answer) bool { return l.Limit == r.Limit }); at < 0 {
			listed = append(listed, r)
		} else if r.Remaining < listed[at].Remaining {
			listed[at] = r
		}
	}
	return listed
}

// appendPolicy appends the answer's limit to a list for the header RateLimit-Policy.
func (a *Answer) appendPolicy(list []byte) []byte {
	list = appendParameter(a.appendName(list), ";q=", a.Burst)
	if a.kind == tokenringv1.Kind_CONCURRENT {
		return append(list, `;qu="concurrent-requests"`...)
	}
	if a.FillTime > 0 {
		return appendParameter(list, ";w=", seconds(a.FillTime))
	}
	return list
}

// appendState appends the answer's limit to a list for the header RateLimit.
func (a *Answer) appendState(list []byte) []byte {
	list = appendParameter(a.appendName(list), ";r=", a.Remaining)
	more := a.RetryAfter
	if a.Allowed {
		more = a.moreAfter()
	}
	if more >= 0 {
		return appendParameter(list, ";t=", seconds(more))
	}
	return list
}

// appendName begins an item of a list in a header.
func (a *Answer) appendName(list []byte) []byte {
	if len(list) > 0 {
		list = append(list, ", "...)
	}
	return strconv.AppendQuote(list, a.Limit)
}

func appendParameter(list []byte, name string, n int64) []byte {
	const largest = 999_999_999_999_999 // the largest integer in an HTTP structured field
	return strconv.AppendInt(append(list, name...), min(n, largest), 10)
}

// moreAfter returns the time until more tokens are there, or Never if that is not known.
func (a *Answer) moreAfter() time.Duration {
	switch {
	case isQuotaOrWindow(*a), a.Locked:
		return a.ResetAfter
	case a.kind == tokenringv1.Kind_CONCURRENT:
		return Never
	}
	return bucket.MoreAfter(a.Burst, a.Remaining, a.ResetAfter, a.FillTime)
}

// seconds returns d in whole seconds. It rounds up, so that a client that waits for that long has waited long
// enough. For Never it returns -1.
func seconds(d time.Duration) int64 {
	if d < 0 {
		return int64(Never)
	}
	return int64((d + time.Second - 1) / time.Second)
}

var trustNobody = identity.New(identity.Config{})

// keyOf returns the IP address of a client as a key. A peer on a Unix socket has no address, and is treated as a proxy if
// 127.0.0.1 is a trusted proxy. Otherwise its key is "", so all such clients share the bucket of this service's address.
func keyOf(who *identity.Resolver, peer netip.Addr, valuesOf func(header string) []string) string {
	who = cmp.Or(who, trustNobody)
	if !peer.IsValid() {
		peer = netip.AddrFrom4([4]byte{127, 0, 0, 1})
		if !who.IsProxy(peer) {
			return ""
		}
	}
	return who.Resolve(peer, valuesOf(who.Header())).Key()
}
