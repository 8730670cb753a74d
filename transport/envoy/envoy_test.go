package envoy

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
)

const config = `domain: shop
descriptors:
- {key: user, rate_limit: {unit: day, requests_per_unit: 10}}
- {key: plan, metadata: {plan: small, level: 1}, rate_limit: {unit: minute, requests_per_unit: 100}}
- {key: trial, shadow_mode: true, rate_limit: {unit: day, requests_per_unit: 1}}
- {key: vip, rate_limit: {unlimited: true}}
- {key: backend_name, quota_mode: true, metadata: {plan: large}, descriptors: [
    {key: model_name_override, quota_mode: true, rate_limit: {unit: day, requests_per_unit: 1}}]}
`

// service returns a service with rules, on a node without others.
func service(t testing.TB, c Config) *Service {
	t.Helper()
	d, err := rules.Parse("shop.yaml", []byte(config))
	if err != nil {
		t.Fatal(err)
	}
	set, err := rules.New([]*rules.Domain{d}, false)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{ID: "self", Boot: 1, Budget: time.Minute, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	c.Limiter = cmp.Or[Limiter](c.Limiter, n)
	s := New(c)
	s.SetRules(set)
	return s
}

func ask(t testing.TB, s *Service, hits uint32, descriptors ...string) *rlsv3.RateLimitResponse {
	t.Helper()
	r := &rlsv3.RateLimitRequest{Domain: "shop", HitsAddend: hits}
	for _, text := range descriptors {
		d := &ratelimitv3.RateLimitDescriptor{}
		for e := range strings.SplitSeq(text, ",") {
			key, value, _ := strings.Cut(e, "=")
			d.Entries = append(d.Entries, &ratelimitv3.RateLimitDescriptor_Entry{Key: key, Value: value})
		}
		r.Descriptors = append(r.Descriptors, d)
	}
	m, err := s.ShouldRateLimit(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// A descriptor that is there twice takes the hits of both, or nothing if the request is denied.
func TestRepeatedDescriptor(t *testing.T) {
	s := service(t, Config{})
	for _, c := range []struct {
		hits        uint32
		descriptors []string
		code        rlsv3.RateLimitResponse_Code
		left        uint32 // of user=a
	}{
		{1, []string{"user=a", "user=a"}, ok, 8},
		{1, slices.Repeat([]string{"user=a"}, 9), over, 0},
		{1, append([]string{"user=a", "user=a"}, slices.Repeat([]string{"plan=a"}, 101)...), over, 8},
		{1, []string{"user=a"}, ok, 7},
		{3, []string{"user=a", "user=a"}, ok, 4}, // each is charged by itself, and the first answer is that of the first
		{1, []string{"user=a"}, ok, 0},
	} {
		m := ask(t, s, c.hits, c.descriptors...)
		if left := m.GetStatuses()[0].GetLimitRemaining(); m.GetOverallCode() != c.code || left != c.left {
			t.Errorf("%d hits on %v: %v with %d left, want %v with %d", c.hits, c.descriptors, m.GetOverallCode(), left, c.code, c.left)
		}
	}
}

func TestHeaders(t *testing.T) {
	names := Headers{"RateLimit-Limit", "RateLimit-Remaining", "RateLimit-Reset"}
	for _, c := range []struct {
		name        string
		config      Config
		descriptors []string
		want        string // without the time
	}{
		{"none", Config{}, []string{"user=a"}, "[] []"},
		{"for the client", Config{ResponseHeaders: names}, []string{"plan=a", "user=a"}, "[RateLimit-Limit:10 RateLimit-Remaining:9 RateLimit-Reset] []"},
		{"for the backend", Config{RequestHeaders: Headers{"L", "M", "R"}}, []string{"user=a"}, "[] [L:10 M:9 R]"},
		{"in shadow mode", Config{ResponseHeaders: names, RequestHeaders: Headers{"L", "M", "R"}}, []string{"trial=a", "user=a"},
			"[RateLimit-Limit:10 RateLimit-Remaining:9 RateLimit-Reset] [L:1 M:0 R]"},
		{"all in shadow mode", Config{ResponseHeaders: names, Shadow: true}, []string{"user=a"}, "[] []"},
		{"without a limit", Config{ResponseHeaders: names}, []string{"vip=a", "x=y"}, "[] []"},
		{"for each unit", Config{ResponseHeaders: names, PerUnit: true}, []string{"user=a", "plan=a"},
			"[RateLimit-Limit-Minutes:100 RateLimit-Remaining-Minutes:99 RateLimit-Limit-Days:10 RateLimit-Remaining-Days:9 " +
				"RateLimit-Limit:10 RateLimit-Remaining:9 RateLimit-Reset] []"},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := ask(t, service(t, c.config), 0, c.descriptors...)
			got := [2][]string{{}, {}}
			for _, h := range m.GetResponseHeadersToAdd() {
				got[0] = append(got[0], h.GetKey()+":"+h.GetValue())
			}
			for _, h := range m.GetRequestHeadersToAdd() {
				got[1] = append(got[1], h.GetKey()+":"+h.GetValue())
			}
			for i := range got {
				if n := len(got[i]); n > 0 {
					got[i][n-1], _, _ = strings.Cut(got[i][n-1], ":")
				}
			}
			if text := fmt.Sprint(got[0], got[1]); text != c.want {
				t.Errorf("got %s, want %s", text, c.want)
			}
		})
	}
}

// Limits in quota mode deny a request only if all backends are over theirs. Envoy is told which are not.
func TestQuotaMode(t *testing.T) {
	s := service(t, Config{Metadata: true})
	small, large := "backend_name=a,model_name_override=small", "backend_name=b,model_name_override=large"
	passed := func(m *rlsv3.RateLimitResponse) (names []string) {
		for _, b := range m.GetDynamicMetadata().GetFields()["passedBackends"].GetListValue().GetValues() {
			f := b.GetStructValue().GetFields()
			names = append(names, f["backend_name"].GetStringValue()+"/"+f["model_name_override"].GetStringValue())
		}
		return names
	}
	for i, c := range []struct {
		descriptors []string
		code        rlsv3.RateLimitResponse_Code
		passed      string
	}{
		{[]string{small}, ok, "[a/small]"},
		{[]string{small, large}, ok, "[b/large]"},
		{[]string{small, large}, over, "[]"},
		{[]string{small, "user=u"}, over, "[]"}, // one group, and it is over
	} {
		if m := ask(t, s, 0, c.descriptors...); m.GetOverallCode() != c.code || fmt.Sprint(passed(m)) != c.passed {
			t.Errorf("call %d: %v with %v, want %v with %s", i, m.GetOverallCode(), passed(m), c.code, c.passed)
		}
	}
	m := ask(t, s, 3, "plan=a", "user=u").GetDynamicMetadata().GetFields()
	if about := m["metadata"].GetStructValue().GetFields(); about["plan"].GetStringValue() != "small" || about["level"].GetNumberValue() != 1 ||
		m["hitsAddend"].GetNumberValue() != 3 || m["domain"].GetStringValue() != "shop" {
		t.Errorf("metadata is %v", m)
	}
}

func TestAllInQuotaMode(t *testing.T) {
	s := service(t, Config{Quota: true})
	ask(t, s, 10, "user=a")
	for _, c := range []struct {
		descriptors []string
		want        rlsv3.RateLimitResponse_Code
	}{
		{[]string{"user=a"}, over}, {[]string{"user=a", "plan=a"}, ok},
		{[]string{"user=a", "x=y"}, ok},     // what has no limit passes
		{[]string{"user=a", "vip=a"}, over}, // what is unlimited is no group
	} {
		if got := ask(t, s, 0, c.descriptors...).GetOverallCode(); got != c.want {
			t.Errorf("%s: %v, want %v", c.descriptors, got, c.want)
		}
	}
}

func TestCallers(t *testing.T) {
	for _, c := range []struct {
		name         string
		callers      string
		proxies      string
		from         string
		forwardedFor []string
		want         bool
	}{
		{"loopback", "", "127.0.0.0/8", "127.0.0.1", nil, true},
		{"a private address", "", "", "10.1.2.3", nil, true},
		{"the same in IPv6", "", "", "::ffff:10.1.2.3", nil, true},
		{"the sidecar of Istio in IPv6", "", "", "::6", nil, true},
		{"a public address", "", "", "198.51.100.1", nil, false},
		{"a header of no proxy", "", "", "198.51.100.1", []string{"10.1.2.3"}, false},
		{"a client of a proxy", "", "10.0.0.5", "10.0.0.5", []string{"198.51.100.1"}, false},
		{"an Envoy that names itself", "", "127.0.0.0/8", "127.0.0.1", []string{"10.1.2.3"}, true},
		{"a client that its proxy cannot name", "", "10.0.0.5", "10.0.0.5", []string{"unknown"}, false},
		{"the same from a proxy that is given", "10.0.0.5", "10.0.0.5", "10.0.0.5", []string{"unknown"}, false},
		{"given", "198.51.100.0/24", "", "198.51.100.1", nil, true},
		{"others are given", "198.51.100.0/24", "", "10.1.2.3", nil, false},
		{"a proxy that is given", "10.0.0.5", "10.0.0.5", "10.0.0.5", []string{"198.51.100.1"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var log strings.Builder
			proxies, err := identity.ParsePrefixes(c.proxies)
			if err != nil {
				t.Fatal(err)
			}
			config := Config{Identity: identity.New(identity.Config{TrustedProxies: proxies}), Logger: slog.New(slog.NewTextHandler(&log, nil))}
			if c.callers != "" {
				if config.Callers, err = identity.ParsePrefixes(c.callers); err != nil {
					t.Fatal(err)
				}
			}
			s := New(config)
			for range 3 {
				from := identity.Evidence{Peer: netip.MustParseAddr(c.from), ForwardedFor: c.forwardedFor}
				if code, _, _ := s.JSON(t.Context(), from, []byte(`{"descriptors":[]}`)); (code != 403) != c.want {
					t.Errorf("got %v, want admitted %v", code, c.want)
				}
			}
			if lines := strings.Count(log.String(), "caller="); (lines == 1) == c.want {
				t.Errorf("logged %d lines:\n%s", lines, &log)
			}
		})
	}
}

// denying is a node whose failure policy denies every check.
type denying struct{}

func (denying) SetOthers([]string) {}

func (denying) CheckWithin(_ context.Context, _ time.Duration, _ []node.Check, answers []node.Answer) {
	for i := range answers {
		answers[i] = node.Answer{Degraded: true}
	}
}

func TestMetricsOfAPolicyThatDenies(t *testing.T) {
	s := service(t, Config{Limiter: denying{}})
	ask(t, s, 1, "user=a")
	if got := testutil.ToFloat64(s.metrics.hits.WithLabelValues("envoy:shop.user", "over")); got != 1 {
		t.Errorf("%v hits are over the limit, want 1", got)
	}
}

func TestMetrics(t *testing.T) {
	registry := prometheus.NewRegistry()
	s := service(t, Config{Metrics: registry})
	ask(t, s, 7, "user=a")
	ask(t, s, 2, "user=a")
	ask(t, s, 5, "user=a")
	ask(t, s, 1, "trial=a")
	ask(t, s, 1, "trial=a")
	ask(t, s, 4, "vip=a")
	for _, c := range []struct {
		limit, result string
		want          float64
	}{
		{"envoy:shop.user", "within", 8}, {"envoy:shop.user", "near", 1}, {"envoy:shop.user", "over", 5},
		{"envoy:shop.trial", "shadow", 1}, {"envoy:shop.vip", "within", 4},
	} {
		if got := testutil.ToFloat64(s.metrics.hits.WithLabelValues(c.limit, c.result)); got != c.want {
			t.Errorf("%s %s: %v hits, want %v", c.limit, c.result, got, c.want)
		}
	}
	none, err := rules.New(nil, false)
	if err != nil {
		t.Fatal(err)
	}
	if s.SetRules(none); testutil.CollectAndCount(s.metrics.hits) != 0 {
		t.Error("rules that are gone are still counted")
	}
}

// Thousands of rules have a bounded number of names.
func TestBoundedNames(t *testing.T) {
	d := &rules.Domain{Name: "shop"}
	for i := range 3 * mostNames {
		d.Descriptors = append(d.Descriptors, rules.Descriptor{Key: fmt.Sprint("k", i), Limit: &rules.Limit{Requests: 5, Unit: rules.Day}})
	}
	set, err := rules.New([]*rules.Domain{d}, false)
	if err != nil {
		t.Fatal(err)
	}
	s := service(t, Config{})
	s.SetRules(set)
	if got := testutil.CollectAndCount(s.metrics.hits); got > 5*(mostNames+1) {
		t.Errorf("%d series", got)
	}
	ask(t, s, 0, fmt.Sprint("k", 3*mostNames-1))
	if got := testutil.ToFloat64(s.metrics.hits.WithLabelValues(otherRules, "within")); got != 1 {
		t.Errorf("%v hits of other rules, want 1", got)
	}
}

// Two descriptors have the same key only if they are the same.
func TestKeys(t *testing.T) {
	seen := map[string]string{}
	for _, entries := range [][]rules.Entry{
		{{Key: "a", Value: "b"}, {Key: "c", Value: "d"}}, {{Key: "a", Value: "b c=d"}}, {{Key: "a=b c", Value: "d"}}, {{Key: "a", Value: "b%20c=d"}},
		{{Key: "a", Value: strings.Repeat("x", 2000)}}, {{Key: "a", Value: strings.Repeat("x", 2001)}},
	} {
		key := string(appendKey(nil, "shop", entries, nil))
		if other, taken := seen[key]; taken || len(key) > bucket.MaxKeyBytes {
			t.Errorf("%v has the key %q, as %s", entries, key, other)
		}
		seen[key] = fmt.Sprint(entries)
	}
	if got := string(appendKey(nil, "shop", []rules.Entry{{Key: "path", Value: "/a"}}, []string{"/*"})); got != "shop path=/*" {
		t.Errorf("a shared key is %q", got)
	}
}

func BenchmarkAnswer(b *testing.B) {
	s := service(b, Config{})
	r := &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: []*ratelimitv3.RateLimitDescriptor{
		{Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: "plan", Value: "u1"}}},
	}}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.answer(b.Context(), admission.InProcess, 0, r); err != nil {
			b.Fatal(err)
		}
	}
}

// silent is a limiter whose other nodes never answer.
type silent struct{ Limiter }

func (s silent) CheckWithin(ctx context.Context, budget time.Duration, checks []node.Check, answers []node.Answer) {
	time.Sleep(budget)
	s.Limiter.CheckWithin(ctx, 0, checks, answers)
}

func TestHalfOfTheCallersTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, begin := service(t, Config{Limiter: silent{service(t, Config{}).config.Limiter}}), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		code, _, answer := s.JSON(ctx, identity.Evidence{Peer: netip.IPv6Loopback()},
			[]byte(`{"domain":"shop","descriptors":[{"entries":[{"key":"user","value":"a"}]}]}`))
		if code != 200 || time.Since(begin) != 10*time.Millisecond {
			t.Errorf("%d %s after %v", code, answer, time.Since(begin))
		}
	})
}
