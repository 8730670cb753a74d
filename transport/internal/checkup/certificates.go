package checkup

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/report"
)

// renewals has the remedy for an expiring certificate, by the flag that names its file.
var renewals = map[string]string{
	"peer-cert": renewCertificate,
	"tls-cert":  renewCertificate,
	"peer-ca": "Create a new CA with tokenring init. Add it to --peer-ca on every node, then replace the node certificates, " +
		"and then remove the old CA. Nodes reload the files.",
	"tls-client-ca": "Add a new CA to the file, and issue new client certificates from it. Remove the old CA once no caller uses it.",
}

const renewCertificate = "Issue a new one with tokenring init --renew or your own CA, and replace the file. Nodes reload it without a restart."

// OfCertificates finds the certificates that have expired or expire soon, among those of each node id.
func OfCertificates(byNode map[string][]report.Certificate) (found Findings) {
	for _, flag := range slices.Sorted(maps.Keys(renewals)) {
		if nodes, first := certificatesWith(byNode, flag, true); nodes != "" {
			found.add(Certificates, Outage, renewals[flag], "A certificate in --%s has expired on %s, at %s, so new connections that rely on it fail.",
				flag, nodes, first)
		}
		if nodes, first := certificatesWith(byNode, flag, false); nodes != "" {
			found.add(Certificates, Fault, renewals[flag], "A certificate in --%s expires soon on %s, at %s.", flag, nodes, first)
		}
	}
	return found
}

// certificatesWith lists the nodes on which the certificate of a flag has expired or, if expired is false, expires
// soon. It also returns the earliest of their expiry times.
func certificatesWith(byNode map[string][]report.Certificate, flag string, expired bool) (nodes, first string) {
	var ids []string
	var ends []time.Time
	for node, all := range byNode {
		for _, c := range all {
			if c.Flag == flag && c.Ending && c.Expired == expired {
				ids = append(ids, node)
				ends = append(ends, c.Expires)
			}
		}
	}
	if len(ids) == 0 {
		return "", ""
	}
	return strings.Join(distinct(ids), ", "), slices.MinFunc(ends, time.Time.Compare).UTC().Format(time.RFC3339)
}

func (found *Findings) onCertificates(all []Report) {
	byNode := map[string][]report.Certificate{}
	for _, t := range all {
		byNode[t.Node] = t.tls().Certificates
	}
	found.addAll(OfCertificates(byNode))
}

// tls returns the node's TLS state, which is empty if the node has reported none.
func (t *Report) tls() report.TLS {
	if t.TLS == nil {
		return report.TLS{}
	}
	return *t.TLS
}

// FirstExpiry returns the earliest expiry of any certificate, or the zero time.
func FirstExpiry(all []Report) (first time.Time) {
	for _, t := range all {
		for _, c := range t.tls().Certificates {
			if first.IsZero() || c.Expires.Before(first) {
				first = c.Expires
			}
		}
	}
	return first
}
