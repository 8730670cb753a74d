package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// envoySiteLoad is the share of the slower system's throughput at which latency is measured. Envoy, the callers and the servers
// share the cores, and a request costs twice the CPU time at a low rate. So at half the throughput, a p99 only shows a queue.
const envoySiteLoad = 0.25

// throughEnvoy is F29: what a check adds to a request through a real Envoy, beside the reference server with Redis.
func (r *run) throughEnvoy(ctx context.Context) error {
	ours, theirs, err := r.lab.besideReference(ctx, "through-envoy", benchDomain())
	if err != nil {
		return err
	}
	defer theirs.stop()
	defer ours.stop()
	for _, keys := range [][]string{userKeys[:1], userKeys} {
		if err := r.envoySites(ctx, ours, theirs, keys); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) envoySites(ctx context.Context, ours, theirs *system, keys []string) error {
	c := contest{name: fmt.Sprintf("through Envoy, descriptors: %d", len(keys)), callers: 64, batch: 1}
	for _, site := range []struct {
		name    string
		service *system
		keys    []string
	}{{"tokenring", ours, keys}, {"reference", theirs, keys}, {"no check", ours, nil}} {
		envoy, addr, err := r.lab.envoy(ctx, site.service.grpc, site.keys)
		if err != nil {
			return err
		}
		defer envoy.stop()
		c.of = append(c.of, contestant{site.name, site.service, openSite(len(site.keys) > 0, addr), loadgen.KeysOf(users(envoyUsers))})
	}
	capacity, err := r.contest(ctx, c)
	if err != nil {
		return err
	}
	c.offered = envoySiteLoad * min(capacity.median("tokenring", rate), capacity.median("reference", rate))
	s, err := r.contest(ctx, c)
	if err != nil {
		return err
	}
	added := func(name string, what func(sample) float64) float64 {
		return s.median(name, what) - s.median("no check", what)
	}
	for _, k := range c.of {
		r.note("F29", c.name+", "+k.name+": requests per second", capacity.median(k.name, rate))
	}
	for _, k := range c.of[:2] {
		r.note("F29", fmt.Sprintf("at %.0f per second, %s: added p50, ms", c.offered, k.name), added(k.name, p50)/1e6)
		r.note("F29", "the same: added p99, ms", added(k.name, p99)/1e6)
	}
	r.atMost("F29", c.name+": added p99 to the reference server", added("tokenring", p99)/added("reference", p99), 0.7)
	return nil
}

// envoyApplication is a second listener, which stands for an application that takes no time.
const envoyApplication = `  - address: {socket_address: {address: 127.0.0.1, port_value: %d}}
    filter_chains:
    - filters:
      - name: application
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: application
          route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, direct_response: {status: 200}}]}]}
          http_filters: [{name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}]
`

// envoy starts Envoy with the shipped file. It sends some gRPC addresses a descriptor for each key, or without keys makes no call.
func (l *lab) envoy(ctx context.Context, services, keys []string) (p *process, addr string, err error) {
	shipped, err := os.ReadFile("docs/gateways/envoy-ratelimit.yaml")
	if err != nil {
		return nil, "", err
	}
	const endpoint = "{endpoint: {address: {socket_address: {address: %s, port_value: %s}}}}"
	var endpoints, actions []string
	for _, service := range services {
		host, port, _ := net.SplitHostPort(service)
		endpoints = append(endpoints, fmt.Sprintf(endpoint, host, port))
	}
	for _, key := range keys {
		actions = append(actions, "{actions: [{request_headers: {header_name: x-api-key, descriptor_key: "+key+"}}]}")
	}
	port := l.ports(2)
	text := strings.NewReplacer(
		fmt.Sprintf(endpoint, "tokenring", "8081"), strings.Join(endpoints, ", "), "domain: shop", "domain: "+envoyDomain, "timeout: 0.25s", "timeout: 5s",
		"0.0.0.0, port_value: 8000", fmt.Sprint("127.0.0.1, port_value: ", port), "port_value: 3000", fmt.Sprint("port_value: ", port+1),
		"  listeners:\n", "  listeners:\n"+fmt.Sprintf(envoyApplication, port+1),
	).Replace(string(shipped))
	text = regexp.MustCompile(`rate_limits:\n(?: +- actions.*\n)+`).ReplaceAllString(text, "rate_limits: ["+strings.Join(actions, ", ")+"]\n")
	name := fmt.Sprint("envoy-", port)
	config := filepath.Join(l.dir, name+".yaml")
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return nil, "", err
	}
	p, err = start(l.dir, name, nil, "envoy", "--disable-hot-restart", "--concurrency", "1", "--config-path", config)
	if err != nil {
		return nil, "", err
	}
	addr = fmt.Sprint("127.0.0.1:", port)
	if err := await(ctx, p, answers("http://"+addr)); err != nil {
		p.stop()
		return nil, "", err
	}
	return p, addr, nil
}
