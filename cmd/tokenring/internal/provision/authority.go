package provision

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

const (
	day           = 24 * time.Hour
	authorityLife = 3650 * day
	certLife      = 365 * day
	// leastLife is how long a CA must still be valid to issue certificates. They expire no later than the CA, and nodes warn of a
	// certificate that expires soon.
	leastLife = 30 * day
	// backdating lets a host whose clock is behind accept a new certificate.
	backdating = day
)

// commonNames are in every certificate that a node presents to clients: the loopback names for commands on its own host, and
// "tokenring" for gateways that verify all nodes against a single server name.
var commonNames = []host{"localhost", "127.0.0.1", "::1", "tokenring"}

// A keyPair is a certificate and its private key, in PEM.
type keyPair struct{ cert, key []byte }

// An authority is a CA.
type authority struct {
	keyPair
	parsed tls.Certificate
}

// newAuthority creates a CA.
func newAuthority(cluster, purpose string, now time.Time) (*authority, error) {
	pair, err := sign(&x509.Certificate{
		Subject:               pkix.Name{Organization: []string{cluster}, CommonName: "Tokenring CA for " + purpose},
		NotBefore:             now.Add(-backdating),
		NotAfter:              now.Add(authorityLife),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}, nil)
	if err != nil {
		return nil, err
	}
	return parseAuthority(pair, now)
}

func parseAuthority(pair keyPair, now time.Time) (*authority, error) {
	parsed, err := tls.X509KeyPair(pair.cert, pair.key)
	if err != nil {
		return nil, err
	}
	if !parsed.Leaf.IsCA {
		return nil, errors.New("this is not a CA")
	}
	if end := parsed.Leaf.NotAfter; end.Sub(now) < leastLife {
		return nil, fmt.Errorf("the CA is valid only until %s: create new CAs in another --out, and replace the old ones",
			end.Format(time.DateOnly))
	}
	return &authority{pair, parsed}, nil
}

// expiry returns when a certificate that is issued now expires.
func (a *authority) expiry(now time.Time) time.Time {
	end := now.Add(certLife).UTC()
	if a.parsed.Leaf.NotAfter.Before(end) {
		return a.parsed.Leaf.NotAfter
	}
	return end
}

// issue returns a new key and a certificate for a host and further names.
func (a *authority) issue(h host, further []host, now time.Time, uses ...x509.ExtKeyUsage) (keyPair, error) {
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: h.id()},
		NotBefore:             now.Add(-backdating),
		NotAfter:              a.expiry(now),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           uses,
		BasicConstraintsValid: true,
	}
	for _, name := range distinct(slices.Concat([]host{h}, further)) {
		if ip := net.ParseIP(string(name)); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, string(name))
		}
	}
	return sign(template, a)
}

// sign creates a key and its certificate. Without an issuer, the certificate is self-signed.
func sign(template *x509.Certificate, issuer *authority) (keyPair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // the curve that all gateways accept
	if err != nil {
		return keyPair{}, fmt.Errorf("generate a key: %w", err)
	}
	parent, signer := template, any(key)
	if issuer != nil {
		parent, signer = issuer.parsed.Leaf, issuer.parsed.PrivateKey
	}
	certDER, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		return keyPair{}, fmt.Errorf("sign a certificate: %w", err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return keyPair{}, fmt.Errorf("encode a key: %w", err)
	}
	return keyPair{
		cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}),
		key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}),
	}, nil
}
