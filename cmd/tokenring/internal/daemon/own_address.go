package daemon

import (
	"net"
	"net/netip"
	"slices"
)

// OwnAddresses returns where a node with these variables may listen, the most likely address first. usual is the default.
// There can be two addresses, since the variables do not show which command the container runs: ratelimit listens at PORT,
// and serve ignores it.
func OwnAddresses(environ []string, usual string) []string {
	// Errors are ignored: with an invalid variable, the node would not be running.
	if own, _ := ownVariables(environ); own["http"].value != "" {
		if host, port, err := net.SplitHostPort(own["http"].value); err == nil {
			return []string{Dialable(host, port)}
		}
	}
	r, err := readReference(environ)
	switch {
	case err != nil:
		return []string{usual}
	case referenceMarker(environ) != "":
		return slices.Compact([]string{Dialable(r.http.host, r.http.port), usual})
	}
	// Use PORT but ignore HOST: it may be meant for another program, and name a machine that must not get the access token.
	return slices.Compact([]string{usual, Dialable("", r.http.port)})
}

// Dialable returns the address at which a listener is reached from its own machine.
func Dialable(host, port string) string {
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = "127.0.0.1" // a listener at [::] also accepts IPv4
	}
	return net.JoinHostPort(host, port)
}
