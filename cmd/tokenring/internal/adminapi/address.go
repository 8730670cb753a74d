package adminapi

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
)

// A Port is one of the ports of a node, and the way in which users give its address.
type Port struct {
	Name     string // what error messages call the port
	Flag     string
	Variable string // the environment variable with serve's listen address; used if Flag is not given
	Default  string
}

// The ports that commands call.
var (
	HTTP  = Port{"HTTP", "addr", daemon.Variable("http"), "127.0.0.1:8080"}
	GRPC  = Port{"gRPC", "addr", daemon.Variable("grpc"), "127.0.0.1:8081"}
	Admin = Port{"admin", "admin", daemon.Variable("admin"), "127.0.0.1:8082"}
)

// At returns a client for this port of the node at addr.
func (p Port) At(addr string) *Client { return &Client{Addr: addr, port: p} }

// ImpliedAddr returns the address in the port's variable, or else the default. A listen address such as :8082 or
// 0.0.0.0:8082 means this machine.
func (p Port) ImpliedAddr() (string, error) {
	value := os.Getenv(p.Variable)
	if value == "" {
		return p.Default, nil
	}
	if err := SetAddress(&value, value); err != nil {
		return "", fmt.Errorf("%s: %w", p.Variable, err)
	}
	host, port, _ := net.SplitHostPort(value) // was validated
	return daemon.Dialable(host, port), nil
}

// SetAddress validates the host:port of a node and stores it. For a URL, the error says what to write instead.
func SetAddress(to *string, v string) error {
	if scheme, _, found := strings.Cut(v, "://"); found {
		return fmt.Errorf("%q is not an address: omit %s://, and for TLS set %s to the CA file",
			v, scheme, daemon.CAVariable)
	}
	return daemon.SetListen(to, v)
}

// Command returns "tokenring ARGS" for users to copy. It adds --admin if the command would otherwise call another address than
// this client does.
func (c *Client) Command(args string) string {
	// If the variable is invalid, implied is empty, so the flag is added.
	if implied, _ := Admin.ImpliedAddr(); c.port == Admin && c.Addr != implied {
		args += " --" + c.port.Flag + " " + c.Addr
	}
	return "tokenring " + args
}

// onAdminHost returns the client's port on the host in TOKENRING_ADMIN. It returns "" unless the client calls its default
// address, and the variable names another host.
func (c *Client) onAdminHost() string {
	admin, err := Admin.ImpliedAddr()
	if err != nil || c.port == Admin || c.Addr != c.port.Default {
		return ""
	}
	host, _, _ := net.SplitHostPort(admin) // both addresses are valid
	defaultHost, port, _ := net.SplitHostPort(c.Addr)
	if host == defaultHost || host == "localhost" {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// local reports whether the address is on this machine.
func (c *Client) local() bool {
	host, _, _ := net.SplitHostPort(c.Addr)
	return host == "" || input.IsLoopback(host)
}

// Token returns the access token, without the line end that it may have if it was read from a file. There is no flag
// for it, since all users of the machine can read the flags of a process.
func Token() string { return strings.TrimSpace(os.Getenv(daemon.TokenVariable)) }

// TLS returns the TLS settings for requests, or nil for plain text. TLS is used if TOKENRING_CA names a CA file, except
// for an admin port on this machine, which also accepts plain text.
//
// In the container of a node, a command often has the node's variables. If they include a certificate, the local HTTP
// port needs TLS, and without a CA file its certificate is not verified.
func (c *Client) TLS() (*tls.Config, error) {
	ca := os.Getenv(daemon.CAVariable)
	hasOwnCertificate := os.Getenv(daemon.Variable("tls-cert")) != "" && c.local()
	isLocalAdminPort := c.port == Admin && c.local()
	expectsTLS := ca != "" || hasOwnCertificate
	switch {
	case c.own == ownTLS:
		return &tls.Config{InsecureSkipVerify: true}, nil
	case c.ownCertificate != nil && ca == "":
		return pinned(c.ownCertificate), nil
	case c.own == ownPlain || isLocalAdminPort || !expectsTLS:
		return nil, nil
	case ca == "":
		return &tls.Config{InsecureSkipVerify: true}, nil
	}
	data, err := os.ReadFile(ca)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", daemon.CAVariable, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("%s: there is no certificate in %s: expected PEM", daemon.CAVariable, ca)
	}
	return &tls.Config{RootCAs: roots}, nil
}
