package main

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/wait"
)

// The settings are flags, so health knows as little of them as of a settings file.
func TestHealthOnTheOwnHost(t *testing.T) {
	const withTLS = " --tls-cert tls/tls.crt --tls-key tls/tls.key"
	for name, flags := range map[string]string{
		"TLS":             withTLS,
		"mTLS":            withTLS + " --tls-client-ca other/ca.crt --admin 127.0.0.1:9082",
		"another address": withTLS + " --http 127.0.0.2:8080",
	} {
		inContainer(t, name, nil, func(t *testing.T) {
			issueInto(t, "tls")
			issueInto(t, "other")
			file(t, "limits.yaml", "limits: []\n")
			if healthy, _ := healthCheck(t); healthy {
				t.Fatal("healthy without a node")
			}
			log := runNode(t, "serve --limits limits.yaml"+flags)
			awaitHealthy(t)
			t.Setenv(caVariable, "other/ca.crt")
			awaitHealthy(t)
			if strings.Contains(log.String(), "handshake") {
				t.Error("the health check counts as a failed handshake")
			}
			if name == "another address" {
				file(t, "limits.yaml", "limits: [typo]\n")
				wait.For(t, patience, "health to mention the file", func() bool {
					healthy, output := healthCheck(t)
					return healthy && strings.HasPrefix(output, "ready, but the limits file is refused")
				})
			}
		})
	}
}
