// Package admission tests that all front ends of real nodes apply the same rules.
package admission

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestMain(m *testing.M) { harness.Main(m) }

const (
	size       = 20 // of every bucket; none refills during a test
	keyToken   = "names-any-key-0001"
	checkToken = "only-own-address-0002"

	limitsFile = `limits: [{name: rate, rate: 0, burst: 20, max_pause: 1h}, {name: quota, quota: 20/876000h, max_pause: 1h},
  {name: slots, concurrent: 20, hold: 1h},
  {name: tiers, quota: 1000/876000h, plans: {pro: {quota: 5000/876000h}}, plan_from: "header:X-Plan"},
  {name: tokens, quota: 9000/876000h}, {name: billed, quota: 1000/month, anchor_day: 1}, {name: window, window: 20/24h, max_pause: 1h},
  {name: paced, rate: 1/h, burst: 20, max_wait: 2h}, {name: unpaced, rate: 1/h, burst: 20}, {name: quick, rate: 25/s, burst: 1, max_wait: 1m},
  {name: locking-rate, rate: 1/h, burst: 20, lockout: 100h}, {name: locking-quota, quota: 20/876000h, lockout: 100h},
  {name: locking-window, window: 20/24h, lockout: 100h}, {name: trial, rate: 0, burst: 20, shadow: true},
  ` + vendorLimits + "]"
	rulesFile  = "domain: shop\ndescriptors: [{key: user, rate_limit: {unit: year, requests_per_unit: 20}}]"
	tokensFile = "anonymous: %t\ntokens: [{name: a, token: " + keyToken + ", may: [key]}, {name: b, token: " + checkToken + ", may: [check]}]"
)

// kinds are the names of the limits.
var kinds = []string{"rate", "quota", "slots", "window"}

// A caller connects from its own loopback address, which is also its key.
type caller struct {
	name, addr, token, forwardedFor string
	trusted                         bool
}

var (
	untrusted = caller{name: "untrusted", addr: "127.0.0.2"}
	trusted   = caller{name: "trusted", addr: "127.0.0.3", trusted: true}
	withKey   = caller{name: "key token", addr: "127.0.0.4", token: keyToken, trusted: true}
	withCheck = caller{name: "check token", addr: "127.0.0.5", token: checkToken}
	// Its proxy has every kind of trust, and fails to name it.
	unidentified = caller{name: "unidentified", addr: "127.0.0.7", forwardedFor: "unknown"}
)

// inBothModes runs a test on three nodes with buckets in memory, and on three in Redis mode.
func inBothModes(t *testing.T, anonymous bool, test func(t *testing.T, nodes []*harness.Node, inRedis bool)) {
	for _, backend := range []string{"cluster", "redis"} {
		t.Run(fmt.Sprintf("%s,anonymous=%t", backend, anonymous), func(t *testing.T) {
			listed := trusted.addr + "," + unidentified.addr
			flags := []string{
				"--backend", backend, "--forward-timeout", "10s",
				"--envoy-config", fixture.LimitsFile(t, rulesFile), "--tokens", fixture.LimitsFile(t, fmt.Sprintf(tokensFile, anonymous)),
				"--trusted-callers", listed, "--envoy-callers", listed, "--trusted-proxies", unidentified.addr,
			}
			if backend == "redis" {
				flags = append(flags, "--redis-url", redistest.Start(t).URL())
			}
			test(t, harness.Start(t, harness.Config{Nodes: 3, RESP: true, Limits: limitsFile, Flags: flags}).Nodes(), backend == "redis")
		})
	}
}

// A session has the connections of one caller to one node. It is safe for concurrent use.
type session struct {
	caller
	t    *testing.T
	node *harness.Node
	ctx  context.Context // has the headers as gRPC metadata
	http *http.Client
	grpc *grpc.ClientConn

	mayFail bool     // an internal error is expected
	plans   []string // values of the header X-Plan
}

func connect(t *testing.T, c caller, n *harness.Node) *session {
	s := &session{caller: c, t: t, node: n, ctx: t.Context()}
	for name, values := range s.headers() {
		s.ctx = metadata.AppendToOutgoingContext(s.ctx, name, values[0])
	}
	s.http = &http.Client{Timeout: harness.Slow, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return s.dial(ctx, addr) },
	}}
	var err error
	if s.grpc, err = grpc.NewClient(n.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(s.dial)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.http.CloseIdleConnections()
		s.grpc.Close()
	})
	return s
}

func connectAll(t *testing.T, c caller, nodes []*harness.Node) (all []*session) {
	for _, n := range nodes {
		all = append(all, connect(t, c, n))
	}
	return all
}

func (c caller) dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(c.addr)}}).DialContext(ctx, "tcp", addr)
}

func (c caller) headers() http.Header {
	h := http.Header{}
	if c.token != "" {
		h.Set("Authorization", "Bearer "+c.token)
	}
	if c.forwardedFor != "" {
		h.Set("X-Forwarded-For", c.forwardedFor)
	}
	return h
}

// withPlans returns a session on the same connections that sends the header X-Plan with these values.
func (s session) withPlans(values []string) *session {
	s.plans = values
	for _, plan := range values {
		s.ctx = metadata.AppendToOutgoingContext(s.ctx, "x-plan", plan)
	}
	return &s
}

// request sends a request to the HTTP port, and decodes a JSON response into result unless that is nil.
func (s *session) request(method, path string, body []byte, result any) (ok bool, header http.Header) {
	req, _ := http.NewRequestWithContext(s.ctx, method, "http://"+s.node.HTTP+path, bytes.NewReader(body)) // the URL is valid
	req.Header = s.headers()
	req.Header["X-Plan"] = s.plans
	res, err := s.http.Do(req)
	if err != nil {
		s.t.Error(err)
		return false, nil
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode >= 500 && !s.mayFail || result != nil && json.Unmarshal(text, result) != nil {
		s.t.Errorf("%s %s: %d %s, %v", method, path, res.StatusCode, text, err)
	}
	return res.StatusCode == http.StatusOK, res.Header
}

// command sends a command to the RESP port.
func (s *session) command(format string, args ...any) string {
	conn, err := s.dial(s.ctx, s.node.RESP)
	if err != nil {
		s.t.Error(err)
		return ""
	}
	defer conn.Close()
	w := redistest.NewWire(s.t, conn)
	if s.token != "" {
		w.Do("AUTH " + s.token)
	}
	return w.Do(fmt.Sprintf(format, args...))[0]
}

func cost(n int64) *int64 { return &n }

// With anonymous: false, the default networks of Envoy's service admit no caller.
func TestEnvoyWithoutListedCallers(t *testing.T) {
	for _, anonymous := range []bool{true, false} {
		n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{
			"--envoy-config", fixture.LimitsFile(t, rulesFile), "--tokens", fixture.LimitsFile(t, fmt.Sprintf(tokensFile, anonymous)), "--trusted-callers", trusted.addr,
		}}).Nodes()[0]
		for who, want := range map[caller]bool{untrusted: anonymous, trusted: anonymous, withCheck: anonymous, withKey: true, unidentified: false} {
			s, c := connect(t, who, n), call{Cost: new(int64(1))}
			if grpc, json := asEnvoy(s, c).allowed, asEnvoyJSON(s, c).allowed; grpc != want || json != want {
				t.Errorf("anonymous %t, %s: admitted %t over gRPC and %t in JSON, want %t", anonymous, who.name, grpc, json, want)
			}
		}
		if warned := n.CountLogged(`level=WARN .*anonymous: false.* envoy-callers=`) > 0; warned == anonymous {
			t.Errorf("anonymous %t: the log warns: %t", anonymous, warned)
		}
	}
}

// vendorLimits are the limits for pauses, checks in one step and joint waits. All but the last are colocated with lead.
const vendorLimits = `{name: lead, rate: 1/h, burst: 20, max_wait: 3h, max_pause: 2h},
  {name: co-rate, rate: 1/h, burst: 20, max_wait: 2h, colocate_with: lead},
  {name: co-quota, quota: 20/876000h, max_pause: 2h, colocate_with: lead},
  {name: co-window, window: 20/24h, max_pause: 2h, colocate_with: lead},
  {name: co-slots, concurrent: 20, hold: 1h, colocate_with: lead},
  {name: co-locking, window: 20/24h, lockout: 100h, max_pause: 2h, colocate_with: lead},
  {name: co-trial, rate: 1/h, burst: 20, max_wait: 2h, max_pause: 2h, shadow: true, colocate_with: lead},
  {name: co-banned, rate: 1/h, burst: 20, max_wait: 2h, max_pause: 2h, colocate_with: lead},
  {name: co-quick, rate: 25/s, burst: 1, max_wait: 1m, colocate_with: quick}`
