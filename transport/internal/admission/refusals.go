package admission

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/request"
)

// Refused records that a call with checks has failed, if its sender lacks a permission, and reports whether it did so. check is
// nil if it was not decoded.
func (g *Gate) Refused(api string, e identity.Evidence, check *request.Request, err error) bool {
	code := request.AsError(err).Code
	isRefusal := code == request.PermissionDenied || code == request.Unauthenticated
	if !isRefusal || check != nil && !g.isFromService(e, check) {
		return false
	}
	client, tokenErr := g.quiet.Admit(e)
	reason := reasonFor(e, client, tokenErr)
	g.config.Refusals.Add(refused.Call{From: client.Addr, API: api, Reason: reason, Credential: e.Authorization, Err: err})
	return true
}

// isFromService reports whether a service may have sent a check. A scanner knows no limit, and an end user behind a proxy sends
// no key.
func (g *Gate) isFromService(e identity.Evidence, r *request.Request) bool {
	hasKey := r.Key != nil || r.Keys != nil
	isProxied := len(e.ForwardedFor) > 0 || e.Passed
	switch defined := g.config.Refusals.Defined; {
	case isProxied && !hasKey:
		return false
	case r.Rate != nil || r.Quota != nil || r.Concurrent != nil || r.Window != nil:
		return true
	case r.Limit != "":
		return defined(r.Limit)
	case r.Limits != nil:
		return slices.ContainsFunc(r.Limits, defined)
	}
	return hasKey
}

// reasonFor explains a refusal, given the result of the sender's admission.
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
	if slices.ContainsFunc(limits, g.config.Refusals.Defined) {
		g.config.Refusals.Add(refused.Call{From: gateway, API: "HTTP", Reason: checkup.UntrustedGateway, Err: err})
	}
}

// RefusedEnvoy records the error of AdmitEnvoy.
func (g *Gate) RefusedEnvoy(callers *EnvoyCallers, e identity.Evidence, err error) {
	client, tokenErr := g.quiet.AdmitFrom(e, callers.networks())
	reason := reasonFor(e, client, tokenErr)
	if reason == checkup.Untrusted || reason == checkup.NoToken {
		reason = checkup.UntrustedEnvoy
	}
	g.config.Refusals.Add(refused.Call{From: client.Addr, API: "Envoy", Reason: reason, Credential: e.Authorization, Err: err})
}
