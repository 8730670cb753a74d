//go:build linux

package cluster

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// An allowance is a token bucket's parameters. Its rate is per second.
type allowance struct{ rate, burst float64 }

// An amount has a value for each of the vendor's limits, in the order of vendorLimitNames.
type amount [2]float64

const ofRequests, ofTokens = 0, 1

var vendorLimitNames = [...]string{ofRequests: "requests", ofTokens: "tokens"}

// A vendorCall is a request that the mock vendor has received.
type vendorCall struct {
	at      time.Time
	worker  string // the first word of the prompt
	cost    amount
	refused bool // for exceeding a limit
}

// A mockVendor enforces two limits by token buckets, which share no code with Tokenring's.
type mockVendor struct {
	limits [2]allowance
	// If usage is set, a call uses and reports that many tokens. Otherwise it uses its whole estimate, and reports nothing.
	usage   int
	latency time.Duration // of a call that is not refused

	mu       sync.Mutex
	levels   amount
	refilled time.Time
	calls    []vendorCall // without those that an overload has rejected
	overload *overload    // nil before the first one
}

// An overload is a time in which the vendor responds with 429 although the workers keep to its limits. It holds the calls until
// it begins, so that the test decides which workers report the same 429.
type overload struct {
	held  []string      // workers
	begun chan struct{} // closed when end is set
	end   time.Time
}

func (v *mockVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	prompt, readErr := io.ReadAll(r.Body)
	maxTokens, parseErr := strconv.Atoi(r.URL.Query().Get("max_tokens"))
	if readErr != nil || parseErr != nil {
		http.Error(w, "expected a prompt and max_tokens", http.StatusBadRequest)
		return
	}
	worker, _, _ := strings.Cut(string(prompt), " ")
	retry, holder := v.admit(worker, amount{ofRequests: 1, ofTokens: float64(cmp.Or(v.usage, len(prompt)/4+maxTokens))})
	if holder != nil {
		select {
		case <-holder.begun:
			retry = max(time.Until(holder.end), time.Second)
		case <-r.Context().Done():
			return
		}
	}
	if retry > 0 {
		w.Header().Set("Retry-After", fmt.Sprint(math.Ceil(retry.Seconds())))
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	time.Sleep(v.latency)
	if v.usage > 0 {
		fmt.Fprintf(w, `{"usage":{"total_tokens":%d}}`, v.usage)
	}
}

// admit returns the time after which a refused call would fit, or the overload that rejects it.
func (v *mockVendor) admit(worker string, cost amount) (retry time.Duration, holder *overload) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	if o := v.overload; o != nil && (o.end.IsZero() || now.Before(o.end)) {
		o.held = append(o.held, worker)
		return 0, o
	}
	for i, l := range v.limits {
		v.levels[i] = min(v.levels[i]+l.rate*now.Sub(v.refilled).Seconds(), l.burst)
		retry = max(retry, time.Duration((cost[i]-v.levels[i])/l.rate*float64(time.Second)))
	}
	v.refilled = now
	v.calls = append(v.calls, vendorCall{now, worker, cost, retry > 0})
	if retry == 0 {
		for i := range v.levels {
			v.levels[i] -= cost[i]
		}
	}
	return retry, nil
}

// callsSince returns the calls that have arrived since a time, in order.
func (v *mockVendor) callsSince(begin time.Time) []vendorCall {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.calls), func(c vendorCall) bool { return c.at.Before(begin) })
}

func (v *mockVendor) callsByWorker(since time.Time) map[string]int {
	counts := map[string]int{}
	for _, c := range v.callsSince(since) {
		counts[c.worker]++
	}
	return counts
}

// hold makes calls wait for beginOverload.
func (v *mockVendor) hold() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.overload = &overload{begun: make(chan struct{})}
}

// held returns the worker of each call that the last overload has held or rejected.
func (v *mockVendor) held() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.overload.held)
}

// beginOverload responds with 429 to the calls that are held, and to all others until the time that it returns.
func (v *mockVendor) beginOverload(length time.Duration) (end time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.overload.end = time.Now().Add(length)
	close(v.overload.begun)
	return v.overload.end
}

// burstNeeded returns the smallest burst with which a bucket of this rate would have allowed all calls.
func burstNeeded(calls []vendorCall, limit int, rate float64) (burst float64) {
	var used float64
	var last time.Time
	for _, c := range calls {
		used = max(used-rate*c.at.Sub(last).Seconds(), 0) + c.cost[limit]
		burst, last = max(burst, used), c.at
	}
	return burst
}

// mostAhead returns by how much the calls were ever ahead of a rate that starts at begin. Delays can only lower it.
func mostAhead(calls []vendorCall, limit int, rate float64, begin time.Time) (ahead float64) {
	var used float64
	for _, c := range calls {
		used += c.cost[limit]
		ahead = max(ahead, used-rate*c.at.Sub(begin).Seconds())
	}
	return ahead
}
