package probe

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
)

type edit = func(int, *http.Request, *http.Response)

// replacing gives some requests a bare response, with at most one header.
func replacing(which func(int, *http.Request) bool, status int, header ...string) edit {
	return func(n int, req *http.Request, res *http.Response) {
		if which(n, req) {
			res.StatusCode, res.Header = status, http.Header{}
			if header != nil {
				res.Header.Set(header[0], header[1])
			}
		}
	}
}

func every(nth int) func(int, *http.Request) bool {
	return func(n int, _ *http.Request) bool { return n%nth == 0 }
}

func longer(header string, than int) func(int, *http.Request) bool {
	return func(_ int, req *http.Request) bool { return len(req.Header.Get(header)) > than }
}

// adding adds a second limit, with so many tokens left after the nth request.
func adding(policy string, left func(n int) int) edit {
	return func(n int, _ *http.Request, res *http.Response) {
		res.Header.Add("RateLimit-Policy", `"second";`+policy)
		res.Header.Add("RateLimit", fmt.Sprintf(`"second";r=%d`, left(n)))
	}
}

// quota adds a second limit that all requests share.
var quota = adding("q=10000;w=2592000", func(n int) int { return 10000 - n })

// storing puts an old value of a header before that of an allowed request, or in its place.
func storing(name, old string, keeps bool) edit {
	return func(_ int, _ *http.Request, res *http.Response) {
		switch h := res.Header; {
		case keeps:
			h.Set(name, old+", "+h.Get(name))
			h.Add("X-RateLimit-Limit", h.Get("X-RateLimit-Limit"))
		case res.StatusCode == http.StatusOK:
			h.Set(name, old)
		}
	}
}

func TestFindings(t *testing.T) {
	exhaust := Config{Exhaust: true, MaxRequests: 200}
	const address, isDegraded = "X-Forwarded-For", "X-RateLimit-Degraded"
	refilling := adding("q=100;w=1", func(n int) int { return 98 + 1/n }) // gains a token for each request
	third := func(n int, _ *http.Request) bool { return n == 3 }
	for name, c := range map[string]struct {
		site   site
		config Config
		want   *kind
	}{
		"rate":                  {want: oneBucket},
		"one token":             {site: site{capacity: 1}, want: oneBucket},
		"cost":                  {site: site{cost: 5}, want: oneBucket},
		"login":                 {site: site{kind: "window", capacity: 5}, want: oneBucket},
		"ten per second":        {site: site{period: time.Second}, want: oneBucket},
		"distant":               {site: site{capacity: 20, period: 2 * time.Second, latency: time.Second}, want: oneBucket},
		"envoy":                 {site: site{kind: "quota", headers: "envoy"}, want: oneBucket},
		"older headers":         {site: site{headers: "older"}, want: oneBucket},
		"other traffic":         {site: site{capacity: 1000, period: time.Hour, used: 300}, want: usedBucket},
		"much other traffic":    {site: site{capacity: 100_000, period: time.Hour, others: 2 * time.Microsecond}, want: busy},
		"slots too":             {site: site{edit: adding(`q=4;qu="concurrent-requests"`, func(int) int { return 3 })}, want: oneBucket},
		"shadow limit too":      {site: site{capacity: 100, edit: storing("X-RateLimit-Shadow-Denied", "true", false)}, want: oneBucket},
		"slow application":      {site: site{capacity: 20, period: 12 * time.Second, work: 300 * time.Millisecond}, want: oneBucket},
		"login, partly used":    {site: site{kind: "window", capacity: 5, used: 2}, want: usedBucket},
		"light other traffic":   {site: site{edit: adding("q=13;w=99", func(n int) int { return max(13-n-n/3, 0) })}, want: oneBucket},
		"stored header too":     {site: site{edit: storing("RateLimit", `"api";r=9;t=6`, true)}, want: oneBucket},
		"stored older header":   {site: site{headers: "older", edit: storing("X-RateLimit-Remaining", "9", true)}, want: oneBucket},
		"beside a busy limit":   {site: site{capacity: 100_000, period: time.Hour, others: 2 * time.Microsecond, edit: quota}, want: alsoChecked},
		"beside a fast limit":   {site: site{capacity: 100, edit: refilling}, want: alsoChecked},
		"exhaust, tight":        {site{capacity: 20, headers: "hidden"}, Config{Exhaust: true, MaxRequests: 30}, deniedAfter},
		"exhaust, backlog":      {site{capacity: 30, period: time.Second, headers: "hidden", backlog: 6}, exhaust, deniedAfter},
		"CDN refuses":           {site: site{refuses: longer("CF-Connecting-IP", 0)}, want: oneBucket},
		"exhaust":               {site{capacity: 100}, exhaust, oneBucket},
		"exhaust, 403":          {site{denial: 403}, exhaust, oneBucket},
		"exhaust, hidden":       {site{headers: "hidden"}, exhaust, deniedAfter},
		"exhaust, hidden, 403":  {site{headers: "hidden", denial: 403}, exhaust, deniedAfter},
		"exhaust, only denials": {site{headers: "denials"}, exhaust, deniedAfter},

		"address":              {site: site{believes: address}, want: believedAddress},
		"address of a CDN":     {site: site{believes: "CF-Connecting-IP"}, want: believedAddress},
		"address, exhausted":   {site: site{believes: address, used: 10}, want: believedAddress},
		"address, fast":        {site: site{believes: address, period: time.Second}, want: believedAddress},
		"address, cost":        {site: site{believes: address, cost: 3}, want: believedAddress},
		"address, two limits":  {site: site{believes: address, edit: adding("q=99;w=99", func(n int) int { return 99 - n })}, want: believedAddress},
		"address, hidden":      {site{believes: address, headers: "hidden"}, exhaust, believedAddress},
		"plan":                 {site: site{plan: "pro"}, want: believedPlan},
		"plan, unlimited":      {site: site{freePlan: "enterprise"}, want: believedPlan},
		"plan, hidden":         {site{plan: "pro", headers: "hidden"}, exhaust, believedPlan},
		"plan, named":          {site{plan: "gold"}, Config{Forge: http.Header{"X-Plan": {"gold"}}}, believedHeader},
		"invented key":         {site{believes: "Key"}, Config{Forge: http.Header{"Key": {"new"}}}, believedHeader},
		"invented key, hidden": {site{believes: "Key", headers: "hidden"}, Config{Forge: http.Header{"Key": {"new"}}, Exhaust: true, MaxRequests: 50}, believedHeader},

		"two nodes":         {site: site{nodes: 2}, want: separateBuckets},
		"three nodes":       {site: site{nodes: 3, kind: "quota", headers: "envoy"}, want: separateBuckets},
		"beside a quota":    {site: site{nodes: 2, edit: quota}, want: separateBuckets},
		"key per request":   {site: site{nodes: 99}, want: separateBuckets},
		"fails open":        {site: site{edit: replacing(every(1), 200, isDegraded, "true")}, want: unchecked},
		"one server":        {site: site{edit: replacing(every(3), 200)}, want: unchecked},
		"shadow":            {site{unenforced: true, headers: "hidden"}, exhaust, neverDenied},
		"shadow with marks": {site: site{edit: replacing(every(1), 200, "X-RateLimit-Shadow-Denied", "true")}, want: notEnforced},
		"shadow in Envoy":   {site{unenforced: true, kind: "quota", headers: "envoy"}, exhaust, notEnforced},

		"hidden":               {site: site{headers: "hidden"}, want: noHeaders},
		"hidden, few":          {site{headers: "hidden"}, Config{Exhaust: true, MaxRequests: 12}, untested},
		"hidden, a server":     {site{headers: "hidden", edit: replacing(every(3), 200)}, exhaust, passesAgain},
		"one request":          {site{}, Config{MaxRequests: 1}, untested},
		"exhausted":            {site: site{used: 10}, want: exhausted},
		"fast refill":          {site: site{period: time.Nanosecond}, want: refills},
		"exhaust, 600/m":       {site{capacity: 600, latency: 100 * time.Millisecond}, exhaust, notExhausted},
		"exhaust, 1000/m":      {site{capacity: 1000}, exhaust, notExhausted},
		"exhaust, large quota": {site{kind: "quota", capacity: 10000, period: 720 * time.Hour}, exhaust, notExhausted},
		"large, not enforced":  {site{unenforced: true, capacity: 1000}, exhaust, notExhausted},
		"large, in Envoy":      {site{unenforced: true, kind: "quota", capacity: 1000, headers: "envoy"}, exhaust, notExhausted},
		"large, and shadow":    {site{capacity: 1000, edit: storing("X-RateLimit-Shadow-Denied", "true", false)}, exhaust, notExhausted},
		"denial was due":       {site{unenforced: true, capacity: 199, period: time.Hour}, exhaust, notExhausted},
		"silent cache":         {site{cached: true}, exhaust, cache},
		"stored header":        {site: site{edit: storing("RateLimit", `"api";r=9;t=6`, false)}, want: cache},
		"cache, hidden":        {site{edit: replacing(every(1), 200, "X-Cache", "HIT")}, exhaust, cache},
		"redirect":             {site{edit: replacing(every(1), 301)}, exhaust, redirect},
		"wrong path":           {site{edit: replacing(every(1), 404)}, exhaust, errorStatus},
		"one stall":            {site: site{edit: replacing(third, 200, isDegraded, "true")}, want: degraded},
		"fails closed":         {site: site{edit: replacing(every(1), 429, isDegraded, "true")}, want: degraded},
		"unknown plan":         {site: site{refuses: longer("X-Plan", 64)}, want: planRead},
		"refunded errors":      {site: site{nodes: 99, edit: func(_ int, _ *http.Request, res *http.Response) { res.StatusCode = 400 }}, want: refunded},
	} {
		t.Run(name, func(t *testing.T) {
			r := c.site.probe(t, testseed.Rand(t), c.config)
			for _, f := range r.Findings {
				if f.Code == c.want.code && r.Verdict == c.want.verdict {
					return
				}
			}
			t.Errorf("%s after %d requests, want %s: %s", r.Verdict, r.Requests, c.want.code, r.Findings[0].Text)
		})
	}
}

// A bucket of 100/s is full again before each round, if the application takes 100 ms.
func TestBucketThatRefillsBetweenRounds(t *testing.T) {
	fast := site{capacity: 100, period: time.Second, latency: 100 * time.Millisecond}
	for name, c := range map[string]struct {
		change  func(*site)
		limited bool
	}{
		"right":                {func(*site) {}, true},
		"two nodes":            {func(s *site) { s.nodes = 2 }, false},
		"key per request":      {func(s *site) { s.nodes = 99 }, false},
		"address":              {func(s *site) { s.believes = "X-Forwarded-For" }, false},
		"address, and a quota": {func(s *site) { s.believes, s.edit = "X-Forwarded-For", quota }, false},
	} {
		s := fast
		c.change(&s)
		if r := s.probe(t, testseed.Rand(t), Config{}); (r.Verdict == Limited) != c.limited {
			t.Errorf("%s: %s: %s", name, r.Verdict, r.Findings[0].Text)
		}
	}
}

func TestProofOfRefilledBucket(t *testing.T) {
	const ms = time.Millisecond
	limit := Limit{Capacity: 100, Window: 1}
	for name, c := range map[string]struct {
		pause  time.Duration // between rounds
		left   []int64       // in each of the two large rounds
		proven bool
	}{
		"countdown":                    {100 * ms, []int64{99, 98, 97, 96, 95, 94}, true},
		"one token came back":          {100 * ms, []int64{99, 98, 97, 97, 96, 95}, true},
		"two full buckets":             {100 * ms, []int64{99, 99, 98, 97, 96, 95}, false},
		"second bucket used by others": {100 * ms, []int64{99, 98, 97, 95, 94, 92}, false},
		"two buckets in step":          {100 * ms, []int64{99, 98, 98, 97, 97, 96}, false},
		"second bucket not yet full":   {30 * ms, []int64{99, 98, 97, 96, 95, 94}, false},
	} {
		s := series{limit: limit}
		for round, counts := range [][]int64{{99}, {99, 98, 97}, c.left, c.left} {
			arrived := time.Time{}.Add(time.Duration(round) * c.pause)
			for _, left := range counts {
				s.responses = append(s.responses, response{round: round + 1, arrived: arrived, levels: []level{{Limit: limit, left: left}}})
			}
		}
		if got := s.provesOneBucket(); got != c.proven {
			t.Errorf("%s: one bucket is proven: %t", name, got)
		}
	}
}

func TestNamesRepeatNoCredential(t *testing.T) {
	c := Config{URL: &url.URL{User: url.UserPassword("u", "s3cretx")}, Header: http.Header{"Key": {"api-0123456789"}}}
	for name, want := range map[string]string{"api": "api", "api-012345": "", "dTpzM2NyZXR4": ""} {
		if got := c.safeName(name); got != want {
			t.Errorf("%q is shown as %q, want %q", name, got, want)
		}
	}
}

func pick[T any](random *rand.Rand, among ...T) T { return among[random.IntN(len(among))] }

func TestNoVerdictIsWrong(t *testing.T) {
	const ms = time.Millisecond
	random, sites, decided := testseed.Rand(t), testseed.Size(t, "SEEDS", 1000), 0
	// Other traffic can drain separate buckets so that they give exactly the responses of one. That must stay rare.
	disguisable, disguised := 0, 0
	for range sites {
		s := site{
			kind:     pick(random, "rate", "rate", "quota", "window"),
			capacity: pick(random, 2, 5, 10, 20, 100, 1000),
			cost:     pick(random, 1, 1, 1, 2),
			period:   pick(random, 10*ms, time.Second, 2*time.Second, 10*time.Second, time.Minute, time.Hour),
			others:   pick(random, 0, 0, 2*ms, 50*ms),
			latency:  pick(random, ms, 30*ms, 500*ms),
			jitter:   pick(random, ms, 10*ms, 100*ms),
			work:     pick(random, 0, 0, 0, 200*ms),
			headers:  pick(random, "", "", "older", "hidden"),
		}
		s.used = pick(random, 0, 0, s.capacity/2, s.capacity)
		if s.kind == "quota" && s.headers == "older" {
			s.headers = pick(random, "older", "envoy")
		}
		// Without headers, --exhaust needs the user to know that the limit is reached, and to compare the count with it.
		c := Config{}
		if s.headers != "hidden" {
			c = pick(random, c, Config{Exhaust: true, MaxRequests: 100})
		}
		mistake := pick(random, "", "", "", "cache", "address", "plan", "free plan", "nodes")
		switch mistake {
		case "cache":
			s.cached = true
		case "address":
			s.believes = pick(random, "X-Forwarded-For", "True-Client-IP")
		case "plan":
			s.plan = "pro"
		case "free plan":
			s.freePlan = "enterprise"
		case "nodes":
			s.nodes = pick(random, 2, 3, 5)
		}
		r := s.probe(t, rand.New(rand.NewPCG(random.Uint64(), 0)), c)
		if mistake == "nodes" && s.others > 0 {
			disguisable++
			if r.Verdict == Limited {
				disguised++
				continue
			}
		}
		if r.Verdict == Unknown {
			continue
		}
		decided++
		if mistake == "cache" || r.Verdict.Failed() != (mistake != "") {
			t.Errorf("mistake %q: %s, %s, after %d requests: %+v", mistake, r.Verdict, r.Findings[0].Code, r.Requests, s)
		}
	}
	t.Logf("%d of %d sites got a verdict, and %d of %d were disguised", decided, sites, disguised, disguisable)
	if disguised > disguisable/20 {
		t.Errorf("%d of %d sites with separate buckets and other traffic passed as limited", disguised, disguisable)
	}
	if decided < sites/4 {
		t.Error("expected a verdict for at least a quarter")
	}
}

func TestSiteThatHangs(t *testing.T) {
	for sent, want := range map[string]*kind{"": unreachable, "HTTP/1.1 200 OK\r\nA: ": unreachable, "HTTP/1.1 200 OK\r\n\r\n": noHeaders} {
		synctest.Test(t, func(t *testing.T) {
			dial := func(context.Context, string, string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					_, _ = http.ReadRequest(bufio.NewReader(server))
					for _, err := fmt.Fprint(server, sent); err == nil; _, err = fmt.Fprint(server, "a") {
						time.Sleep(time.Second)
					}
				}()
				return client, nil
			}
			began := time.Now()
			r := Run(t.Context(), Config{
				URL: &url.URL{Scheme: "http", Host: "site"}, MaxRequests: FewRequests, transport: &http.Transport{DialContext: dial},
			})
			if took := time.Since(began); took >= 30*time.Second || r.Findings[0].Code != want.code {
				t.Errorf("%q: %s after %v, want %s", sent, r.Findings[0].Code, took, want.code)
			}
			time.Sleep(2 * time.Second) // until the site notices
		})
	}
}
