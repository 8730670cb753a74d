package admission

import (
	"errors"
	"net/netip"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/request"
)

// MaxRecorded is how many refused checks of one batch are worth recording.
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

// RefusedGRPC records the error of Admit for a gRPC call or stream with checks.
func (g *Gate) RefusedGRPC(e identity.Evidence, isStream bool, err error) {
	call := g.refusedCall("gRPC", e, err)
	call.Stream = isStream
	g.config.Refusals.Add(call)
}

func (g *Gate) refusedCall(api string, e identity.Evidence, err error) refused.Call {
	client, tokenErr := g.quiet.Admit(e)
	return refused.Call{From: client.Addr, API: api, Reason: reasonFor(e, client, tokenErr), Credential: e.Authorization, Err: err}
}

// isFromService reports whether a service may have sent a check. An end user behind a proxy sends no key.
func isFromService(e identity.Evidence, r *request.Request) bool {
	hasKey := r.Key != nil || r.Keys != nil
	isInline := r.Rate != nil || r.Quota != nil || r.Concurrent != nil || r.Window != nil
	hasLimit := isInline || r.Limit != "" || r.Limits != nil
	isProxied := len(e.ForwardedFor) > 0 || e.Passed
	return hasKey || hasLimit && !isProxied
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
	if len(limits) > 0 {
		g.config.Refusals.Add(refused.Call{From: gateway, API: "HTTP", Reason: checkup.UntrustedGateway, Limits: limits, Err: err})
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
