package checkup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/report"
)

// Repeats is how often a mistake must recur before it needs action. A service repeats its mistake, and a scanner moves on.
const Repeats = 10

// MaxCallers is how many refused callers a finding names.
const MaxCallers = 5

// The reasons for which a caller is refused. Nodes send them to each other.
const (
	Untrusted        = "untrusted address"
	Unidentified     = "not identified by its proxy"
	NoToken          = "no token"
	WrongToken       = "unknown token"
	WeakToken        = "token without the permission"
	UntrustedGateway = "untrusted gateway"
	UntrustedEnvoy   = "untrusted Envoy"
	NoCertificate    = "no valid client certificate"
)

var remedies = map[string]string{
	Untrusted:        "Add its address to --trusted-callers, or give it a token with the permission key or a client certificate.",
	Unidentified:     "Make its proxy send the caller's address, or give it a token with the permission key.",
	NoToken:          "Give it a token from --tokens, or a client certificate.",
	WrongToken:       "Give it a current token from --tokens: the token itself, not the path of a file.",
	WeakToken:        "Give its token the permission key in --tokens.",
	UntrustedGateway: "Add the gateway to --trusted-proxies.",
	UntrustedEnvoy:   "List the networks of all your Envoys in --envoy-callers (TOKENRING_ENVOY_CALLERS), or correct their token or client certificate.",
	NoCertificate:    "Give it a client certificate that the node accepts.",
}

// Remedy says how to admit a caller that is refused for a reason, which may be one of a later release.
func Remedy(reason string) string { return cmp.Or(remedies[reason], "See the node's log.") }

// OfRefused returns one finding for all callers that nodes keep refusing.
func OfRefused(nodes string, callers []report.RefusedCaller) (found Findings) {
	var names, do []string
	for _, c := range callers {
		name := fmt.Sprintf("%s (%s, %s)", c.From, c.API, c.Reason)
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
		if !slices.Contains(do, Remedy(c.Reason)) {
			do = append(do, Remedy(c.Reason))
		}
	}
	if len(names) > MaxCallers {
		names = append(names[:MaxCallers], "and others")
	}
	if len(names) > 0 {
		found.add(Callers, Fault, strings.Join(do, " ")+" If a caller is not yours, block it. This clears a minute after the last refusal.",
			"Callers keep being refused on %s: %s. Most callers then fail open, so their requests are not limited.", nodes, strings.Join(names, ", "))
	}
	return found
}
