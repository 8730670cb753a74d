package admission

import (
	"errors"
	"net/netip"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/request"
)

// MaxRecorded is how many checks of one batch need to be passed to Refused. That many get the caller reported as misconfigured.
const MaxRecorded = checkup.Repeats

// Refused records a failed check if the cause is a missing permission, and reports whether it has recorded it. check is
// nil if it was not decoded.
func (g *Gate) Refused(api string, e identity.Evidence, check *request.Request, err error) bool {
	code := request.AsError(err).Code
	isRefusal := code == request.PermissionDenied || code == request.Unauthenticated
	if !isRefusal || check != nil && !isFromService(e, check) {
		return false
	}
	call := g.refusedCall(api, e, err)
	switch {
	case check == nil:
	case check.Limit != "":
		call.Limits = []string{check.Limit}
	default:
		call.Limits = check.Limits
	}
	g.config.Refusals.Add(call)
	return true
}

// RefusedGRPC records that Admit has refused the sender of a gRPC call or stream with err, so that operators are warned.
func (g *Gate) RefusedGRPC(e identity.Evidence, isStream bool, err error) {
	call := g.refusedCall("gRPC", e, err)
	call.Stream = isStream
	g.config.Refusals.Add(call)
}

func (g *Gate) refusedCall(api string, e identity.Evidence, err error) refused.Call {
	client, tokenErr := g.quiet.Admit(e)
	return refused.Call{From: client.Addr, API: api, Reason: reasonFor(e, client, tokenErr), Credential: e.Authorization, Err: err}
}

// isFromService guesses whether a check comes from a backend service, and not from an end user. It does if it names a
// key, or if it names a limit and has passed no proxy.
func isFromService(e identity.Evidence, r *request.Request) bool {
	hasKey := r.Key != nil || r.Keys != nil
	isInline := r.Rate != nil || r.Quota != nil || r.Concurrent != nil || r.Window != nil
	hasLimit := isInline || r.Limit != "" || r.Limits != nil
	isProxied := len(e.ForwardedFor) > 0 || e.Passed
	return hasKey || hasLimit && !isProxied
}

// reasonFor returns the reason to show operators for a refused request. client and err are the results of Admit.
func reasonFor(e identity.Evidence, client identity.Client, err error) string {
	switch {
	case err != nil && e.Authorization == "":
		return checkup.NoToken
	case errors.Is(err, identity.ErrToken):
		return checkup.WrongToken
	case err != nil || client.Bearer:
		return checkup.WeakToken
	case client.Doubt != nil:
		return checkup.Unidentified
	}
	return checkup.Untrusted
}

// RefusedGateway records the error of AdmitGateway for a request that names these limits.
func (g *Gate) RefusedGateway(gateway netip.Addr, limits []string, err error) {
	if len(limits) > 0 {
		g.config.Refusals.Add(refused.Call{From: gateway, API: "HTTP", Reason: checkup.UntrustedGateway, Limits: limits, Err: err})
	}
}

// watchUntrustedProxy records a peer that forwards a client's address without being a trusted proxy. Any visitor can
// send that header, so only a peer that keeps doing it makes tokenring doctor fail.
func (g *Gate) watchUntrustedProxy(e identity.Evidence) {
	if len(e.ForwardedFor) > 0 && !g.config.Identity.IsProxy(e.Peer) {
		g.config.Refusals.Add(refused.Call{From: e.Peer, API: "HTTP", Reason: checkup.UntrustedProxy})
	}
}

// RefusedEnvoy records the error of AdmitEnvoy.
func (g *Gate) RefusedEnvoy(callers *EnvoyCallers, e identity.Evidence, err error) {
	client, tokenErr := g.quiet.AdmitFrom(withoutOwnAddress(e), callers.networks())
	reason := reasonFor(e, client, tokenErr)
	if reason == checkup.Untrusted || reason == checkup.NoToken {
		reason = checkup.UntrustedEnvoy
	}
	g.config.Refusals.Add(refused.Call{From: client.Addr, API: "Envoy", Reason: reason, Credential: e.Authorization, Err: err})
}
