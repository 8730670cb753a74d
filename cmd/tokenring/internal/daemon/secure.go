package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/secure"
)

// joinSettings are the settings that let only nodes with keys and certificates join the cluster. They are
// needed together: gossip keys protect the gossip port, and certificates protect the peer port.
var joinSettings = []string{"gossip-keys", "peer-cert", "peer-key", "peer-ca"}

// loadTokens reads the tokens file. With --require-secure, it returns an error
// if tokens would be sent in plain text.
func (s *Settings) loadTokens(all values) error {
	if s.TokensFile != "" {
		data, err := readFile(s.TokensFile)
		if err == nil {
			s.tokensSum = sumOf(data)
			s.Tokens, err = s.parseTokens(data)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", all["tokens"].origin, err)
		}
	}
	port := reachable("http", s.HTTP, "grpc", s.GRPC, "resp", s.RESP, "admin", s.Admin)
	if s.RequireSecure && s.Tokens != nil && (s.clients == nil || s.PlainHTTP) && port != "" {
		return fmt.Errorf("%s: access tokens would be sent to the --%s port in plain text: "+
			"expected --tls-cert and --tls-key, or addresses on 127.0.0.1",
			all["require-secure"].origin, port)
	}
	return nil
}

// parseTokens reads the contents of the tokens file. Errors begin with its name and the line.
func (s *Settings) parseTokens(data []byte) (*identity.Tokens, error) {
	tokens, err := identity.ParseTokens(data)
	if wrong, ok := errors.AsType[*input.LineError](err); ok {
		err = fmt.Errorf("%s:%d: %s", s.TokensFile, wrong.Line, wrong.Message)
	}
	return tokens, err
}

// watchTokens returns the watcher of the tokens file.
func (s *Settings) watchTokens(log *slog.Logger) *watcher {
	replace := func(data [][]byte) error {
		// Tokens with which the node would not start are refused here too.
		next, err := s.parseTokens(data[0])
		if err == nil {
			with := *s
			with.Tokens, with.Limits = next, nil // the limits were checked at the start, and may have a million overrides
			err = with.validate(nil)
		}
		if err != nil {
			return err
		}
		before := s.Tokens.Anonymous()
		err = s.Tokens.Replace(data[0])
		switch {
		case !before && s.Tokens.Anonymous():
			log.Warn("clients without a token may send checks from now on", "file", s.TokensFile)
		case !before && err == nil && s.Tokens.AnonymousUnsaid():
			log.Warn("the line anonymous: false is gone from the tokens file, so clients without a token may send checks "+
				"after the next start: put the line back", "file", s.TokensFile)
		}
		return err
	}
	return watchSecrets("tokens", []string{s.TokensFile}, s.tokensSum, log, replace, func() []any {
		return []any{"file", s.TokensFile, "tokens", s.Tokens.Count(), "anonymous", s.Tokens.Anonymous()}
	})
}

// watchGossipKeys returns the watcher of the file with the gossip keys.
func (s *Settings) watchGossipKeys(log *slog.Logger) *watcher {
	replace := func(data [][]byte) error { return s.Keyring.Reload(data[0]) }
	return watchSecrets("gossip keys", []string{s.GossipKeys}, s.keyringSum, log, replace,
		func() []any { return []any{"file", s.GossipKeys} })
}

// loadTLS reads the certificate for clients, and the CA that signs the certificates of trusted callers.
func (s *Settings) loadTLS(all values) error {
	names := []string{"tls-cert", "tls-key"}
	if s.TLSClientCA != "" {
		names = append(names, "tls-client-ca")
	}
	switch {
	case s.TLSCert == "" && s.TLSKey == "" && s.TLSClientCA == "":
		return nil
	case s.TLSCert == "" || s.TLSKey == "":
		return errors.New("--tls-cert and --tls-key are needed together, and --tls-client-ca needs both")
	}
	var err error
	if s.clients, err = readCertificates(all, secure.New, names...); err != nil || s.peers == nil {
		return err
	}
	return s.clients.nameFile(s.clients.KeepApart(s.peers.Certificates))
}

// loadSecurity reads the keys and certificates that nodes need to join. It returns an error if some are
// missing, or if --require-secure needs them.
func (s *Settings) loadSecurity(all values) error {
	var given, missing []string
	for _, name := range joinSettings {
		if all[name].value == "" {
			missing = append(missing, "--"+name)
		} else {
			given = append(given, all[name].origin)
		}
	}
	switch {
	case s.AcceptPlain && s.RequireSecure:
		return fmt.Errorf("%s: nodes without gossip keys could join, which %s forbids: expected only one of the two",
			all["accept-plain"].origin, all["require-secure"].origin)
	case len(given) == 0 && s.RequireSecure && s.openPort() != "":
		return fmt.Errorf("%s: other machines can reach the --%s port: expected %s, or addresses on 127.0.0.1",
			all["require-secure"].origin, s.openPort(), strings.Join(missing, ", "))
	case len(given) == 0:
		return nil
	case len(missing) > 0:
		return fmt.Errorf("%s: does not secure the cluster by itself: expected %s too", given[0], strings.Join(missing, ", "))
	}
	data, err := readFile(s.GossipKeys)
	if err != nil {
		return fmt.Errorf("%s: %w", all["gossip-keys"].origin, err)
	}
	s.keyringSum = sumOf(data)
	if s.Keyring, err = members.ParseKeyring(data); err != nil {
		return fmt.Errorf("%s: read %s: %w", all["gossip-keys"].origin, s.GossipKeys, err)
	}
	s.peers, err = readCertificates(all, secure.NewNode, "peer-cert", "peer-key", "peer-ca")
	return err
}

// openPort returns which port between nodes other machines can reach, gossip or peer, or "" if there is none.
func (s *Settings) openPort() string { return reachable("gossip", s.Gossip, "peer", s.Peer) }

// reachable gets pairs of a port's name and its address. It returns the first name whose address other
// machines can reach, or "" if there is none.
func reachable(ports ...string) string {
	for i := 0; i+1 < len(ports); i += 2 {
		if input.Exposed(ports[i+1]) {
			return ports[i]
		}
	}
	return ""
}

// securedPorts returns the ports whose traffic is encrypted, for the log.
func (s *Settings) securedPorts() string {
	var ports []string
	if s.peers != nil && !s.AcceptPlain {
		ports = append(ports, "gossip", "peer")
	}
	switch {
	case s.PlainHTTP:
		ports = append(ports, "grpc")
	case s.clients != nil:
		ports = append(ports, "http", "grpc", "admin")
		if s.RESP != "" {
			ports = append(ports, "resp")
		}
	}
	return cmp.Or(strings.Join(ports, ","), "none")
}
