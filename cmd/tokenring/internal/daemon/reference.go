package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"strings"

	"github.com/tokenring/tokenring/input"
)

// ServeReference runs one node, configured by the variables of envoyproxy/ratelimit until ctx ends. It returns errors as
// Serve does.
func ServeReference(ctx context.Context, p Process) error {
	format := cmp.Or(logFormat(noFlags(), withPrefix(p.Environ)), getenv(p.Environ, "LOG_FORMAT"))
	return LogExit(jsonLogger(format, p.Stderr), loadAndServeReference(ctx, p))
}

func loadAndServeReference(ctx context.Context, p Process) error {
	r, err := readReference(p.Environ)
	if err != nil {
		return err
	}
	s, err := r.load(p.Environ, p.Hostname)
	if err != nil {
		return err
	}
	log := s.logger(p.Stderr)
	captureLibraries(log)
	s.standing = &standingWarnings{}
	s.standing.set("variables", log, func(log warner) { r.warn(&s, log) })
	s.admitPodNetworks(log)
	if s.EnvoyConfig == "" {
		if s.client, err = r.newRulesClient(log); err != nil {
			return err
		}
		s.client.Start()
		defer s.client.Close()
		if !r.force && !s.client.wait(ctx) {
			return nil
		}
	}
	return serve(ctx, s, p, log)
}

// load returns the settings of the node. Variables of serve win over those of envoyproxy/ratelimit.
func (r *reference) load(environ []string, hostname func() (string, error)) (Settings, error) {
	own, all, err := r.collect(environ)
	if err != nil {
		return Settings{}, err
	}
	s := Settings{
		withoutValue: withoutValue(noFlags(), withPrefix(environ)), GRPCSocket: r.socket, MergeDomains: r.merge, AwaitRules: true,
	}
	s.collect = func() (values, error) {
		_, all, err := r.collect(environ)
		return all, err
	}
	if own["grpc"].value != "" {
		s.GRPCSocket = ""
	}
	s.portNames = map[string]string{"--http": "PORT", "--grpc": "GRPC_PORT", "--admin": "DEBUG_PORT", "--metrics": "PROMETHEUS_ADDR"}
	s.MaxConnAge = r.maxAge
	s.MaxAgeGrace = r.ageGrace
	s.MetricsPath = r.metricsPath
	service := r.envoy
	s.Envoy = &service
	// A certificate from GRPC_SERVER_TLS_CERT leaves the ports for health checks and Prometheus on plain HTTP. One from
	// TOKENRING_TLS_CERT encrypts those too, as with serve.
	s.PlainHTTP = all["tls-cert"].origin == "GRPC_SERVER_TLS_CERT"
	if s.PlainHTTP && r.clientCA != "" {
		service.Certified = certified(r.clientName)
	}
	return s.atStart(all, hostname)
}

// collect reads the settings from the environment. own has only those from TOKENRING_ variables. all also has those from the
// variables of envoyproxy/ratelimit, which have lower precedence.
func (r *reference) collect(environ []string) (own, all values, err error) {
	own, err = ownVariables(environ)
	if err != nil {
		return nil, nil, err
	}
	all, err = r.values(own)
	if err != nil {
		return nil, nil, err
	}
	maps.Copy(all, own)
	return own, all, nil
}

// values translates the variables of envoyproxy/ratelimit into settings of serve. own has the settings from TOKENRING_
// variables.
func (r *reference) values(own values) (values, error) {
	debug := cmp.Or(r.debug.host, "127.0.0.1")
	if !r.mayDebug(own) {
		debug = "127.0.0.1"
	}
	all := values{
		"http":  {net.JoinHostPort(r.http.host, r.http.port), "PORT"},
		"grpc":  {net.JoinHostPort(r.grpc.host, r.grpc.port), "GRPC_PORT"},
		"admin": {net.JoinHostPort(debug, r.debug.port), "DEBUG_PORT"},

		LogLevelName: {r.level.String(), "LOG_LEVEL"},
	}
	if r.json {
		all[LogFormatName] = given{"json", "LOG_FORMAT"}
	}
	if r.usePrometheus {
		all["metrics"] = given{r.prometheus, "PROMETHEUS_ADDR"}
	}
	if r.configType == rulesInFiles {
		all["envoy-config"] = given{filepath.Join(r.root, r.subdirectory, r.below), "RUNTIME_ROOT"}
	}
	if !r.useTLS || own["tls-cert"].value != "" {
		return all, nil
	}
	if r.cert == "" || r.key == "" {
		return nil, errors.New("GRPC_SERVER_USE_TLS: expected GRPC_SERVER_TLS_CERT and GRPC_SERVER_TLS_KEY too")
	}
	all["tls-cert"], all["tls-key"] = given{r.cert, "GRPC_SERVER_TLS_CERT"}, given{r.key, "GRPC_SERVER_TLS_KEY"}
	if r.clientCA != "" {
		all["tls-client-ca"] = given{r.clientCA, "GRPC_CLIENT_TLS_CACERT"}
	}
	return all, nil
}

// mayDebug reports whether the debug port may listen on DEBUG_HOST. Operators can change limits there, so other machines
// need a token.
func (r *reference) mayDebug(own values) bool {
	return r.debug.host == "" || input.IsLoopback(r.debug.host) || own["tokens"].value != ""
}

// certified returns a function that requires a client certificate for name. The TLS handshake has already verified the
// chain.
func certified(name string) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) == 0 {
			return errors.New("the caller has presented no client certificate")
		}
		return checkName(s.PeerCertificates[0], name)
	}
}

// checkName returns an error if a certificate is not for a name, which may also be a URI such as
// spiffe://cluster.local/ns/default/sa/envoy. With "", every name will do.
func checkName(cert *x509.Certificate, name string) error {
	for _, uri := range cert.URIs {
		if uri.String() == name {
			return nil
		}
	}
	if name == "" {
		return nil
	}
	if err := cert.VerifyHostname(name); err != nil {
		return fmt.Errorf("check name in certificate: %w", err)
	}
	return nil
}

// warn logs what differs from envoyproxy/ratelimit.
func (r *reference) warn(s *Settings, log warner) {
	if len(r.ignored) > 0 {
		log.Warn("variables were ignored, since they have no effect here", "variables", strings.Join(r.ignored, ","))
	}
	if r.useTLS && r.clientCA != "" && !s.PlainHTTP {
		log.Warn("callers need no client certificate, since TOKENRING_TLS_CERT replaces the TLS variables of envoyproxy/ratelimit: "+
			"unset it to require one", "ignored", "GRPC_CLIENT_TLS_CACERT")
	}
	if len(s.Join) == 0 {
		log.Warn("each replica counts alone: set TOKENRING_JOIN to a DNS name that resolves to all of them, " +
			"such as that of a headless Service and the port, ratelimit-nodes:7946")
	}
	if host, _, _ := net.SplitHostPort(s.Admin); r.debug.host != "" && host != r.debug.host {
		log.Warn("the debug port is only open to this machine, since operators can change limits there: "+
			"for others, set TOKENRING_TOKENS to a file with an admin or read token", "address", s.Admin, "DEBUG_HOST", r.debug.host)
	}
}
