package admin

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/handshake"
)

// renewals has the remedy for each file with a certificate that is ending.
var renewals = map[string]string{
	"peer-cert": renewCertificate,
	"tls-cert":  renewCertificate,
	"peer-ca": "Create a new CA with tokenring init. Add it to --peer-ca on every node, then replace the node certificates, " +
		"and then remove the old CA. Nodes reload the files.",
	"tls-client-ca": "Add a new CA to the file, and issue new client certificates from it. Remove the old CA once no caller uses it.",
}

const renewCertificate = "Issue a new one with tokenring init --renew or your own CA, and replace the file. Nodes reload it without a restart."

// onCertificates names the certificates that should have been renewed.
func (a *adviser) onCertificates(all []told) {
	for _, flag := range slices.Sorted(maps.Keys(renewals)) {
		if nodes, first := certificatesWith(all, flag, true); nodes != "" {
			a.add(checkCertificates, warning, renewals[flag], "A certificate in --%s has expired on %s, at %s, so new connections that rely on it fail.",
				flag, nodes, first)
		}
		if nodes, first := certificatesWith(all, flag, false); nodes != "" {
			a.add(checkCertificates, warning, renewals[flag], "A certificate in --%s expires soon on %s, at %s.", flag, nodes, first)
		}
	}
}

// certificatesWith lists the nodes on which the certificate of a flag is ending, and has expired or not. first is the earliest expiry.
func certificatesWith(all []told, flag string, expired bool) (nodes, first string) {
	var ids []string
	var ends []time.Time
	for _, t := range all {
		for _, c := range t.tls().Certificates {
			if c.Flag == flag && c.Ending && c.Expired == expired {
				ids, ends = append(ids, t.node), append(ends, c.Expires)
			}
		}
	}
	if len(ids) == 0 {
		return "", ""
	}
	return strings.Join(ids, ", "), slices.MinFunc(ends, time.Time.Compare).UTC().Format(time.RFC3339)
}

// tls returns an empty state for a node that has reported none.
func (t *told) tls() report.TLS {
	if t.TLS == nil {
		return report.TLS{}
	}
	return *t.TLS
}

// strayRepeats is how many connections may be closed without a request, beyond one on each node, and still be taken for a scanner
// or a timeout. The other causes are certain, and a gateway that fails open may retry only rarely, so each of those counts.
const strayRepeats = 2

// failedHandshakes are those of one port and cause, on all nodes.
type failedHandshakes struct {
	port, cause string
	count       int
	nodes, from []string
}

func (a *adviser) onHandshakes(all []told) {
	var kinds []*failedHandshakes
	for _, t := range all {
		for _, h := range t.tls().Failures {
			at := slices.IndexFunc(kinds, func(f *failedHandshakes) bool { return f.port == h.Port && f.cause == h.Cause })
			if at < 0 {
				at, kinds = len(kinds), append(kinds, &failedHandshakes{port: h.Port, cause: h.Cause})
			}
			f := kinds[at]
			f.count += h.Count
			f.nodes, f.from = append(f.nodes, t.node), append(f.from, h.From)
		}
	}
	for _, f := range kinds {
		what, do := handshake.Cause(f.cause).Explain()
		level := warning
		if handshake.Cause(f.cause) == handshake.Closed && f.count <= len(f.nodes)+strayRepeats {
			level, do = atEase, "None, unless the caller is yours. If it is: "+do
		}
		slices.Sort(f.from)
		a.add(checkHandshakes, level, do+" This clears a minute after the last failure.",
			"TLS handshakes fail on the %s port: %s (%d in the last five minutes, on %s, last from %s). Most callers then fail open.",
			f.port, what, f.count, strings.Join(f.nodes, ", "), strings.Join(slices.Compact(f.from), ", "))
	}
}
