package probe

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A site is a model of a limited site and its mistakes, in virtual time. The zero value is right, and allows 10 per minute.
type site struct {
	kind            string // rate, quota or window
	capacity, cost  int
	period          time.Duration
	used            int           // requests before the probe
	others          time.Duration // mean pause in other traffic on the same key
	latency, jitter time.Duration
	work            time.Duration // for each request, of an application that handles one at a time
	backlog         int           // requests that can be under way; a further one arrives a second later
	headers         string        // envoy, older, hidden, or denials for only on those
	denial          int           // status

	nodes      int    // that count separately, in rotation
	believes   string // header that is the key
	plan       string // has ten times the capacity
	freePlan   string // is unlimited
	cached     bool
	refuses    func(int, *http.Request) bool // with 400, before the check
	unenforced bool
	edit       func(n int, req *http.Request, res *http.Response) // changes the response to the nth request
}

type modelBucket struct {
	debt float64 // of a rate
	at   time.Time
	hits []time.Time
}

type runningSite struct {
	site
	mu        sync.Mutex
	random    *rand.Rand
	buckets   map[string]*modelBucket
	nextOther time.Time
	idleAt    time.Time
	underWay  int
	requests  int
	seed      uint64
	delayed   map[int]uint64 // requests so far, by their kind
	first     *http.Response
}

func (s site) probe(t *testing.T, random *rand.Rand, c Config) (report Report) {
	s.capacity, s.cost, s.nodes = cmp.Or(s.capacity, 10), cmp.Or(s.cost, 1), cmp.Or(s.nodes, 1)
	s.period, s.jitter = cmp.Or(s.period, time.Minute), cmp.Or(s.jitter, time.Millisecond)
	synctest.Test(t, func(t *testing.T) {
		if s.latency > 0 {
			time.Sleep(time.Duration(random.Int64N(int64(s.period))))
		}
		running := &runningSite{site: s, random: random, buckets: map[string]*modelBucket{}, nextOther: time.Now()}
		running.seed, running.delayed = random.Uint64(), map[int]uint64{}
		for i := range s.used * s.nodes {
			running.take(fmt.Sprint(i%s.nodes), s.capacity, time.Now())
		}
		if s.others > 0 {
			time.Sleep(time.Duration(random.Int64N(int64(min(2*s.period, 100*s.others)))))
		}
		c.URL, c.Method, c.transport = &url.URL{}, cmp.Or(c.Method, "GET"), running
		c.MaxRequests = cmp.Or(c.MaxRequests, FewRequests)
		c.shuffle = random.Shuffle
		report = Run(t.Context(), c)
		if running.requests > c.MaxRequests || running.requests != report.Requests {
			t.Errorf("%d requests arrived, %d are reported, and %d are allowed", running.requests, report.Requests, c.MaxRequests)
		}
	})
	return report
}

func (s *runningSite) take(key string, capacity int, now time.Time) (ok bool, left int, more, full time.Duration) {
	b := cmp.Or(s.buckets[key], &modelBucket{at: now})
	s.buckets[key] = b
	if s.kind == "" || s.kind == "rate" {
		each := float64(s.period) / float64(capacity)
		b.debt, b.at = max(b.debt-float64(now.Sub(b.at))/each, 0), now
		ok = b.debt+float64(s.cost) <= float64(capacity)
		if ok {
			b.debt += float64(s.cost)
		}
		return ok, max(int(float64(capacity)-b.debt), 0), time.Duration((b.debt - math.Ceil(b.debt) + 1) * each), time.Duration(b.debt * each)
	}
	since, full := now.Add(-s.period), s.period
	if s.kind == "quota" {
		since = now.Truncate(s.period)
		full = since.Add(s.period).Sub(now)
	}
	for len(b.hits) > 0 && b.hits[0].Before(since) {
		b.hits = b.hits[1:]
	}
	ok = (len(b.hits)+1)*s.cost <= capacity
	if ok {
		b.hits = append(b.hits, now)
	}
	return ok, max(capacity-len(b.hits)*s.cost, 0), full, full
}

// delay returns when a request arrives. It does not depend on the order of goroutines, so that a seed repeats a run.
func (s *runningSite) delay(req *http.Request) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	kind := len(req.Header)<<8 + len(req.Header.Get("X-Plan"))
	s.delayed[kind]++
	queued := max(time.Until(s.idleAt), 0)
	s.idleAt = time.Now().Add(queued + s.work)
	if s.underWay++; s.backlog > 0 && s.underWay > s.backlog {
		queued += time.Second
	}
	return queued + time.Duration(rand.New(rand.NewPCG(s.seed+uint64(kind), s.delayed[kind])).Int64N(int64(s.jitter)))
}

func (s *runningSite) RoundTrip(req *http.Request) (*http.Response, error) {
	time.Sleep(s.delay(req))
	defer time.Sleep(s.latency + s.work)
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.others > 0 && s.nextOther.Before(time.Now()) {
		s.take(fmt.Sprint(s.random.IntN(s.nodes)), s.capacity, s.nextOther)
		s.nextOther = s.nextOther.Add(time.Duration(s.random.ExpFloat64() * float64(s.others)))
	}
	s.underWay--
	s.requests++
	if s.cached && s.first != nil {
		return s.first, nil
	}
	res := s.respond(req)
	if s.edit != nil {
		s.edit(s.requests, req, res)
	}
	if s.cached && res.StatusCode == 200 {
		res.Header.Set("Server", "nginx")
		s.first = res
	}
	return res, nil
}

func (s *runningSite) respond(req *http.Request) *http.Response {
	h, capacity := http.Header{}, s.capacity
	res := &http.Response{StatusCode: 200, Header: h, Body: http.NoBody}
	if s.refuses != nil && s.refuses(s.requests, req) {
		res.StatusCode = 400
		return res
	}
	switch req.Header.Get("X-Plan") {
	case "":
	case s.freePlan:
		return res
	case s.plan:
		capacity *= 10
	}
	ok, left, more, full := s.take(fmt.Sprint(s.requests%s.nodes)+req.Header.Get(s.believes), capacity, time.Now())
	seconds := func(d time.Duration) int { return int(math.Ceil(d.Seconds())) }
	if !ok && !s.unenforced {
		res.StatusCode = cmp.Or(s.denial, 429)
		h.Set("Retry-After", fmt.Sprint(seconds(more)))
	}
	if s.headers == "hidden" || s.headers == "denials" && ok {
		return res
	}
	h.Set("X-RateLimit-Limit", fmt.Sprint(capacity))
	h.Set("X-RateLimit-Remaining", fmt.Sprint(left))
	h.Set("X-RateLimit-Reset", fmt.Sprint(seconds(full)))
	switch s.headers {
	case "older":
	case "envoy":
		h.Set("X-RateLimit-Limit", fmt.Sprintf(`%d, 99999;w=86400, %[1]d;w=%d;name="ip"`, capacity, seconds(s.period)))
	default:
		h.Set("RateLimit-Policy", fmt.Sprintf(`"api";q=%d;w=%d`, capacity, seconds(s.period)))
		h.Set("RateLimit", fmt.Sprintf(`"api";r=%d;t=%d`, left, seconds(more)))
	}
	return res
}
