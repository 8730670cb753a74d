package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded"
	"github.com/tokenring/tokenring/transport/request"
)

// A site has the settings of one port of tokenring proxy.
type site struct {
	embedded.Proxy // its listener is set later, by listenForVisitors

	from       string
	namesLimit bool // Limits is not the default

	fromOrigin, toOrigin, limitOrigin string // for error messages
}

// A siteSetting is a setting that each port has.
type siteSetting struct {
	setting
	apply func(*site, string) error
}

var siteSettings = []siteSetting{
	{setting{name: "to", kind: "url",
		usage: "address of the application: http://host:port, https://host:port or unix:/path (default none)"}, (*site).setTarget},
	{setting{name: "from", kind: "address", value: "127.0.0.1:8077",
		usage: "listen address for visitors, or for the gateway in front"}, func(s *site, v string) error { return SetListen(&s.from, v) }},
	{setting{name: "limit", kind: "name,...", value: limits.DefaultName, list: true,
		usage: "names of the limits of each request; if one denies it, none counts it"}, (*site).setLimits},
	{setting{name: "counts", kind: "status,...", list: true,
		usage: "statuses of the responses that count, such as 401,403 or 2xx; other requests are refunded (default all)"}, (*site).setCounts},
	{setting{name: "cors-origins", kind: "origin,...", list: true,
		usage: "origins whose pages may read a denial, such as https://shop.example; * allows any page that sends no cookies (default none)"}, (*site).setOrigins},
	{setting{name: "timeout", kind: "duration", value: "60s",
		usage: "how long the proxy waits for the application's response headers, for an upload or download that has stalled, and at shutdown " +
			"for running requests"}, func(s *site, v string) error { return setDuration(&s.Timeout, v, 1, noMaximum) }},
}

// readSite reads the values whose names begin with prefix.
func readSite(all values, prefix string) (s site, err error) {
	originOf := func(name string) string {
		absent := "--" + name
		if prefix != "" {
			absent = all[prefix].origin + ": " + name
		}
		return cmp.Or(all[prefix+name].origin, absent)
	}
	for _, set := range siteSettings {
		g, ok := all[prefix+set.name]
		if !ok {
			g.value = set.value
		}
		if err := set.apply(&s, g.value); err != nil {
			return s, fmt.Errorf("%s: %w", originOf(set.name), err)
		}
	}
	_, s.namesLimit = all[prefix+"limit"]
	s.fromOrigin, s.toOrigin, s.limitOrigin = originOf("from"), originOf("to"), originOf("limit")
	return s, nil
}

const targetAllowed = "expected the application's address, such as http://127.0.0.1:3000, https://app.internal or unix:/run/app.sock"

func (s *site) setTarget(v string) error {
	u, err := url.Parse(v)
	switch {
	case v == "":
		return errors.New("is missing: " + targetAllowed)
	case err == nil && u.User != nil:
		return errors.New("has a user name, which the proxy would not send: " + targetAllowed)
	case err != nil || !hasAddress(u):
		return fmt.Errorf("%q is not valid: %s", v, targetAllowed)
	case u.RawQuery != "" || u.Fragment != "" || u.Scheme != "unix" && strings.Trim(u.Path, "/") != "":
		return fmt.Errorf("%q has a path or a query, but requests keep their own: expected %s://%s", v, u.Scheme, u.Host)
	}
	s.To = u
	return nil
}

func hasAddress(u *url.URL) bool {
	if u.Scheme == "unix" {
		return u.Host == "" && path.IsAbs(u.Path)
	}
	return defaultPorts[u.Scheme] != "" && input.ValidHost(u.Hostname()) && u.Host != "unix:" && input.ValidPort(portOf(u), 1)
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}

func portOf(u *url.URL) string { return cmp.Or(u.Port(), defaultPorts[u.Scheme]) }

func (s *site) setLimits(v string) error {
	s.Limits = entries(v)
	if len(s.Limits) == 0 || len(s.Limits) > request.MaxLimits {
		return fmt.Errorf("has %d names: expected 1 to %d", len(s.Limits), request.MaxLimits)
	}
	for i, name := range s.Limits {
		if !limits.ValidName(name) {
			return fmt.Errorf("%q is not the name of a limit: expected %s. A limits file belongs in --limits, and a rate in --rate", name, limits.NamesAllowed)
		}
		if slices.Contains(s.Limits[:i], name) {
			return fmt.Errorf("%q is named twice: expected each limit once", name)
		}
	}
	return nil
}

var statusPattern = regexp.MustCompile(`^[1-5](\d\d|xx)$`)

func (s *site) setCounts(v string) error {
	if v == "" {
		return nil
	}
	const want = "expected statuses such as 401,403, or classes such as 2xx"
	patterns := entries(strings.ToLower(v))
	if len(patterns) == 0 {
		return fmt.Errorf("%q has no status: %s", v, want)
	}
	for _, p := range patterns {
		if !statusPattern.MatchString(p) {
			return fmt.Errorf("%q is not a status: %s", p, want)
		}
	}
	s.Counts = func(status int) bool {
		text := strconv.Itoa(status)
		return slices.Contains(patterns, text) || slices.Contains(patterns, text[:1]+"xx")
	}
	return nil
}

// setOrigins stores the origins as browsers send them: in lower case, and without a default port or a final slash.
func (s *site) setOrigins(v string) error {
	for _, origin := range entries(strings.ToLower(v)) {
		if origin != "*" {
			origin = strings.TrimSuffix(origin, "/")
			u, err := url.Parse(origin)
			if err != nil || origin != u.Scheme+"://"+u.Host || u.Host == "" || strings.Contains(origin, "*") {
				return fmt.Errorf("%q is not an origin: expected a scheme and a host without a path or a wildcard, such as https://shop.example, or *", origin)
			}
			origin = strings.TrimSuffix(origin, ":"+defaultPorts[u.Scheme])
		}
		s.CORSOrigins = append(s.CORSOrigins, origin)
	}
	return nil
}

func (s *site) forwardsTo(other site) bool { return reaches(s.To, other.from) }

// reaches reports whether a connection to an application's address arrives at a listen address of this host.
func reaches(to *url.URL, listen string) bool {
	host, port, err := net.SplitHostPort(listen)
	if err != nil || to.Scheme == "unix" || port != portOf(to) {
		return false
	}
	bound := addressesOf(cmp.Or(host, "::"))
	return slices.ContainsFunc(addressesOf(to.Hostname()), func(a netip.Addr) bool {
		if slices.ContainsFunc(bound, netip.Addr.IsUnspecified) {
			return isOfThisHost(a)
		}
		return slices.Contains(bound, a) || a.IsUnspecified() && slices.ContainsFunc(bound, netip.Addr.IsLoopback)
	})
}

// addressesOf returns nil for a name that does not resolve, since the application may start later.
func addressesOf(host string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	all, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i := range all {
		all[i] = all[i].Unmap()
	}
	return all
}

func isOfThisHost(a netip.Addr) bool {
	own, _ := net.InterfaceAddrs() // without them, a loop shows with the first request
	return a.IsLoopback() || a.IsUnspecified() || slices.ContainsFunc(own, func(o net.Addr) bool {
		network, err := netip.ParsePrefix(o.String())
		return err == nil && network.Addr() == a
	})
}
