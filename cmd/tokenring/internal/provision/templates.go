package provision

import (
	"fmt"
	"strconv"
	"strings"
)

const (
	httpPort   = "8080"
	grpcPort   = "8081"
	adminPort  = "8082"
	gossipPort = "7946"
	peerPort   = "7947"
)

const configTemplate = `# Settings of one node. Fields have the names of the flags in "tokenring serve --help".
# Check changes with "tokenring validate", and restart the node to apply them.
paths-relative-to: file

# The data directory belongs to these two names, so keep them.
id: %q
cluster: %q

advertise: %q
%s
# Remote requests to the admin port need TLS and an access token.
%s
# Usage is saved beside this file, or in /var/lib/tokenring by the packaged service. "data" overrides both.
default-data: data

# Reloaded when it changes. Keep it identical on all nodes.
limits: limits.yaml

# Refuses edits, limits files and resets that would erase billed usage. Set it on all nodes.
%s

# Only nodes with the gossip key and a certificate from the peer CA can join.
require-secure: true
gossip-keys: gossip.keys
peer-cert: peer.crt
peer-key: peer.key
peer-ca: peer-ca.crt

# Callers need TLS and an access token.
tls-cert: tls.crt
tls-key: tls.key
tokens: tokens.yaml

# Gateways and load balancers, which report the client's address and need no token.
#trusted-proxies: [127.0.0.0/8, "::1/128", 10.0.0.5]

# Availability zone of this host. Set it on all nodes or on none.
#zone: eu-west-1a
`

const protectSetting = "protect-usage: true"

// configOf returns the settings file of one of the hosts.
func (c *cluster) configOf(h host, all []host) []byte {
	protection := protectSetting
	if !c.protectsUsage {
		protection = "#" + protection // commented out instead of false, since earlier releases reject this field
	}
	return fmt.Appendf(nil, configTemplate, h.id(), c.name, h, membership(all), listeners(h), protection)
}

// membership returns the settings that depend on the other hosts.
func membership(all []host) string {
	var seeds []string
	for _, h := range all {
		seeds = append(seeds, strconv.Quote(h.at(gossipPort)))
	}
	lines := "join: [" + strings.Join(seeds, ", ") + "]\n"
	if least := minNodes(len(all)); least > 0 {
		lines += fmt.Sprintf("min-nodes: %d\n", least)
	}
	return lines
}

// listeners returns the listen addresses. Nodes on loopback share a machine, so each binds only its own address.
func listeners(h host) (lines string) {
	var bound host
	if h.isLoopback() {
		bound = host(h.canonical())
	}
	for _, l := range [][2]string{{"http", httpPort}, {"grpc", grpcPort}, {"admin", adminPort}, {"gossip", gossipPort}, {"peer", peerPort}} {
		lines += fmt.Sprintf("%s: %q\n", l[0], bound.at(l[1]))
	}
	return lines
}

const tokensTemplate = `# Reloaded when it changes. Keep it identical on all nodes.
anonymous: false
tokens:
  - {name: callers, token: %q, may: [key]}
  - {name: operator, token: %q, may: [read]}
  - {name: admin, token: %q, may: [admin, key]}
`

const starterLimits = `# Reloaded when it changes. Keep it identical on all nodes, and check it with "sudo tokenring validate FILE".
limits:
  - name: default # applies to checks that name no limit
    rate: 1/s
    burst: 10

  - name: api # a billed quota: "tokenring usage api" exports its usage
    quota: 1000/month
    plans:
      pro: {quota: 100000/month}
    keep_usage: 32d # keeps the previous month for invoices
    on_failure: deny # denies checks while a key's owner is unavailable; set your clients to fail closed too
`
