package input

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// ValidHost reports whether s is an IP address or can be a host name.
func ValidHost(s string) bool {
	if _, err := netip.ParseAddr(s); err == nil {
		return true
	}
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return r <= ' ' || r >= 0x7f || strings.ContainsRune(`:/[]@?#,%"\`, r)
	})
}

// ValidPort reports whether s is a port number of at least lowest.
func ValidPort(s string, lowest uint64) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n >= lowest
}

// ValidServer reports whether s is a host:port that a client can connect to.
func ValidServer(s string) bool {
	host, port, err := net.SplitHostPort(s)
	return err == nil && ValidHost(host) && ValidPort(port, 1)
}

// IsLoopback reports whether a host is localhost or a loopback address.
func IsLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.Unmap().IsLoopback()
}

// Exposed reports whether other machines can reach a listen address, host:port. "" stands for no listener.
func Exposed(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return addr != "" && !IsLoopback(host)
}

// HeaderName returns an error if s cannot be the name of an HTTP header.
func HeaderName(s string) error {
	if s == "" || strings.ContainsFunc(s, func(r rune) bool {
		letter := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9')
		return !letter && !strings.ContainsRune("!#$%&'*+-.^_`|~", r)
	}) {
		return fmt.Errorf("%q is not the name of a header: expected one such as X-Forwarded-For, without a colon", s)
	}
	return nil
}
