package probe

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxLimits is the most limits that are read from one response.
const maxLimits = 32

// A Limit is a limit as the headers describe it. Plans with different parameters count as different Limits.
type Limit struct {
	Name       string `json:"name"` // empty if the headers name no limit, as with Envoy
	Capacity   int64  `json:"capacity"`
	Window     int64  `json:"window_seconds,omitempty"` // seconds to refill an empty bucket, rounded up
	Concurrent bool   `json:"concurrent,omitempty"`
}

// A level is the state of a bucket after a request.
type level struct {
	Limit
	left      int64 // tokens
	moreAfter int64 // seconds until there are more tokens, rounded up; 0 if unknown
}

// A response is what a probe keeps of an HTTP response.
type response struct {
	round   int
	forgery *forgery // the forged headers of the request; nil if it had none
	arrived time.Time
	status  int
	levels  []level

	denied      bool
	degraded    bool
	shadow      bool // a limit in shadow mode would have denied the request
	retryAfter  bool
	cached      bool // the headers show a cache hit, or allow caching
	silentCache bool // the response may be cached without saying so: nginx's cache adds no header
}

func (r response) hasLimits() bool     { return len(r.levels) > 0 }
func (r response) showsLimiter() bool  { return r.hasLimits() || r.denied || r.degraded }
func (r response) isPlain() bool       { return r.forgery == nil }
func (r response) isDenied() bool      { return r.denied }
func (r response) isAllowed() bool     { return !r.denied }
func (r response) isDegraded() bool    { return r.degraded }
func (r response) isShadow() bool      { return r.shadow }
func (r response) isCached() bool      { return r.cached }
func (r response) isError() bool       { return r.status >= 400 && !r.denied }
func (r response) isServerError() bool { return r.status >= 500 && !r.denied }

// hasTokens reports whether r shows limits, and none of them is empty.
func (r response) hasTokens() bool {
	return r.hasLimits() && !slices.ContainsFunc(r.levels, func(v level) bool { return v.left == 0 })
}

// levelOf returns the bucket state that r reports for l. If there are several, as from an application's cache or from checks in
// two places, it takes the one with the fewest tokens, since the others are older.
func (r response) levelOf(l Limit) (lowest level, found bool) {
	for _, v := range r.levels {
		if v.Limit == l && (!found || v.left < lowest.left) {
			lowest, found = v, true
		}
	}
	return lowest, found
}

// deniedAfter reports whether r is a denial. A site may choose another status than 429: ingress-nginx sends a bare 403.
func (r response) deniedAfter(earlier responses) bool {
	changed := len(earlier) > 0 && r.status != earlier[0].status
	switch {
	case r.status == http.StatusTooManyRequests:
		return true
	case r.status < 300:
		return false
	case r.hasLimits():
		return r.retryAfter || changed && !r.hasTokens()
	}
	// A firewall may send 403 for a forged header. So a forged request's 403 counts as a denial only after an earlier denial.
	return r.status == http.StatusForbidden && changed && (r.isPlain() || earlier.any(response.isDenied))
}

// responses are in the order of their rounds.
type responses []response

func (all responses) any(f func(response) bool) bool  { return slices.ContainsFunc(all, f) }
func (all responses) count(f func(response) bool) int { return len(all.where(f)) }

func (all responses) where(f func(response) bool) responses {
	return slices.DeleteFunc(slices.Clone(all), func(r response) bool { return !f(r) })
}

func (all responses) of(forgeries ...*forgery) responses {
	return all.where(func(r response) bool { return slices.Contains(forgeries, r.forgery) })
}

func (all responses) inRounds(first, last int) responses {
	return all.where(func(r response) bool { return first <= r.round && r.round <= last })
}

func (all responses) limits() []Limit {
	limits := []Limit{}
	for _, r := range all {
		for _, v := range r.levels {
			if len(limits) < maxLimits && !slices.Contains(limits, v.Limit) {
				limits = append(limits, v.Limit)
			}
		}
	}
	return limits
}

var (
	cacheHit  = regexp.MustCompile(`(?i)hit|stale|updating`)
	cacheable = regexp.MustCompile(`(?i)max-?age=0*[1-9]`)
	unshared  = regexp.MustCompile(`(?i)no-store|no-cache|private`)
	nginx     = regexp.MustCompile(`(?i)nginx|openresty`)
)

func parseResponse(method string, status int, h http.Header) response {
	r := response{
		status:     status,
		levels:     parseLevels(h),
		degraded:   h.Get("X-RateLimit-Degraded") == "true",
		shadow:     h.Get("X-RateLimit-Shadow-Denied") == "true",
		retryAfter: h.Get("Retry-After") != "",
		cached:     h.Get("Age") != "",
	}
	for name, values := range h {
		r.cached = r.cached || strings.Contains(name, "Cache") && slices.ContainsFunc(values, cacheHit.MatchString)
	}
	control := strings.Join(h.Values("Cache-Control"), ",")
	if onlyReads(method) && !unshared.MatchString(control) {
		r.cached = r.cached || cacheable.MatchString(control)
		r.silentCache = nginx.MatchString(h.Get("Server"))
	}
	return r
}

func onlyReads(method string) bool { return method == http.MethodGet || method == http.MethodHead }

// parseLevels reads RateLimit and RateLimit-Policy, or else the older headers.
func parseLevels(h http.Header) (levels []level) {
	policies := parseList(h, "RateLimit-Policy")
	for _, state := range parseList(h, "RateLimit") {
		left, ok := number(state.params["r"])
		if !ok {
			continue
		}
		v := level{Limit: Limit{Name: state.value}, left: left}
		v.moreAfter, _ = number(state.params["t"])
		if i := slices.IndexFunc(policies, func(p item) bool { return p.value == state.value }); i >= 0 {
			v.Capacity, _ = number(policies[i].params["q"])
			v.Window, _ = number(policies[i].params["w"])
			v.Concurrent = policies[i].params["qu"] == "concurrent-requests"
		}
		levels = append(levels, v)
	}
	for _, prefix := range []string{"X-RateLimit-", "RateLimit-"} {
		if levels == nil {
			levels = parseOlderLevels(h, prefix)
		}
	}
	return levels
}

// parseOlderLevels reads the headers prefix+"Limit", "Remaining" and "Reset", which may list several limits. Envoy adds the window
// to the Limit header: "10, 10;w=60".
func parseOlderLevels(h http.Header, prefix string) (levels []level) {
	policies, resets := parseList(h, prefix+"Limit"), parseList(h, prefix+"Reset")
	for i, remaining := range parseList(h, prefix+"Remaining") {
		left, ok := number(remaining.value)
		if !ok {
			continue
		}
		v, capacity := level{left: left}, valueAt(policies, i)
		v.Capacity, _ = number(capacity)
		for _, p := range policies {
			if p.value == capacity && v.Window == 0 {
				v.Window, _ = number(p.params["w"])
			}
		}
		const timestamps = 1e9 // a Reset this large is a Unix time and not a number of seconds, and is ignored
		if reset, _ := number(valueAt(resets, i)); reset < timestamps {
			v.moreAfter = reset
		}
		levels = append(levels, v)
	}
	return levels
}

func valueAt(list []item, i int) string {
	if i >= len(list) {
		return ""
	}
	return list[i].value
}

// An item is a member of a list in a header, such as "api";q=20;w=12.
type item struct {
	value  string
	params map[string]string
}

func parseList(h http.Header, name string) (list []item) {
	for text := range strings.SplitSeq(strings.Join(h.Values(name), ","), ",") {
		value, params, _ := strings.Cut(text, ";")
		next := item{strings.Trim(value, ` "`), map[string]string{}}
		for param := range strings.SplitSeq(params, ";") {
			key, value, _ := strings.Cut(param, "=")
			next.params[strings.TrimSpace(key)] = strings.Trim(value, ` "`)
		}
		if next.value != "" && len(list) < maxLimits {
			list = append(list, next)
		}
	}
	return list
}

// number parses a count below 2^53, so that sums cannot overflow. Otherwise it returns 0 and false.
func number(text string) (int64, bool) {
	n, err := strconv.ParseUint(text, 10, 53)
	if err != nil {
		return 0, false
	}
	return int64(n), true
}
