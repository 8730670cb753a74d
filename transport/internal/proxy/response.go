package proxy

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/transport/internal/headers"
	"github.com/tokenring/tokenring/transport/request"
)

// A failure is a response of the proxy's own. Visitors read it, so it names no address or setting.
type failure struct {
	status  int
	code    request.Code
	message string
}

var (
	malformed   = failure{http.StatusBadRequest, request.InvalidArgument, "the request is malformed"}
	noTunnel    = failure{http.StatusMethodNotAllowed, request.MethodNotAllowed, "CONNECT is not supported"}
	slowUpload  = failure{http.StatusRequestTimeout, "request_timeout", "the body of the request has stopped arriving"}
	unreachable = failure{http.StatusBadGateway, "bad_gateway", "the application is not reachable"}
	overloaded  = failure{http.StatusServiceUnavailable, "unavailable", "too many requests are running"}
	unchecked   = failure{http.StatusServiceUnavailable, "unavailable", "the rate limit could not be checked"}
	late        = failure{http.StatusGatewayTimeout, "gateway_timeout", "the application has not responded in time"}
	looped      = failure{http.StatusLoopDetected, "loop_detected", "the proxy forwards requests to itself"}

	failures = []failure{malformed, noTunnel, slowUpload, unreachable, overloaded, unchecked, late, looped}
)

func (v *visit) fail(f failure) {
	v.failures.WithLabelValues(strconv.Itoa(f.status)).Inc()
	if f.status == http.StatusServiceUnavailable {
		v.w.Header().Set("Retry-After", "1")
	}
	v.addLimitHeaders(nil)
	v.refuse(f)
}

func (v *visit) deny() {
	v.addLimitHeaders(nil)
	h := v.w.Header()
	denial := failure{http.StatusTooManyRequests, "rate_limited", "too many requests"}
	if seconds := h.Get("Retry-After"); seconds != "" {
		denial.message = fmt.Sprintf("too many requests: try again in %s s", seconds)
	}
	if !isGRPC(v.r) {
		v.refuse(denial)
		return
	}
	// gRPC clients would take a 429 for an outage.
	const resourceExhausted = "8"
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Status", resourceExhausted)
	h.Set("Grpc-Message", denial.message)
}

// refuse writes a response in the form in which nodes send errors.
func (v *visit) refuse(f failure) {
	h := v.w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("Vary", "*") // for caches that are set up to ignore Cache-Control
	v.letPageRead(h)
	v.closeIfDue()
	v.w.WriteHeader(f.status)
	body := request.AppendError(nil, &request.Error{Code: f.code, Message: f.message})
	_, _ = v.w.Write(append(body, '\n')) // fails when the visitor has left
}

// letPageRead adds the CORS headers for an allowed origin. The application sets those of its own responses.
func (v *visit) letPageRead(h http.Header) {
	switch origin := v.r.Header.Get("Origin"); {
	case slices.Contains(v.CORSOrigins, origin) && origin != "*":
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Allow-Credentials", "true")
	case slices.Contains(v.CORSOrigins, "*"):
		h.Set("Access-Control-Allow-Origin", "*")
	default:
		return
	}
	h.Set("Access-Control-Expose-Headers", "Retry-After, RateLimit, RateLimit-Policy, X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset")
}

// addLimitHeaders sets the rate limit headers of the response, and merges those of the application, which has the inner
// limits. Its lists come first. Its figures stay as a set, since they describe one limit together.
func (v *visit) addLimitHeaders(inner http.Header) {
	if v.lacksLimit {
		v.w.Header()["X-RateLimit-Degraded"] = []string{"true"}
	}
	if v.verdict.Answer == nil {
		return
	}
	var own headers.List
	own.AddLimits(&v.verdict, false)
	hasFigures := inner["X-Ratelimit-Limit"] != nil || inner["X-Ratelimit-Remaining"] != nil || inner["X-Ratelimit-Reset"] != nil
	h := v.w.Header()
	for name, value := range own.All() {
		switch string(name) {
		case "X-RateLimit-Lease": // with it, a visitor could release the slot of a running request
			continue
		case "X-RateLimit-Limit", "X-RateLimit-Remaining", "X-RateLimit-Reset":
			if hasFigures {
				continue
			}
		}
		key, text := string(name), string(value)
		if theirs := inner.Values(key); theirs != nil {
			if strings.HasPrefix(key, "RateLimit") {
				text = strings.Join(theirs, ", ") + ", " + text
			}
			inner.Del(key)
		}
		h[key] = []string{text} // Set would change the documented spelling
	}
}

// dropContent reduces the response to a preflight to what a browser reads. Preflights are free, and many applications
// serve any method.
func dropContent(res *http.Response) {
	_ = res.Body.Close()
	res.Body, res.ContentLength, res.Trailer = http.NoBody, 0, nil
	maps.DeleteFunc(res.Header, func(name string, _ []string) bool {
		return !strings.HasPrefix(name, "Access-Control-") && name != "Vary" && name != "Allow"
	})
	res.Header.Set("Cache-Control", "no-store") // browsers follow Access-Control-Max-Age instead
}
