// Package secure keeps the certificates by which nodes and clients recognise each other, and returns the TLS
// settings that use them.
//
// Certificates can be replaced while they are in use: each handshake uses the current ones, and connections
// that are already open go on.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package secure

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrStranger is wrapped by the error about a node that has no certificate from a trusted CA.
var ErrStranger = errors.New("no certificate from a CA of this cluster")

var errNone = errors.New("there is no certificate: expected PEM")

// A FileError says what is wrong with one of the files.
type FileError struct {
	File int // 0 is the certificate, 1 its key, 2 the CA file
	Err  error
}

func (e *FileError) Error() string { return e.Err.Error() }
func (e *FileError) Unwrap() error { return e.Err }

// Certificates are a certificate with its key, and the CAs that verify the other end of a connection.
type Certificates struct {
	current atomic.Pointer[identity]
	ofNode  bool          // other nodes verify the certificate against the same CAs
	apart   *Certificates // must share no CA with these certificates; may be nil
}

// An identity is what was read from one set of files. It never changes.
type identity struct {
	own         tls.Certificate
	expires     time.Time // when the certificate expires, or for a node, its CA if that is earlier
	shown       []*x509.Certificate
	issuers     []*x509.Certificate // for a node, the issuers in the verified chain that expires last
	authorities []*x509.Certificate
	pool        *x509.CertPool // the CAs; nil if others need no certificate
}

// New returns certificates from the contents of PEM files: a certificate, its key and, optionally, the CAs that verify the other end.
func New(files ...[]byte) (*Certificates, error) {
	c := &Certificates{}
	return c, c.Replace(files...)
}

// NewNode is New for a node's peer certificate, which must be valid for the given CAs.
func NewNode(files ...[]byte) (*Certificates, error) {
	c := &Certificates{ofNode: true}
	return c, c.Replace(files...)
}

// KeepApart makes sure that c and other never have a CA in common, even after later calls of Replace. It must be called
// before either of them is replaced.
func (c *Certificates) KeepApart(other *Certificates) error {
	c.apart, other.apart = other, c
	return c.current.Load().apartFrom(other)
}

// Replace is New for certificates that are in use. If it returns an error, they stay as they were.
func (c *Certificates) Replace(files ...[]byte) error {
	next, shown, err := read(files)
	if err == nil && c.ofNode {
		err = next.proveNode(shown)
	}
	if err == nil {
		err = next.apartFrom(c.apart)
	}
	if err == nil {
		c.current.Store(next)
	}
	return err
}

// read parses the PEM files. shown is the chain that this process presents: the leaf and any intermediates.
func read(files [][]byte) (i *identity, shown []*x509.Certificate, err error) {
	if len(files) < 2 || len(files) > 3 {
		return nil, nil, fmt.Errorf("%d files: expected a certificate, a key and optionally a CA", len(files))
	}
	shown, text, err := chainOf(files[0])
	if err != nil {
		return nil, nil, &FileError{0, err}
	}
	keys, _ := blocksOf(files[1]) // X509KeyPair reports a key whose end is missing
	for _, k := range keys {
		if k.kind == "ENCRYPTED PRIVATE KEY" || bytes.Contains(k.text, []byte("\nProc-Type: 4,ENCRYPTED")) {
			return nil, nil, &FileError{1, k.fail("is encrypted: expected a key without a passphrase, as openssl pkey writes it")}
		}
	}
	own, err := tls.X509KeyPair(text, joined(keys))
	if err != nil {
		return nil, nil, &FileError{1, err}
	}
	now := time.Now()
	if now.After(own.Leaf.NotAfter) || now.Before(own.Leaf.NotBefore) {
		return nil, nil, &FileError{0, fmt.Errorf("it is valid from %v to %v", own.Leaf.NotBefore, own.Leaf.NotAfter)}
	}
	i = &identity{own: own, expires: own.Leaf.NotAfter, shown: shown}
	if len(files) == 3 {
		if i.authorities, err = authoritiesOf(files[2]); err != nil {
			return nil, nil, &FileError{2, err}
		}
		i.pool = poolOf(i.authorities)
	}
	return i, shown, nil
}

func poolOf(list []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range list {
		pool.AddCert(cert)
	}
	return pool
}

// proveNode verifies the certificate as other nodes would, and records when its chain expires.
func (i *identity) proveNode(shown []*x509.Certificate) error {
	chains, err := i.verify(shown, x509.ExtKeyUsageAny)
	if err != nil {
		return &FileError{0, fmt.Errorf("other nodes would refuse it: %w", err)}
	}
	i.expires = time.Time{}
	for _, chain := range chains {
		if first := firstToExpire(chain); first.NotAfter.After(i.expires) {
			i.expires, i.issuers = first.NotAfter, chain[1:]
		}
	}
	return nil
}

// apartFrom returns an error if the other certificates have a CA with the same public key. It compares keys because a
// renewed CA often keeps its key.
func (i *identity) apartFrom(other *Certificates) error {
	if other == nil {
		return nil
	}
	for _, a := range i.authorities {
		for _, b := range other.current.Load().authorities {
			if bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo) {
				return &FileError{2, fmt.Errorf("%v would sign both nodes and clients: expected a separate CA for each", a.Subject)}
			}
		}
	}
	return nil
}

// Between returns the mTLS settings for both ends of a connection between nodes. Host names are not verified, since nodes find
// each other by address. Any certificate from the CAs is thus accepted as a node, so they must sign only node certificates.
func (c *Certificates) Between() *tls.Config {
	t := c.settings()
	t.ClientAuth = tls.RequireAnyClientCert
	t.InsecureSkipVerify = true // names are not checked; verify checks everything else
	t.VerifyConnection = c.verify
	return t
}

// safeSuites are the cipher suites of TLS 1.2 that have forward secrecy, and no padding that attacks could
// use.
var safeSuites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// ForClients returns the TLS settings for client ports. If there are CAs, a client certificate is optional, but must be valid if it is
// presented. Clients may use TLS 1.2, since some gateways support nothing newer (nginx before 1.23.4, and Envoy by default).
func (c *Certificates) ForClients() *tls.Config {
	t := c.settings()
	t.MinVersion, t.CipherSuites = tls.VersionTLS12, safeSuites
	t.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		i := c.current.Load()
		if i.pool == nil {
			return nil, nil // there are no client CAs, so keep the settings t, which request no client certificate
		}
		withClientCerts := t.Clone()
		withClientCerts.ClientAuth, withClientCerts.ClientCAs = tls.RequestClientCert, i.pool
		withClientCerts.VerifyConnection = func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return nil
			}
			_, err := i.verify(s.PeerCertificates, x509.ExtKeyUsageClientAuth)
			return err
		}
		return withClientCerts, nil
	}
	return t
}

// Known reports whether a client has presented a certificate. With the settings of ForClients, that certificate has been verified.
func Known(s tls.ConnectionState) bool { return len(s.PeerCertificates) > 0 }

func (c *Certificates) settings() *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &c.current.Load().own, nil },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.current.Load().own, nil },
		// Session resumption is off, since it would let a client or node reconnect without presenting its certificate again.
		SessionTicketsDisabled: true,
	}
}

// verify returns an error if the other node has no certificate from one of the CAs.
func (c *Certificates) verify(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return fmt.Errorf("verify certificate: %w: there is none", ErrStranger)
	}
	if _, err := c.current.Load().verify(s.PeerCertificates, x509.ExtKeyUsageAny); err != nil {
		return fmt.Errorf("verify certificate: %w: %w", ErrStranger, err)
	}
	return nil
}

// mostShown bounds the length of the chain that the other end may present. crypto/x509 would check up to a hundred
// signatures, which takes half a second, before it rejects a chain.
const mostShown = 4

// verify returns the chains from the leaf shown[0] to the CAs. The rest of shown are intermediates.
func (i *identity) verify(shown []*x509.Certificate, use x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	if len(shown) > mostShown {
		return nil, fmt.Errorf("%d certificates were presented: expected at most %d", len(shown), mostShown)
	}
	authorities := i.pool
	if authorities == nil {
		// With nil, crypto/x509 would trust the system's CAs, from which anybody can get a certificate.
		authorities = x509.NewCertPool()
	}
	return shown[0].Verify(x509.VerifyOptions{
		Roots: authorities, Intermediates: poolOf(shown[1:]), KeyUsages: []x509.ExtKeyUsage{use},
	})
}
