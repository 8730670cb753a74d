package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/envoy/xds"
)

// A rulesClient gets the rules for Envoy from an xDS server. It starts before the node, which may have to wait for
// the first rules.
type rulesClient struct {
	client  *xds.Client
	watcher *watcher // of the certificates; nil without TLS
	server  string
	merge   bool
	first   chan struct{} // is closed when there are rules

	mu     sync.Mutex
	rules  *rules.Set   // nil if there are none yet
	reader *rulesReader // nil as long as there is no node
}

func (r *reference) newRulesClient(log *slog.Logger) (*rulesClient, error) {
	c := &rulesClient{server: r.xds.Addr, merge: r.merge, first: make(chan struct{})}
	config := r.xds
	config.Apply, config.Logger = c.apply, log
	if r.xdsTLS {
		t, err := r.newXDSCertificates()
		if err != nil {
			return nil, err
		}
		config.TLS, c.watcher = t.config(), t.watch(log)
	}
	c.client = xds.New(config)
	return c, nil
}

func (c *rulesClient) Start() {
	c.client.Start()
	if c.watcher != nil {
		c.watcher.Start()
	}
}

func (c *rulesClient) Close() {
	if c.watcher != nil {
		c.watcher.Close()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.client.Close(ctx) // fails only if it takes too long, and then the process ends anyway
}

// wait returns when there are rules. It returns false if ctx ends before.
func (c *rulesClient) wait(ctx context.Context) bool {
	select {
	case <-c.first:
		return true
	case <-ctx.Done():
		return false
	}
}

// apply replaces all rules with those from the xDS server. Its caller, the xDS client, logs a returned error.
func (c *rulesClient) apply(domains []*rules.Domain) error {
	set, err := rules.New(domains, c.merge)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		if c.reader != nil {
			c.reader.reloads.fail()
		}
		return err
	}
	if c.rules == nil {
		close(c.first)
	}
	c.rules = set
	if c.reader != nil {
		c.reader.use(set)
	}
	return nil
}

// passTo delivers the current rules, and all later ones, to r.
func (c *rulesClient) passTo(r *rulesReader) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reader = r
	if c.rules != nil {
		r.use(c.rules)
	}
}

// xdsCertificates are for the connection with the xDS server. They are read again when their files change.
type xdsCertificates struct {
	host, name string  // the host to dial, and the name that the server's certificate must have
	files      []given // the certificate and its key, the CA certificate, or all three
	sum        [sha256.Size]byte
	current    atomic.Pointer[xdsIdentity]
}

type xdsIdentity struct {
	own         tls.Certificate // empty if the server needs none
	authorities *x509.CertPool  // nil for the system's CAs
}

func (r *reference) newXDSCertificates() (*xdsCertificates, error) {
	host, _, _ := net.SplitHostPort(r.xds.Addr)
	c := &xdsCertificates{host: host, name: cmp.Or(r.xdsName, host)}
	switch {
	case r.xdsCert != "" && r.xdsKey != "":
		c.files = append(c.files, given{r.xdsCert, "CONFIG_GRPC_XDS_CLIENT_TLS_CERT"}, given{r.xdsKey, "CONFIG_GRPC_XDS_CLIENT_TLS_KEY"})
	case r.xdsCert+r.xdsKey != "":
		return nil, errors.New("CONFIG_GRPC_XDS_CLIENT_TLS_CERT and CONFIG_GRPC_XDS_CLIENT_TLS_KEY are needed together")
	}
	if r.xdsAuthority != "" {
		c.files = append(c.files, given{r.xdsAuthority, "CONFIG_GRPC_XDS_SERVER_TLS_CACERT"})
	}
	var data [][]byte
	for _, f := range c.files {
		text, err := readFile(f.value)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.origin, err)
		}
		data = append(data, text)
	}
	c.sum = sumOf(data...)
	return c, c.replace(data)
}

// replace parses the contents of the files and switches to them. After an error, the previous certificates stay in use.
func (c *xdsCertificates) replace(data [][]byte) error {
	next := &xdsIdentity{}
	if len(data) > 1 {
		var err error
		if next.own, err = tls.X509KeyPair(data[0], data[1]); err != nil {
			return fmt.Errorf("%s: read %s: %w", c.files[0].origin, c.files[0].value, err)
		}
	}
	if len(data)%2 == 1 {
		last := c.files[len(data)-1]
		next.authorities = x509.NewCertPool()
		if !next.authorities.AppendCertsFromPEM(data[len(data)-1]) {
			return fmt.Errorf("%s: read %s: there is no certificate: expected PEM", last.origin, last.value)
		}
	}
	c.current.Store(next)
	return nil
}

func (c *xdsCertificates) watch(log *slog.Logger) *watcher {
	if len(c.files) == 0 {
		return nil
	}
	var paths []string
	for _, f := range c.files {
		paths = append(paths, f.value)
	}
	return watchSecrets("certificates", paths, c.sum, log, c.replace, func() []any { return []any{"for", "the xDS server"} })
}

// config returns the TLS settings. tls.Config.RootCAs cannot be reloaded, so verify replaces the built-in verification.
func (c *xdsCertificates) config() *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS12,
		ServerName:           c.host,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current.Load().own, nil },
		InsecureSkipVerify:   true,
		VerifyConnection:     c.verify,
	}
}

func (c *xdsCertificates) verify(s tls.ConnectionState) error {
	options := x509.VerifyOptions{Roots: c.current.Load().authorities, Intermediates: x509.NewCertPool()}
	for _, link := range s.PeerCertificates[1:] {
		options.Intermediates.AddCert(link)
	}
	if _, err := s.PeerCertificates[0].Verify(options); err != nil {
		return fmt.Errorf("verify certificate of xDS server: %w", err)
	}
	return checkName(s.PeerCertificates[0], c.name)
}
