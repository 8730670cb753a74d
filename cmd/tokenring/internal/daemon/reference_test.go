package daemon

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

func loadReference(t *testing.T, environ ...string) (Settings, *reference, error) {
	t.Helper()
	r, err := readReference(environ)
	if err != nil {
		t.Fatal(err)
	}
	s, err := r.load(environ, func() (string, error) { return "host", nil })
	return s, r, err
}

func TestReferenceSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	a := certs.New(t)
	a.Issue(t, ".", "envoy")
	file(t, "tokens", "tokens: [{name: a, token: 0123456789abcdef, may: [admin]}]")
	tls := []string{"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=tls.crt", "GRPC_SERVER_TLS_KEY=tls.key"}
	for _, c := range []struct {
		name    string
		environ []string
		got     func(*Settings) any
		want    any
	}{
		{"ports", nil, func(s *Settings) any { return []string{s.ID, s.HTTP, s.GRPC, s.Admin, s.Metrics, s.Gossip, s.Peer} },
			[]string{"host", ":8080", ":8081", "127.0.0.1:6070", "", ":7946", ":7947"}},
		{"other ports", []string{"HOST=10.0.0.1", "PORT=1", "GRPC_HOST=::1", "GRPC_PORT=2", "DEBUG_HOST=::1", "DEBUG_PORT=3", "USE_PROMETHEUS=true"},
			func(s *Settings) any { return []string{s.HTTP, s.GRPC, s.Admin, s.Metrics} }, []string{"10.0.0.1:1", "[::1]:2", "[::1]:3", ":9090"}},
		{"own variables win", []string{"PORT=1", "TOKENRING_HTTP=:5", "TOKENRING_ID=me", "TOKENRING_JOIN=a:7946"},
			func(s *Settings) any { return []string{s.HTTP, s.ID, s.Join[0]} }, []string{":5", "me", "a:7946"}},
		{"debug port without tokens", []string{"DEBUG_HOST=0.0.0.0"}, func(s *Settings) any { return s.Admin }, "127.0.0.1:6070"},
		{"debug port with tokens", []string{"DEBUG_HOST=0.0.0.0", "TOKENRING_TOKENS=tokens"}, func(s *Settings) any { return s.Admin }, "0.0.0.0:6070"},
		{"Redis", []string{"REDIS_URL=redis:6379", "TRUST_CLIENT_ID=true"}, func(s *Settings) any { return s.RedisURL + s.Backend }, "cluster"},
		{"own Redis", []string{"REDIS_URL=redis:6379", "TOKENRING_REDIS_URL=redis://r"}, func(s *Settings) any { return s.RedisURL }, "redis://r"},
		{"files", []string{"RUNTIME_ROOT=/data", "RUNTIME_SUBDIRECTORY=ratelimit"}, func(s *Settings) any { return s.EnvoyConfig }, "/data/ratelimit/config"},
		{"default files", nil, func(s *Settings) any { return s.EnvoyConfig }, "/srv/runtime_data/current/config"},
		{"xDS", []string{"CONFIG_TYPE=GRPC_XDS_SOTW"}, func(s *Settings) any { return []any{s.EnvoyConfig, s.Envoy != nil} }, []any{"", true}},
		{"plain", []string{"GRPC_SERVER_TLS_CERT=gone"}, func(s *Settings) any { return []bool{s.clients == nil, s.PlainHTTP} }, []bool{true, false}},
		{"TLS", tls, func(s *Settings) any { return []bool{s.clients == nil, s.PlainHTTP, s.Envoy.Certified == nil} }, []bool{false, true, true}},
		{"own TLS", append(tls, "TOKENRING_TLS_CERT=tls.crt", "TOKENRING_TLS_KEY=tls.key"),
			func(s *Settings) any { return []bool{s.clients == nil, s.PlainHTTP} }, []bool{false, false}},
		{"certificates of callers", append(tls, "GRPC_CLIENT_TLS_CACERT=ca.crt"),
			func(s *Settings) any { return []bool{s.TLSClientCA == "ca.crt", s.Envoy.Certified == nil} }, []bool{true, false}},
		{"own log settings win", []string{"LOG_LEVEL=trace", "LOG_FORMAT=json", "TOKENRING_LOG_LEVEL=error", "TOKENRING_LOG_FORMAT=text"},
			func(s *Settings) any { return []any{s.LogLevel, s.LogJSON} }, []any{slog.LevelError, false}},
		{"socket", []string{"GRPC_UDS=/run/s"}, func(s *Settings) any { return s.GRPCSocket }, "/run/s"},
		{"connections", []string{"GRPC_MAX_CONNECTION_AGE=1h"}, func(s *Settings) any { return []time.Duration{s.MaxConnAge, s.MaxAgeGrace} },
			[]time.Duration{time.Hour, time.Hour}},
		{"service", []string{"SHADOW_MODE=true", "TOKENRING_ENVOY_CALLERS=10.0.0.0/8"},
			func(s *Settings) any { return []any{s.Envoy.Shadow, s.Envoy.NearRatio, s.Envoy.Callers} }, []any{true, 0.8, prefixes("10.0.0.0/8")}},
	} {
		s, _, err := loadReference(t, c.environ...)
		if err != nil {
			t.Errorf("%s: error %v", c.name, err)
		} else if got := c.got(&s); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
	for fault, environ := range map[string][]string{
		"GRPC_SERVER_USE_TLS":  {"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_KEY=tls.key"},
		"GRPC_SERVER_TLS_CERT": {"GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=gone", "GRPC_SERVER_TLS_KEY=tls.key"},
		"TOKENRING_REPLICAS":   {"TOKENRING_REPLICAS=5"},
	} {
		_, _, err := loadReference(t, environ...)
		expectRefusal(t, fault, err, fault)
	}
}

func TestReferenceWarnings(t *testing.T) {
	t.Chdir(t.TempDir())
	certs.New(t).Issue(t, ".", "envoy")
	mutual := []string{
		"TOKENRING_JOIN=a:1", "GRPC_SERVER_USE_TLS=true", "GRPC_SERVER_TLS_CERT=tls.crt", "GRPC_SERVER_TLS_KEY=tls.key", "GRPC_CLIENT_TLS_CACERT=ca.crt",
	}
	for _, c := range []struct {
		environ []string
		want    string // "" is no warning
	}{
		{[]string{"TOKENRING_JOIN=a:1"}, ""},
		{nil, "TOKENRING_JOIN"},
		{[]string{"TOKENRING_JOIN=a:1", "REDIS_URL=r", "BACKEND_TYPE=redis"}, "variables=BACKEND_TYPE,REDIS_URL\n"},
		{[]string{"TOKENRING_JOIN=a:1", "DEBUG_HOST=0.0.0.0"}, "address=127.0.0.1:6070 DEBUG_HOST=0.0.0.0\n"},
		{[]string{"TOKENRING_JOIN=a:1", "DEBUG_HOST=::1"}, ""},
		{mutual, ""},
		{append(mutual, "TOKENRING_TLS_CERT=tls.crt", "TOKENRING_TLS_KEY=tls.key"), "ignored=GRPC_CLIENT_TLS_CACERT\n"},
	} {
		s, r, err := loadReference(t, c.environ...)
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		r.warn(&s, s.logger(&out))
		if lines := strings.Count(out.String(), "\n"); !strings.Contains(out.String(), c.want) || (c.want == "") != (lines == 0) || lines > 1 {
			t.Errorf("%q: want one line with %q, logged\n%s", c.environ, c.want, &out)
		}
		if c.want != "" {
			expectLogged(t, out.String(), c.want)
		}
	}
}

func TestLogSettings(t *testing.T) {
	for _, c := range []struct{ level, format, want string }{
		{"", "", `level=WARN msg=b id=host` + "\n"}, {"error", "", ""}, {"info", "json", `"level":"INFO","msg":"a","id":"host"}`},
	} {
		s, _, err := loadReference(t, "LOG_LEVEL="+c.level, "LOG_FORMAT="+c.format)
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		log := s.logger(&out)
		log.Info("a")
		log.Warn("b")
		if !strings.Contains(out.String(), c.want) || c.want == "" && out.Len() > 0 || c.level == "" && strings.Contains(out.String(), "msg=a") {
			t.Errorf("%q %q: logged\n%s", c.level, c.format, &out)
		}
	}
}

func TestCertified(t *testing.T) {
	a := certs.New(t)
	dir := t.TempDir()
	cert, key, _ := a.Issue(t, dir, "envoy") // for localhost
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	shown := tls.ConnectionState{}
	shown.PeerCertificates = append(shown.PeerCertificates, pair.Leaf)
	for _, c := range []struct {
		name  string
		state tls.ConnectionState
		ok    bool
	}{
		{"", shown, true}, {"localhost", shown, true}, {"127.0.0.1", shown, true}, {"other", shown, false},
		{"spiffe://a/b", shown, false}, {"", tls.ConnectionState{}, false},
	} {
		if err := certified(c.name)(c.state); (err == nil) != c.ok {
			t.Errorf("name %q, %d certificates: error %v", c.name, len(c.state.PeerCertificates), err)
		}
	}
}

// The command starts a node although its files are missing or faulty, and uses them as soon as they are valid.
func TestReferenceWaitsForFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "faulty", "domain: x\nfoo: 1\n")
	for _, path := range []string{"faulty", "missing"} {
		s, _, err := loadReference(t, "TOKENRING_ENVOY_CONFIG="+path)
		if err != nil || s.rules != nil {
			t.Fatalf("%s: rules %v, error %v", path, s.rules, err)
		}
		w := watchRules(t, path)
		w.reader.waits = true
		w.watcher = w.reader.watch(s.rulesSum)
		if got := w.step(); got != -1 {
			t.Errorf("%s: limit %d, logged\n%s", path, got, &w.log)
		}
		expectLogged(t, w.log.String(), "level=ERROR")
		file(t, path, domainFile("shop", "5"))
		if got := w.step(); got != 5 {
			t.Errorf("%s: limit %d, want that of the file\n%s", path, got, &w.log)
		}
	}
}

func TestServeReference(t *testing.T) {
	dir := t.TempDir()
	httpAddr, debugAddr := unusedAddr(t), unusedAddr(t)
	_, httpPort, _ := net.SplitHostPort(httpAddr)
	_, debugPort, _ := net.SplitHostPort(debugAddr)
	socket := filepath.Join(dir, "s")
	left, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	left.(*net.UnixListener).SetUnlinkOnClose(false) // as if the process had been killed
	left.Close()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- ServeReference(ctx, Process{Stderr: io.Discard, Environ: []string{
			"HOST=127.0.0.1", "PORT=" + httpPort, "GRPC_UDS=" + socket, "DEBUG_HOST=0.0.0.0", "DEBUG_PORT=" + debugPort, "RUNTIME_ROOT=" + dir,
			"REDIS_URL=redis:6379", "TOKENRING_GOSSIP=127.0.0.1:0", "TOKENRING_PEER=127.0.0.1:0", "TOKENRING_DRAIN=0s", "TOKENRING_ID=a",
		}})
	}()
	answers := func(url string) bool {
		r, err := http.Get(url)
		if err == nil {
			r.Body.Close()
		}
		return err == nil && r.StatusCode == http.StatusOK
	}
	wait.For(t, time.Minute, "the HTTP port", func() bool { return answers("http://" + httpAddr + "/healthz") })
	wait.For(t, time.Minute, "the debug port", func() bool { return answers("http://" + debugAddr + "/metrics") })
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Errorf("gRPC on a Unix socket: %v", err)
	} else {
		conn.Close()
	}
	if _, err := listenUnix(socket); err == nil {
		t.Error("the socket of a running node was taken over")
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("the node has ended with %v", err)
	}
}

// Without FORCE_START_WITHOUT_INITIAL_CONFIG, the command waits for the xDS server before it opens any port, and a
// signal ends it.
func TestReferenceWaitsForServer(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	_, port, _ := net.SplitHostPort(taken.Addr().String())
	for force, want := range map[string]string{"false": "", "true": "address already in use"} {
		ctx, stop := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer stop()
		err := ServeReference(ctx, Process{Stderr: io.Discard, Environ: []string{
			"CONFIG_TYPE=GRPC_XDS_SOTW", "CONFIG_GRPC_XDS_SERVER_URL=" + unusedAddr(t), "FORCE_START_WITHOUT_INITIAL_CONFIG=" + force,
			"HOST=127.0.0.1", "PORT=" + port, "TOKENRING_ID=a",
		}})
		if !strings.Contains(message(err), want) || (want == "") != (err == nil) {
			t.Errorf("forced %s: error %v, want %q", force, err, want)
		}
	}
}

func TestRulesClient(t *testing.T) {
	c := &rulesClient{first: make(chan struct{})}
	domains := func(names ...string) (all []*rules.Domain) {
		for _, name := range names {
			all = append(all, &rules.Domain{Source: "server", Name: name})
		}
		return all
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if c.apply(domains("a", "a")) == nil || c.wait(ended) {
		t.Error("rules with a domain twice are used")
	}
	if err := c.apply(domains("a")); err != nil || !c.wait(t.Context()) {
		t.Errorf("good rules are refused: %v", err)
	}
	w := watchRules(t, "server")
	c.passTo(w.reader)
	if len(w.used) != 1 || !w.used[0].Has("a") {
		t.Errorf("the node has %d sets, want the one from before its start", len(w.used))
	}
	if err := c.apply(domains("b", "b")); err == nil || len(w.used) != 1 || w.reloaded("error") != 1 {
		t.Errorf("error %v, %d sets, %d errors counted", err, len(w.used), w.reloaded("error"))
	}
	if err := c.apply(domains("b")); err != nil || len(w.used) != 2 || !w.used[1].Has("b") || w.reloaded("success") != 2 {
		t.Errorf("error %v, %d sets, %d successes counted", err, len(w.used), w.reloaded("success"))
	}
}

// The connection with the xDS server uses the certificates that are in the files now.
func TestXDSCertificates(t *testing.T) {
	t.Chdir(t.TempDir())
	first := certs.New(t)
	first.Issue(t, ".", "node")
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{ClientAuth: tls.RequireAnyClientCert, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair("tls.crt", "tls.key") // the server has the same certificate
		return &pair, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, "x") // after the handshake
			conn.Close()
		}
	}()
	connect := func(c *xdsCertificates) error {
		conn, err := tls.Dial("tcp", l.Addr().String(), c.config())
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1)) // tells whether the server accepts the certificate
		return err
	}
	variables := []string{
		"CONFIG_GRPC_XDS_SERVER_URL=" + l.Addr().String(), "CONFIG_GRPC_XDS_SERVER_USE_TLS=true", "CONFIG_GRPC_XDS_CLIENT_TLS_CERT=tls.crt",
		"CONFIG_GRPC_XDS_CLIENT_TLS_KEY=tls.key", "CONFIG_GRPC_XDS_SERVER_TLS_CACERT=ca.crt",
	}
	certificates := func(more ...string) (*xdsCertificates, error) {
		r, err := readReference(append(slices.Clone(variables), more...))
		if err != nil {
			t.Fatal(err)
		}
		return r.newXDSCertificates()
	}
	c, err := certificates()
	if err != nil {
		t.Fatal(err)
	}
	if err := connect(c); err != nil {
		t.Errorf("the server is refused: %v", err)
	}
	if other, err := certificates("CONFIG_GRPC_XDS_SERVER_TLS_SAN=gateway"); err != nil || connect(other) == nil {
		t.Errorf("a server with another name is accepted, error %v", err)
	}
	if _, err := certificates("CONFIG_GRPC_XDS_CLIENT_TLS_KEY=gone"); !strings.HasPrefix(message(err), "CONFIG_GRPC_XDS_CLIENT_TLS_KEY: open gone: ") {
		t.Errorf("a missing key: error %v", err)
	}
	certs.New(t).Issue(t, ".", "node")
	if connect(c) == nil {
		t.Error("a server of another authority is accepted")
	}
	var out bytes.Buffer
	w := c.watch(logTo(&out))
	w.look()
	w.look()
	if err := connect(c); err != nil {
		t.Errorf("after both have changed, the server is refused: %v\n%s", err, &out)
	}
}
