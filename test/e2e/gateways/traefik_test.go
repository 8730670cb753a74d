//go:build linux

package gateways

import (
	"fmt"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/transport/embedded"
)

// Traefik keeps an idle connection for each check that it admits, and admits no more than a node accepts.
func TestTraefikBoundsAndKeepsItsConnections(t *testing.T) {
	var file struct {
		HTTP struct {
			Routers     map[string]struct{ Middlewares []string }
			Middlewares map[string]struct {
				InFlight struct{ Amount int } `yaml:"inFlightReq"`
			}
			Transports map[string]struct {
				Idle int `yaml:"maxIdleConnsPerHost"`
			} `yaml:"serversTransports"`
		}
	}
	if err := yaml.Unmarshal([]byte(readDoc(t, "gateways/traefik-site.yml")), &file); err != nil {
		t.Fatal(err)
	}
	first := file.HTTP.Routers["tokenring"].Middlewares[0]
	admitted, idle := file.HTTP.Middlewares[first].InFlight.Amount, file.HTTP.Transports["tokenring"].Idle
	if accepted := embedded.DefaultConfig().MaxConns; admitted < 1 || admitted > accepted {
		t.Errorf("the middleware %s admits %d checks at once, expected 1 to %d", first, admitted, accepted)
	}
	if idle < max(1, admitted) {
		t.Errorf("Traefik keeps %d idle connections for %d checks at once", idle, admitted)
	}
}

// The file of v0.6.0 makes Traefik's internal router append 127.0.0.1, which a node that does not trust it takes for the client.
func TestNodeWarnsOfLoopbackClients(t *testing.T) {
	const proxy = "127.0.0.9"
	for trusted, warns := range map[string]bool{proxy: true, proxy + ",127.0.0.1": false} {
		node := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--trusted-proxies", trusted}}).Nodes()[0]
		for i := range 100 {
			if i%2 == 0 { // a probe on Traefik's host, which is no reason for a warning
				sendRaw(t, proxy, node.HTTP, "GET /v1/authorize/default;dry_run=true", "X-Forwarded-For: 127.0.0.1, 127.0.0.1")
			}
			sendRaw(t, proxy, node.HTTP, "GET /v1/authorize/default", fmt.Sprintf("X-Forwarded-For: 198.51.100.%d, 127.0.0.1", i))
		}
		if warned := node.CountLogged(`level=WARN .*`+proxy+` .* 127.0.0.1 .*Traefik`) > 0; warned != warns {
			t.Errorf("trusting %s, the node has warned: %v", trusted, warned)
		}
	}
}
