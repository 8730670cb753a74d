package secure

import (
	"bytes"
	"crypto/x509"
	"slices"
	"time"
)

// Expires returns when the certificate expires, or for a node, its CA if that is earlier.
func (c *Certificates) Expires() time.Time { return c.current.Load().expires }

// Ending reports whether the certificate should have been renewed by now: less than 20 days are left, or less
// than a quarter of its lifetime if that is shorter. Programs that renew certificates do so earlier, when 30 days
// or a third of the lifetime are left.
func (c *Certificates) Ending() bool {
	i := c.current.Load()
	return isEnding(i.own.Leaf.NotBefore, i.expires)
}

func isEnding(from, until time.Time) bool {
	return time.Until(until) < min(20*24*time.Hour, until.Sub(from)/4)
}

// An Expiry says when the first certificate of a file expires.
type Expiry struct {
	At     time.Time // zero if there is no such file
	Ending bool      // by the rule of Certificates.Ending
}

// Expiries returns the expiry of the certificate, and the earliest expiry of the relevant CAs. For a node certificate,
// those are its issuers, since every node reports its own chain. For client ports, they are all client CAs, except
// those that the file also has in a renewed version.
func (c *Certificates) Expiries() (own, ca Expiry) {
	i := c.current.Load()
	if c.ofNode {
		return expiryOf(i.shown[:1]), expiryOf(i.issuers)
	}
	isRenewed := func(old *x509.Certificate) bool {
		return slices.ContainsFunc(i.authorities, func(a *x509.Certificate) bool {
			return a.NotAfter.After(old.NotAfter) && bytes.Equal(a.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo)
		})
	}
	return expiryOf(i.shown), expiryOf(slices.DeleteFunc(slices.Clone(i.authorities), isRenewed))
}

func expiryOf(list []*x509.Certificate) Expiry {
	if len(list) == 0 {
		return Expiry{}
	}
	first := firstToExpire(list)
	return Expiry{first.NotAfter, isEnding(first.NotBefore, first.NotAfter)}
}

func firstToExpire(list []*x509.Certificate) *x509.Certificate {
	return slices.MinFunc(list, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
}
