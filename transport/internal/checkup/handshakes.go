package checkup

import (
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/internal/handshake"
)

// toleratedStrays is how many handshakes, beyond one per affected node, may fail for one of the strayCauses before
// operators are warned: a port scanner or a timeout can cause those. Any other failed handshake shows a
// misconfiguration, and gets a warning at once, since a gateway that fails open may retry only rarely.
const toleratedStrays = 2

var strayCauses = []handshake.Cause{handshake.Closed, handshake.UnexpectedTLS, handshake.Other}

// failedHandshakes sums up the failed TLS handshakes of all nodes for one port and one cause.
type failedHandshakes struct {
	port, cause string
	count       int
	nodes, from []string
}

func (found *Findings) onHandshakes(all []Report) {
	var kinds []*failedHandshakes
	for _, t := range all {
		for _, h := range t.tls().Failures {
			if handshake.Cause(h.Cause) == handshake.NoClientCert && t.RefusedCallers != nil {
				continue // onRefusedCallers reports it
			}
			at := slices.IndexFunc(kinds, func(f *failedHandshakes) bool { return f.port == h.Port && f.cause == h.Cause })
			if at < 0 {
				at = len(kinds)
				kinds = append(kinds, &failedHandshakes{port: h.Port, cause: h.Cause})
			}
			f := kinds[at]
			f.count += h.Count
			f.nodes = append(f.nodes, t.Node)
			f.from = append(f.from, h.From)
		}
	}
	for _, f := range kinds {
		what, do := handshake.Cause(f.cause).Explain()
		level := Fault
		if slices.Contains(strayCauses, handshake.Cause(f.cause)) && f.count <= len(f.nodes)+toleratedStrays {
			level, do = Hint, "None, unless the caller is yours. If it is: "+do
		}
		slices.Sort(f.from)
		found.add(Handshakes, level, do+" This clears a minute after the last failure.",
			"TLS handshakes fail on the %s port: %s (%d in the last five minutes, on %s, last from %s). Most callers then fail open.",
			f.port, what, f.count, strings.Join(f.nodes, ", "), strings.Join(slices.Compact(f.from), ", "))
	}
}
