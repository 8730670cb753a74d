package main

import (
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/tokenring/tokenring/test/support/wait"
)

// Each way to start the image runs the service that its variables ask for, and passes the image's health check.
func TestImageCommands(t *testing.T) {
	const warning = "Envoy's rate limit service is off"
	for _, c := range []struct {
		name, line string
		environ    []string
		http       string // where the node listens
		envoy      codes.Code
		warns      bool
	}{
		{"no command", "serve", []string{"RUNTIME_ROOT=.", "REDIS_URL=redis:6379", "PORT=9000"}, "127.0.0.1:9000", codes.OK, false},
		{"host", "ratelimit", []string{"RUNTIME_ROOT=.", "HOST=127.0.0.2", "PORT=9000"}, "127.0.0.2:9000", codes.OK, false},
		{"only PORT", "ratelimit", []string{"TOKENRING_ENVOY_CONFIG=config", "PORT=9000"}, "127.0.0.1:9000", codes.OK, false},
		{"own port", "ratelimit", []string{"RUNTIME_ROOT=.", "PORT=9000", "TOKENRING_HTTP=[::]:9001"}, "127.0.0.1:9001", codes.OK, false},
		{"platform", "serve", []string{"PORT=9000"}, "127.0.0.1:8080", codes.Unimplemented, false},
		{"own rules", "serve", []string{"RUNTIME_ROOT=gone", "PORT=9000", "TOKENRING_ENVOY_CONFIG=config"}, "127.0.0.1:8080", codes.OK, false},
		{"flags", "serve --id a", []string{"RUNTIME_ROOT=.", "PORT=9000"}, "127.0.0.1:8080", codes.Unimplemented, true},
	} {
		inContainer(t, c.name, nil, func(t *testing.T) {
			log := runNode(t, c.line, c.environ...)
			awaitHealthy(t)
			if healthy, output := healthCheck(t, "--addr", c.http); !healthy {
				t.Errorf("at %s: %s", c.http, output)
			}
			if healthy, _ := healthCheck(t, "--addr", "127.0.0.1:1"); healthy {
				t.Error("variables win over --addr")
			}
			if got := newWorker(t, "127.0.0.1").call(t.Context(), t); got != c.envoy {
				t.Errorf("Envoy gets %v, want %v", got, c.envoy)
			}
			if warns := strings.Contains(log.String(), warning); warns != c.warns {
				t.Errorf("warns: %t, want %t", warns, c.warns)
			}
		})
	}
	inContainer(t, "another program at PORT", nil, func(t *testing.T) {
		l, err := net.Listen("tcp", "127.0.0.1:9000")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go http.Serve(l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		t.Setenv("PORT", "9000")
		if healthy, output := healthCheck(t); healthy || !strings.Contains(output, "nothing listens at 127.0.0.1:8080") {
			t.Errorf("without a node: %s", output)
		}
	})
}

// With HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED, a node is ready only while it has a domain.
func TestUnreadyWithoutDomain(t *testing.T) {
	inContainer(t, "files come and go", nil, func(t *testing.T) {
		awaitUnready := func() {
			wait.For(t, patience, "the node to lack a domain", func() bool {
				healthy, output := healthCheck(t)
				return !healthy && strings.Contains(output, "no domain")
			})
		}
		move := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		move("config/shop.yaml", "shop.yaml")
		runNode(t, "ratelimit", "RUNTIME_ROOT=.", "HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED=true")
		awaitUnready()
		move("shop.yaml", "config/shop.yaml")
		awaitHealthy(t)
		move("config/shop.yaml", "shop.yaml")
		awaitUnready()
	})
}
