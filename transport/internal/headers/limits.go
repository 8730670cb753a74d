package headers

import (
	"slices"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/request"
)

// maxInteger is the largest integer in a structured field of HTTP, such as RateLimit: it has 15 digits.
const maxInteger = 999_999_999_999_999

var (
	headerLimit        = []byte("X-RateLimit-Limit")
	headerRemaining    = []byte("X-RateLimit-Remaining")
	headerReset        = []byte("X-RateLimit-Reset")
	headerPolicy       = []byte("RateLimit-Policy")
	headerRateLimit    = []byte("RateLimit")
	headerRetryAfter   = []byte("Retry-After")
	headerLease        = []byte("X-RateLimit-Lease")
	headerDegraded     = []byte("X-RateLimit-Degraded")
	headerShadowDenied = []byte("X-RateLimit-Shadow-Denied")
)

// AddLimits adds the rate limit headers, which docs/api.md explains. A charge gets no Retry-After: its tokens are taken
// even if it is denied, so a retry would count twice.
func (l *List) AddLimits(res *request.Response, charged bool) {
	a := res.Answer
	first := firstLimit(res)
	if f := request.NewFigures(first); hasFigures(first) {
		l.addNumber(headerLimit, f.Burst)
		l.addNumber(headerRemaining, f.Remaining)
		if f.ResetAfter != bucket.Never {
			l.addNumber(headerReset, request.InUnits(f.ResetAfter, time.Second))
		}
	}
	l.listLimits(first, otherLimits(res, first))
	if f := request.NewFigures(a); !a.Allowed && f.RetryAfter != bucket.Never && !charged {
		l.addNumber(headerRetryAfter, max(request.InUnits(f.RetryAfter, time.Second), 1))
	}
	if a.Lease != "" {
		l.Add(headerLease, a.Lease)
	}
	if a.Degraded {
		l.Add(headerDegraded, "true")
	}
	if a.ShadowDenied {
		l.Add(headerShadowDenied, "true")
	}
}

// hasFigures reports whether the rate limit headers should describe this limit. They omit a limit in shadow mode (not
// enforced), since a client that obeys them would throttle itself.
func hasFigures(a *node.Answer) bool { return !a.Unlimited && !a.Degraded && !a.Shadow }

// firstLimit returns the result that the headers list first: that of the limit which has decided the check. If that limit
// is in shadow mode (not enforced), it returns the enforced one with the fewest tokens left.
func firstLimit(res *request.Response) *node.Answer {
	first := res.Answer
	for i := 0; res.Shadow && i < len(res.Results); i++ {
		if a := &res.Results[i]; hasFigures(a) && (first.Shadow || a.Remaining < first.Remaining) {
			first = a
		}
	}
	return first
}

// listLimits adds RateLimit-Policy and RateLimit. The limit that has decided comes first, since clients that expect a
// single item read that one.
func (l *List) listLimits(first *node.Answer, others []*node.Answer) {
	start := len(l.values)
	if hasFigures(first) {
		l.values = appendPolicy(l.values, first)
	} else if len(others) == 0 {
		return
	}
	for _, a := range others {
		l.values = appendPolicy(appendSeparator(l.values, start), a)
	}
	l.end(headerPolicy)

	start = len(l.values)
	if hasFigures(first) {
		l.values = appendRemaining(l.values, first)
	}
	for _, a := range others {
		l.values = appendRemaining(appendSeparator(l.values, start), a)
	}
	l.end(headerRateLimit)
}

// otherLimits returns the results to list after the limit that has decided. Clients match the items of the two headers
// by name, so a limit with several keys is listed once, with the key that has the fewest tokens left.
func otherLimits(res *request.Response, first *node.Answer) (others []*node.Answer) {
	for i := range res.Results {
		a := &res.Results[i]
		switch at := slices.IndexFunc(others, func(other *node.Answer) bool { return other.Limit == a.Limit }); {
		case a.Limit == first.Limit || !hasFigures(a):
		case at < 0:
			others = append(others, a)
		case a.Remaining < others[at].Remaining:
			others[at] = a
		}
	}
	return others
}

// appendSeparator appends a comma unless the list, which begins at b[start], is empty.
func appendSeparator(b []byte, start int) []byte {
	if len(b) == start {
		return b
	}
	return append(b, ", "...)
}

// appendPolicy appends an item of RateLimit-Policy.
func appendPolicy(b []byte, a *node.Answer) []byte {
	b = appendItem(b, a.Limit, ";q=", a.Burst)
	if a.Kind == node.Concurrent {
		return append(b, `;qu="concurrent-requests"`...)
	}
	if a.FillTime > 0 {
		b = appendParam(b, ";w=", request.InUnits(a.FillTime, time.Second))
	}
	return b
}

// appendRemaining appends an item of RateLimit.
func appendRemaining(b []byte, a *node.Answer) []byte {
	f := request.NewFigures(a)
	b = appendItem(b, a.Limit, ";r=", f.Remaining)
	more := f.RetryAfter
	if a.Allowed {
		more = request.MoreAfter(a, f)
	}
	if more >= 0 {
		b = appendParam(b, ";t=", request.InUnits(more, time.Second))
	}
	return b
}

// appendItem appends an item of a structured field: the name of a limit, and a parameter. A limit's name has
// no characters that would need to be escaped.
func appendItem(b []byte, name, param string, n int64) []byte {
	b = append(b, '"')
	b = append(b, name...)
	b = append(b, '"')
	return appendParam(b, param, n)
}

func appendParam(b []byte, param string, n int64) []byte {
	return strconv.AppendInt(append(b, param...), min(n, maxInteger), 10)
}
