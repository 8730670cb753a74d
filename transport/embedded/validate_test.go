package embedded_test

import (
	"errors"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/transport/embedded"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/secure"
)

func TestNewDoesNotPanic(t *testing.T) {
	taken := prometheus.NewRegistry()
	taken.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	l := listen()
	defer l.Close()
	ports := embedded.Ports{Peer: l, Metrics: l}
	for _, c := range []struct {
		field  string
		config embedded.Config
	}{
		{"ID", embedded.Config{}},
		{"Ports.Peer", embedded.Config{ID: "a"}},
		{"Ports.Peer", embedded.Config{ID: "a", Ports: embedded.Ports{Peer: (*net.TCPListener)(nil)}}},
		{"Tokens", embedded.Config{ID: "a", Ports: ports, Tokens: &identity.Tokens{}}},
		{"Logger", embedded.Config{ID: "a", Ports: ports, Logger: &slog.Logger{}}},
		{"MetricsPath", embedded.Config{ID: "a", Ports: ports, MetricsPath: "/{"}},
		{"Registry", embedded.Config{ID: "a", Ports: ports, Registry: taken}},
		{"Registry", embedded.Config{ID: "a", Ports: ports, Registry: &prometheus.Registry{}}},
		{"Keyring", embedded.Config{ID: "a", Ports: ports, Keyring: &members.Keyring{}}},
		{"PeerCerts", embedded.Config{ID: "a", Ports: ports, PeerCerts: &secure.Certificates{}}},
		{"ClientCerts", embedded.Config{ID: "a", Ports: ports, ClientCerts: &secure.Certificates{}}},
		{"Data", embedded.Config{ID: "a", Ports: ports, Data: &datadir.Dir{}}},
	} {
		_, err := embedded.New(c.config)
		if wrong, ok := errors.AsType[*embedded.ConfigError](err); !ok || wrong.Field != c.field {
			t.Errorf("%v, want an error about %s", err, c.field)
		}
	}
}

func TestAdminPortWithoutTokens(t *testing.T) {
	for admin, want := range map[net.Listener]int{listen(): 200, harness.RemoteListener{Listener: listen()}: 403} {
		n, err := embedded.Run(t.Context(), embedded.Config{
			ID: "a", Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen(), Admin: admin}, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		for request, want := range map[string]int{
			"PUT /v1/limits/default": want, "DELETE /v1/keys/default?key=k": want, "GET /debug/pprof/": want, "GET /metrics": 200,
		} {
			method, path, _ := strings.Cut(request, " ")
			reply, err := harness.Do(t.Context(), method, "http://"+admin.Addr().String()+path, []byte(`{"unlimited":true}`), nil)
			if err != nil || reply.Status != want {
				t.Errorf("%s at %T: %d %s, %v, want %d", request, admin, reply.Status, reply.Body, err, want)
			}
		}
		if edited := n.Limits().Set().Resolve("default", "").Unlimited; edited != (want == 200) {
			t.Errorf("%T: the limit was edited: %t", admin, edited)
		}
		if err := n.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

func TestRedisModeWithoutJoinWarns(t *testing.T) {
	for _, c := range []struct {
		backend string
		join    []string
		warns   bool
	}{
		{embedded.BackendRedis, nil, true},
		{embedded.BackendRedis, []string{"127.0.0.1:1"}, false},
		{embedded.BackendCluster, nil, false},
	} {
		var log strings.Builder
		peer := listen()
		defer peer.Close()
		succeed(embedded.New(embedded.Config{
			ID: "a", Backend: c.backend, RedisURL: "redis://127.0.0.1:1", Join: c.join, Ports: embedded.Ports{Peer: peer},
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		}))
		warning := regexp.MustCompile(`level=WARN .*--join.*`).FindString(log.String())
		if strings.Contains(log.String(), "--join") != c.warns || (warning != "") != c.warns {
			t.Errorf("%s with the seeds %q logs %q", c.backend, c.join, &log)
		}
		if c.warns {
			golden.Text(t, "", warning)
		}
	}
}
