package secure

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
)

func issue(t *testing.T, a *certs.Authority) [][]byte {
	t.Helper()
	cert, key, ca := a.Issue(t, t.TempDir(), "node")
	var files [][]byte
	for _, path := range []string{cert, key, ca} {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, data)
	}
	return files
}

func newCertificates(t *testing.T, files [][]byte) *Certificates {
	t.Helper()
	c, err := New(files...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// meet connects two nodes, and returns the error that each of them gets from the handshake.
func meet(t *testing.T, dialer, listener *tls.Config) (ofListener, ofDialer error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	answered := make(chan error, 1)
	go func() {
		far, err := l.Accept()
		if err == nil {
			defer far.Close()
			err = shake(far, tls.Server(far, listener))
		}
		answered <- err
	}()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	return shake(near, tls.Client(near, dialer)), <-answered
}

// shake sends a byte and waits for one, because a client hears only after its handshake that it was refused.
func shake(conn net.Conn, secured *tls.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		return err
	}
	if err := secured.Handshake(); err != nil {
		return err
	}
	if _, err := secured.Write([]byte("a")); err != nil {
		return err
	}
	_, err := secured.Read(make([]byte, 1))
	return err
}

func TestWhoIsANode(t *testing.T) {
	ours, others := certs.New(t), certs.New(t)
	a, b, stranger := newCertificates(t, issue(t, ours)), newCertificates(t, issue(t, ours)), newCertificates(t, issue(t, others))
	if x, y := meet(t, a.Between(), b.Between()); x != nil || y != nil {
		t.Errorf("two nodes: %v, %v", x, y)
	}
	if x, _ := meet(t, a.Between(), stranger.Between()); !errors.Is(x, ErrStranger) {
		t.Errorf("a stranger answers: %v", x)
	}
	trusting := stranger.Between()
	trusting.VerifyConnection = nil
	if _, y := meet(t, trusting, a.Between()); !errors.Is(y, ErrStranger) {
		t.Errorf("a stranger asks: %v", y)
	}
	trusting.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(tls.Certificate), nil }
	if _, y := meet(t, trusting, a.Between()); y == nil {
		t.Error("a node without a certificate was accepted")
	}

	alone, err := New(issue(t, ours)[:2]...)
	if err != nil {
		t.Fatal(err)
	}
	if x, _ := meet(t, alone.Between(), b.Between()); !errors.Is(x, ErrStranger) {
		t.Errorf("a node without authorities accepts another one: %v", x)
	}

	// An authority is replaced while connections are made with the same settings.
	between := a.Between()
	if err := a.Replace(issue(t, others)...); err != nil {
		t.Fatal(err)
	}
	if x, y := meet(t, between, stranger.Between()); x != nil || y != nil {
		t.Errorf("after the change: %v, %v", x, y)
	}
	if x, _ := meet(t, between, b.Between()); !errors.Is(x, ErrStranger) {
		t.Errorf("a node of before the change: %v", x)
	}
}

// Certificates that cannot be used are refused, and those in use stay.
func TestBadCertificates(t *testing.T) {
	a := certs.New(t)
	good, other := issue(t, a), issue(t, a)
	a.Lasts = -time.Minute
	expired := issue(t, a)
	c, err := NewNode(good...)
	if err != nil {
		t.Fatal(err)
	}
	clients := newCertificates(t, issue(t, certs.New(t)))
	if err := c.KeepApart(clients); err != nil {
		t.Fatal(err)
	}
	until := c.Expires()
	for _, bad := range []struct {
		of       *Certificates
		files    [][]byte
		at       int // the file that is wrong
		want     string
		recorded bool // false if the message has a date, or comes from crypto/tls
	}{
		{c, [][]byte{good[0], other[1], good[2]}, 1, "private key does not match", false},
		{c, [][]byte{nil, good[1], good[2]}, 0, "certificate", true},
		{c, expired, 0, "it is valid from", false},
		{c, [][]byte{good[0], good[1], good[1]}, 2, "line 1:", true},
		{c, [][]byte{good[0], good[1], issue(t, certs.New(t))[2]}, 0, "x509:", true},
		{clients, good, 2, "CA", true},
	} {
		err := bad.of.Replace(bad.files...)
		if fe, ok := errors.AsType[*FileError](err); !ok || fe.File != bad.at || !strings.Contains(err.Error(), bad.want) {
			t.Errorf("%v, want %s of file %d", err, bad.want, bad.at)
		}
		if bad.recorded && err != nil {
			own, _, _ := strings.Cut(err.Error(), ": x509:") // the rest depends on the version of Go
			golden.Text(t, bad.want, own)
		}
	}
	if err := c.Replace(good[0]); err == nil {
		t.Error("a certificate without a key is taken")
	}
	if c.Expires() != until {
		t.Error("the certificate has changed")
	}
}

// A certificate is due for renewal when a quarter of its life is left, or 20 days if its life is long.
func TestEnding(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct{ lasts, due time.Duration }{{day, 18 * time.Hour}, {365 * day, 345 * day}} {
		synctest.Test(t, func(t *testing.T) {
			a := certs.New(t)
			a.Lasts = c.lasts
			own := newCertificates(t, issue(t, a))
			if time.Sleep(c.due - time.Hour); own.Ending() {
				t.Errorf("one for %v is due too early", c.lasts)
			}
			if time.Sleep(2 * time.Hour); !own.Ending() {
				t.Errorf("one for %v is not due", c.lasts)
			}
		})
	}
}

// Nodes refuse a certificate whose authority has expired, even if the certificate itself is still valid.
func TestAuthorityEndsFirst(t *testing.T) {
	a := certs.New(t) // for a day
	a.Lasts = 48 * time.Hour
	c, err := NewNode(issue(t, a)...)
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(c.Expires()); left > 24*time.Hour {
		t.Errorf("it is good for %v, want that of its authority", left)
	}
}

// A peer that shows too many certificates is refused before their signatures are checked, both as a node and
// as a client, even if its own certificate is good.
func TestManyCertificates(t *testing.T) {
	files := issue(t, certs.New(t))
	c := newCertificates(t, files)
	for name, listener := range map[string]*tls.Config{"nodes": c.Between(), "clients": c.ForClients()} {
		for extra, good := range map[int]bool{mostShown - 1: true, mostShown: false} {
			many := c.current.Load().own
			for range extra {
				many.Certificate = append(many.Certificate[:len(many.Certificate):len(many.Certificate)], many.Certificate[0])
			}
			dialer := &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &many, nil }}
			_, err := meet(t, dialer, listener)
			if (err == nil) != good || !good && !strings.Contains(err.Error(), "were presented") {
				t.Errorf("%s: with %d certificates more: %v, want them refused: %t", name, extra, err, !good)
			}
		}
	}
}

// Clients may use TLS 1.2, with safe cipher suites, because some gateways know nothing newer. Nodes use TLS
// 1.3 alone.
func TestVersions(t *testing.T) {
	c := newCertificates(t, issue(t, certs.New(t)))
	of := func(most uint16, suites ...uint16) *tls.Config {
		return &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: most, CipherSuites: suites}
	}
	for _, test := range []struct {
		name   string
		client *tls.Config
		served bool
	}{
		{"1.3", of(tls.VersionTLS13), true},
		{"1.2", of(tls.VersionTLS12), true},
		{"1.2 with another suite", of(tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384), true},
		{"1.2 with padding", of(tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA), false},
		{"1.1", of(tls.VersionTLS11), false},
	} {
		if _, err := meet(t, test.client, c.ForClients()); (err == nil) != test.served {
			t.Errorf("a client with TLS %s: %v, want it served: %t", test.name, err, test.served)
		}
		if test.client.MaxVersion == tls.VersionTLS13 {
			continue
		}
		if _, err := meet(t, test.client, c.Between()); err == nil {
			t.Errorf("a node with TLS %s was let in", test.name)
		}
	}
}
