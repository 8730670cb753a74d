package kubernetes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"math/big"
	"testing"
	"time"
)

// secrets returns the secrets that testdata/all.yaml names, with the keys that values.yaml describes.
func secrets(t *testing.T) map[string]map[string]string {
	t.Helper()
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	nodes, clients := certificate(t), certificate(t)
	return map[string]map[string]string{
		"tokenring-gossip":    {"gossip.keys": base64.StdEncoding.EncodeToString(key) + "\n"},
		"tokenring-nodes":     nodes,
		"tokenring-clients":   {"tls.crt": clients["tls.crt"], "tls.key": clients["tls.key"]},
		"tokenring-authority": {"ca.crt": clients["ca.crt"]},
		"redis":               {"url": "redis://127.0.0.1:1"}, // which no limit uses
		"tokenring-tokens": {"tokens.yaml": "anonymous: true\n" +
			"tokens: [{name: api, token: " + base64.RawURLEncoding.EncodeToString(key) + ", may: [check, read]}]\n"},
	}
}

// certificate returns a certificate with its key and its authority.
func certificate(t *testing.T) map[string]string {
	t.Helper()
	template := func(n int64, authority bool) *x509.Certificate {
		return &x509.Certificate{
			SerialNumber: big.NewInt(n), Subject: pkix.Name{CommonName: "tokenring"}, NotBefore: time.Now().Add(-time.Hour),
			NotAfter: time.Now().Add(time.Hour), IsCA: authority, BasicConstraintsValid: authority, DNSNames: []string{"tokenring"},
		}
	}
	authorityKey, key := newKey(t), newKey(t)
	authority := template(1, true)
	authority.KeyUsage = x509.KeyUsageCertSign
	signed := func(c *x509.Certificate, public *ecdsa.PublicKey) string {
		der, err := x509.CreateCertificate(rand.Reader, c, authority, public, authorityKey)
		if err != nil {
			t.Fatal(err)
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{
		"ca.crt":  signed(authority, &authorityKey.PublicKey),
		"tls.crt": signed(template(2, false), &key.PublicKey),
		"tls.key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
	}
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}
