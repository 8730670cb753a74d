// Package certs makes certificates for tests.
package certs

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// An Authority signs certificates.
type Authority struct {
	Lasts time.Duration // how long its certificates are valid; 0 is 24 h
	Addrs []net.IP      // addresses that its certificates are valid for, beside loopback
	Names []string      // DNS names that its certificates are valid for, beside localhost

	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// New returns a new authority.
func New(tb testing.TB) *Authority {
	tb.Helper()
	a := &Authority{}
	a.cert, a.key = a.issue(tb, "authority", true)
	return a
}

// Issue makes a certificate that is valid on loopback. It writes the certificate, its key and the certificate
// of the authority into a directory, replaces older ones there, and returns the names of the files.
func (a *Authority) Issue(tb testing.TB, dir, name string) (cert, key, ca string) {
	tb.Helper()
	own, secret := a.issue(tb, name, false)
	der, err := x509.MarshalPKCS8PrivateKey(secret)
	if err != nil {
		tb.Fatal(err)
	}
	write := func(file, kind string, data []byte) string {
		path := filepath.Join(dir, file)
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data}), 0o600); err != nil {
			tb.Fatal(err)
		}
		return path
	}
	return write("tls.crt", "CERTIFICATE", own.Raw), write("tls.key", "PRIVATE KEY", der), write("ca.crt", "CERTIFICATE", a.cert.Raw)
}

// issue makes a certificate. It signs itself if the authority has no certificate yet.
func (a *Authority) issue(tb testing.TB, name string, ca bool) (*x509.Certificate, *ecdsa.PrivateKey) {
	tb.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}
	serial, err := rand.Int(rand.Reader, big.NewInt(1<<62))
	if err != nil {
		tb.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: name}, IsCA: ca, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(cmp.Or(a.Lasts, 24*time.Hour)),
		DNSNames: append([]string{"localhost"}, a.Names...), IPAddresses: append([]net.IP{net.IPv4(127, 0, 0, 1)}, a.Addrs...),
	}
	if ca {
		template.KeyUsage = x509.KeyUsageCertSign // Python 3.13 and later require it
	}
	parent, signer := a.cert, a.key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		tb.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		tb.Fatal(err)
	}
	return cert, key
}
