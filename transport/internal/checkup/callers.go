package checkup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/report"
)

// Repeats is how many checks of a caller must be refused before tokenring doctor fails because of it. A misconfigured
// service keeps trying, whereas a port scanner does not.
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

// UntrustedProxy is the reason for a peer that forwards client addresses without being a trusted proxy. Only those addresses
// are refused, not its checks. The text names the flag, since an older node shows it without a remedy.
const UntrustedProxy = "not in --trusted-proxies"

var remedies = map[string]string{
	Untrusted:        "Add its address to --trusted-callers, or give it a token with the permission key or a client certificate.",
	Unidentified:     "Make its proxy send the caller's address, or give it a token with the permission key.",
	NoToken:          "Give it a token from --tokens, or a client certificate.",
	WrongToken:       "Give it a current token from --tokens: the token itself, not the path of a file.",
	WeakToken:        "Give its token the permission key in --tokens.",
	UntrustedGateway: "Add the gateway to --trusted-proxies.",
	UntrustedProxy:   "Add the gateway to --trusted-proxies.",
	UntrustedEnvoy:   "List the networks of all your Envoys in --envoy-callers (TOKENRING_ENVOY_CALLERS), or correct their token or client certificate.",
	NoCertificate:    "Give it a client certificate that the node accepts.",
}

// Remedy returns the advice for a refusal reason. An unknown reason, as from a newer node, gets generic advice.
func Remedy(reason string) string { return cmp.Or(remedies[reason], "See the node's log.") }

// OfRefused returns one finding about the refused callers of all nodes, which are given by node id, and one about untrusted
// proxies. If some were refused repeatedly, a finding is a Fault that names only those. Otherwise it is a Hint.
func OfRefused(byNode map[string][]report.RefusedCaller) (found Findings) {
	callers, proxies := map[string][]report.RefusedCaller{}, map[string][]report.RefusedCaller{}
	for node, all := range byNode {
		for _, c := range all {
			if c.Reason == UntrustedProxy {
				proxies[node] = append(proxies[node], c)
			} else {
				callers[node] = append(callers[node], c)
			}
		}
	}
	switch level, where, who, remedy := summarize(callers); {
	case level == Fault:
		found.add(Callers, Fault, remedy+" If a caller is not yours, block it. This clears a minute after the last refusal.",
			"Callers keep being refused on %s: %s. Most callers then fail open, so their requests are not limited.", where, who)
	case who != "":
		found.add(Callers, Hint, "None, unless a caller is yours. If it is: "+remedy, "A few checks were refused on %s: %s.", where, who)
	}
	switch level, where, who, remedy := summarize(proxies); {
	case level == Fault:
		found.add(Callers, Fault, remedy+" Never add an address that is not yours. This clears a minute after its last such request.",
			"An untrusted gateway keeps sending client addresses to %s: %s. They are ignored, so all its clients share one bucket.", where, who)
	case who != "":
		found.add(Callers, Hint, "None, unless the sender is your gateway. If it is: "+remedy,
			"The client address of a few requests was ignored on %s: %s.", where, who)
	}
	return found
}

// summarize returns the level of a finding about some callers, and the nodes, callers and remedies that it lists.
func summarize(byNode map[string][]report.RefusedCaller) (level Level, where, who, remedy string) {
	// Sum each caller's refusals over all nodes, since a client spreads its checks. Skip the first one on each node, or a
	// port scanner that visits every node once would look like a misconfigured service.
	repetitions := map[string]int{}
	level = Hint
	isService := func(c report.RefusedCaller) bool { return 1+repetitions[nameOf(c)] >= Repeats }
	for _, callers := range byNode {
		for _, c := range callers {
			repetitions[nameOf(c)] += c.Checks - 1
			if isService(c) {
				level = Fault
			}
		}
	}
	var nodes, names, do []string
	for node, callers := range byNode {
		for _, c := range callers {
			if level == Hint || isService(c) {
				nodes = append(nodes, node)
				names = append(names, nameOf(c))
				do = append(do, Remedy(c.Reason))
			}
		}
	}
	names = distinct(names)
	if len(names) > MaxCallers {
		names = append(names[:MaxCallers], "and others")
	}
	return level, strings.Join(distinct(nodes), ", "), strings.Join(names, ", "), strings.Join(distinct(do), " ")
}

func nameOf(c report.RefusedCaller) string {
	return fmt.Sprintf("%s (%s, %s)", c.From, c.API, c.Reason)
}

func distinct(all []string) []string { return slices.Compact(slices.Sorted(slices.Values(all))) }

func (found *Findings) onRefusedCallers(all []Report) {
	byNode := map[string][]report.RefusedCaller{}
	for _, t := range all {
		byNode[t.Node] = t.RefusedCallers
		if t.RefusedCallers == nil && t.Troubles[report.EnvoyCalls] > 0 { // an older release sends only a count, and no callers
			byNode[t.Node] = []report.RefusedCaller{{
				From: "one in the last five minutes, named in the log", API: "Envoy", Reason: UntrustedEnvoy, Checks: Repeats,
			}}
		}
	}
	found.addAll(OfRefused(byNode))
}

// onUnknownPlans warns of checks that name a plan (a named set of parameters, such as "pro") which their limit lacks.
// Such checks succeed, so their callers would not notice.
func (found *Findings) onUnknownPlans(all []Report) {
	if checks := problemsByLimit(all, report.UnknownPlan); len(checks) > 0 {
		found.add(Callers, Fault, "Add the plan with tokenring limits set NAME --plan PLAN, or correct its name in the caller or gateway.",
			"Checks name an unknown plan, so they get the limit's own parameters (%d in the last five minutes; limits: %s).",
			total(checks), listHighest(checks))
	}
}

// onIgnoredIdentify is no Fault, since an application may use the address on purpose, for visitors without the header.
func (found *Findings) onIgnoredIdentify(all []Report) {
	if checks := problemsByLimit(all, report.IgnoredIdentify); len(checks) > 0 {
		found.add(Callers, Doubt, "Unless these are visitors without the header, give the middleware a key that reads it.",
			"A limit with identify is counted by address, since only gateways and the proxy read that field (%d checks in the last five minutes; limits: %s).",
			total(checks), listHighest(checks))
	}
}
