package envoy

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	authzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ratelimit/v3"
	managerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A visit is a client's request to Envoy. By default it is GET /.
type visit struct {
	from, method, path string
	header             map[string]string // by names in lower case
}

// received returns a visit as the filters see it: with the client's address and the headers that the connection manager
// of an example makes of it.
func (v visit) received(manager *managerv3.HttpConnectionManager) visit {
	header := map[string]string{"host": "shop.example"}
	for name, value := range v.header {
		if !slices.Contains(manager.GetRouteConfig().GetInternalOnlyHeaders(), name) {
			header[name] = value
		}
	}
	claimed := header["x-forwarded-for"]
	if manager.GetUseRemoteAddress().GetValue() {
		header["x-forwarded-for"] = strings.TrimPrefix(claimed+","+v.from, ",")
	} else if claimed != "" {
		v.from = claimed
	}
	return visit{v.from, cmp.Or(v.method, "GET"), cmp.Or(v.path, "/"), header}
}

func matches(list *matcherv3.ListStringMatcher, name string) bool {
	return slices.ContainsFunc(list.GetPatterns(), func(m *matcherv3.StringMatcher) bool {
		return name == m.GetExact() || m.GetPrefix() != "" && strings.HasPrefix(name, m.GetPrefix())
	})
}

// extAuthz sends a node what the ext_authz filter of the manual would send.
type extAuthz struct {
	t       *testing.T
	manager *managerv3.HttpConnectionManager
	filter  *authzv3.ExtAuthz
	node    string
}

// extAuthzFor returns the filter of the manual with another limit in it.
func extAuthzFor(t *testing.T, node, limit string) extAuthz {
	t.Helper()
	e := exampleIn(t, extAuthzExample)
	filter := partOf[*authzv3.ExtAuthz](t, e)
	service := filter.GetHttpService()
	e.needCluster(t, service.GetServerUri().GetCluster(), 8080, false)
	service.PathPrefix = strings.Replace(service.GetPathPrefix(), "default", limit, 1)
	return extAuthz{t, partOf[*managerv3.HttpConnectionManager](t, e), filter, node}
}

// request is written by hand, since net/http would refuse or escape some paths that Envoy passes on.
func (a extAuthz) request(v visit) []byte {
	service, header := a.filter.GetHttpService(), map[string]string{"content-length": "0"}
	for name, value := range v.header {
		if name == "host" || name == "authorization" || matches(a.filter.GetAllowedHeaders(), name) {
			header[name] = value
		}
	}
	for _, h := range service.GetAuthorizationRequest().GetHeadersToAdd() {
		header[h.GetKey()] = strings.ReplaceAll(h.GetValue(), "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", v.from)
	}
	var text bytes.Buffer
	fmt.Fprintf(&text, "%s %s%s HTTP/1.1\r\n", v.method, service.GetPathPrefix(), v.path)
	for name, value := range header {
		fmt.Fprintf(&text, "%s: %s\r\n", name, value)
	}
	return append(text.Bytes(), "\r\n"...)
}

// expect checks the status of the node's response, and returns the headers of it that reach the client. Envoy would fail
// open without a response, so that fails the test too.
func (a extAuthz) expect(status int, v visit) http.Header {
	a.t.Helper()
	v = v.received(a.manager)
	conn, err := harness.Dial(a.t.Context(), a.node)
	if err != nil {
		a.t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(harness.Slow)) // fails only if the connection is closed, as the write does then
	if _, err := conn.Write(a.request(v)); err != nil {
		a.t.Fatalf("%.80v: %v", v, err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: v.method})
	if err != nil {
		a.t.Fatalf("%.80v: %v", v, err)
	}
	defer response.Body.Close()
	if response.StatusCode != status {
		a.t.Errorf("%.80v: got %d, want %d", v, response.StatusCode, status)
	}
	lists := a.filter.GetHttpService().GetAuthorizationResponse()
	passed := lists.GetAllowedClientHeaders()
	if response.StatusCode == http.StatusOK {
		passed = lists.GetAllowedClientHeadersOnSuccess()
	}
	for name := range response.Header {
		if !matches(passed, strings.ToLower(name)) {
			response.Header.Del(name)
		}
	}
	return response.Header
}

func TestExtAuthzExample(t *testing.T) {
	const limits = `
limits:
  - {name: default, rate: 1/h, burst: 1}
  - {name: default2, rate: 1/h, burst: 100}
  - {name: per-key, rate: 1/h, burst: 1, identify: "header:X-Api-Key", secret: true}
  - {name: per-token, rate: 1/h, burst: 1, identify: "header:Authorization", secret: true}
`
	// In Kubernetes, Envoy and some of its clients are in one trusted network.
	flags := []string{"--trusted-proxies", "127.0.0.0/8,10.244.0.0/16"}
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: limits, Flags: flags}).Nodes()[0].HTTP

	t.Run("each address has a bucket, and clients see the headers", func(t *testing.T) {
		a := extAuthzFor(t, node, "default")
		for _, from := range []string{"192.0.2.1", "192.0.2.2", "2001:db8::1"} {
			allowed, denied := a.expect(200, visit{from: from}), a.expect(429, visit{from: from})
			for _, name := range []string{"RateLimit", "RateLimit-Policy", "X-RateLimit-Remaining"} {
				if allowed.Get(name) == "" || denied.Get(name) == "" || denied.Get("Retry-After") == "" {
					t.Errorf("%s gets %v, then %v: want %s in both, and Retry-After", from, allowed, denied, name)
				}
			}
		}
	})
	t.Run("limits identify by a header", func(t *testing.T) {
		for limit, header := range map[string]string{"per-key": "x-api-key", "per-token": "authorization"} {
			a := extAuthzFor(t, node, limit)
			a.expect(200, visit{from: "192.0.2.3", header: map[string]string{header: "ann"}})
			a.expect(200, visit{from: "192.0.2.3", header: map[string]string{header: "bob"}})
			a.expect(429, visit{from: "192.0.2.4", header: map[string]string{header: "ann"}})
			a.expect(200, visit{from: "192.0.2.3"})
			a.expect(429, visit{from: "192.0.2.3"})
		}
	})
	t.Run("a denied client stays denied", func(t *testing.T) {
		a := extAuthzFor(t, node, "default")
		for _, from := range []string{"192.0.2.5", "10.244.0.5"} {
			a.expect(200, visit{from: from})
			for _, name := range []string{"x-forwarded-for", "forwarded", "x-real-ip", "x-client-id", "x-api-key", "authorization"} {
				a.expect(429, visit{from: from, header: map[string]string{name: "198.51.100.1"}})
			}
			for _, path := range []string{
				"/?key=other&limit=default2&cost=0", "/?deny_status=503", "/../default2", "/../../../healthz", "//healthz",
				"/%2e%2e/default2", "/%zz", "/http://a/healthz", "/?to=http://a/healthz", "2", "*",
			} {
				a.expect(429, visit{from: from, path: path})
			}
			for _, method := range []string{"HEAD", "POST", "OPTIONS", "PROPFIND"} {
				a.expect(429, visit{from: from, method: method})
			}
		}
	})
	t.Run("errors do not fail open", func(t *testing.T) {
		extAuthzFor(t, node, "undefined").expect(404, visit{from: "192.0.2.6"})
		a, long := extAuthzFor(t, node, "default"), strings.Repeat("a", 59<<10) // Envoy accepts 60 KiB
		a.expect(431, visit{from: "192.0.2.6", path: "/" + long})
		a.expect(431, visit{from: "192.0.2.6", header: map[string]string{"authorization": long}})
		a.expect(200, visit{from: "192.0.2.6", header: map[string]string{"cookie": long}})
	})
}

// descriptorsOf returns the descriptors that a virtual host makes of a request.
func descriptorsOf(t *testing.T, host *routev3.VirtualHost, v visit) (all []*commonv3.RateLimitDescriptor) {
	t.Helper()
	add := func(key, value string) {
		all = append(all, &commonv3.RateLimitDescriptor{Entries: []*commonv3.RateLimitDescriptor_Entry{{Key: key, Value: value}}})
	}
	for _, limit := range host.GetRateLimits() {
		if len(limit.GetActions()) != 1 {
			t.Fatalf("this test knows only descriptors with one entry: %v", limit)
		}
		action := limit.GetActions()[0]
		switch header, mask := action.GetRequestHeaders(), action.GetMaskedRemoteAddress(); {
		case mask != nil:
			addr, bits := netip.MustParseAddr(v.from), mask.GetV6PrefixMaskLen()
			if addr.Is4() {
				bits = mask.GetV4PrefixMaskLen()
			}
			network := netip.PrefixFrom(addr, cmp.Or(int(bits.GetValue()), addr.BitLen())).Masked()
			add("masked_remote_address", network.String())
		case header == nil:
			t.Fatalf("this test does not know the action %v", action)
		case v.header[header.GetHeaderName()] != "":
			add(header.GetDescriptorKey(), v.header[header.GetHeaderName()])
		}
	}
	return all
}

func TestRateLimitExample(t *testing.T) {
	e := exampleIn(t, rateLimitExample)
	filter, manager := partOf[*filterv3.RateLimit](t, e), partOf[*managerv3.HttpConnectionManager](t, e)
	e.needCluster(t, filter.GetRateLimitService().GetGrpcService().GetEnvoyGrpc().GetClusterName(), 8081, true)
	// An hour could end during the test, which would refill the buckets.
	rules, path := strings.ReplaceAll(shipped(t, rulesExample), "hour", "year"), filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(path, []byte(rules), 0o600); err != nil {
		t.Fatal(err)
	}
	node := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--envoy-config", path}}).Nodes()[0]
	conn, err := grpc.NewClient(node.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	service, host := rlsv3.NewRateLimitServiceClient(conn), partOf[*routev3.VirtualHost](t, e)

	// allowed sends 150 requests. user is what a filter for authentication would put into x-user.
	allowed := func(user string, nth func(int) visit) (n int) {
		for i := range 150 {
			v := nth(i).received(manager)
			v.header["x-user"] = cmp.Or(user, v.header["x-user"])
			request := &rlsv3.RateLimitRequest{Domain: filter.GetDomain(), Descriptors: descriptorsOf(t, host, v)}
			response, err := service.ShouldRateLimit(t.Context(), request)
			if err != nil {
				t.Fatalf("%v: %v", request, err)
			}
			if response.GetOverallCode() == rlsv3.RateLimitResponse_OK {
				n++
			}
		}
		return n
	}
	forger := allowed("", func(i int) visit {
		header := map[string]string{"x-user": "ann", "x-forwarded-for": fmt.Sprint("198.51.100.", i)}
		return visit{from: fmt.Sprint("2001:db8::", i), header: header}
	})
	if forger != 100 {
		t.Errorf("a client that forges headers and varies its address within a /64 had %d requests, want 100", forger)
	}
	if ann := allowed("ann", func(i int) visit { return visit{from: fmt.Sprint("192.0.2.", i)} }); ann != 20 {
		t.Errorf("the user whose name was forged had %d requests, want 20", ann)
	}
}
