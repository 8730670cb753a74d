package redisstore

import (
	"crypto/tls"
	"crypto/x509"
	"net"
)

func tlsConfig(host string) *tls.Config {
	return &tls.Config{ServerName: host, MinVersion: tls.VersionTLS12}
}

// tlsSettings returns the settings for one connection. A node of a Redis Cluster may have a certificate for its own host, or one
// for the first host of the URL: managed clusters announce IP addresses, and share the certificate of their endpoint.
func (a address) tlsSettings() *tls.Config {
	host, _, _ := net.SplitHostPort(a.addr) // the dial will report an invalid address
	seed := a.tls.ServerName
	if host == seed {
		return a.tls
	}
	c := a.tls.Clone()
	if net.ParseIP(host) == nil {
		c.ServerName = host // for SNI
	}
	c.InsecureSkipVerify = true // verify below instead, since the built-in verification accepts only one name
	c.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0] // never empty on the client side
		options := x509.VerifyOptions{DNSName: host, Roots: c.RootCAs, Intermediates: x509.NewCertPool()}
		for _, cert := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}
		if leaf.VerifyHostname(seed) == nil {
			options.DNSName = seed
		}
		_, err := leaf.Verify(options)
		return err
	}
	return c
}
