package admission

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// AdmitGateway returns an error if a gateway may not send checks for its clients.
func (g *Gate) AdmitGateway(gateway netip.Addr) error { return g.config.Identity.AdmitGateway(gateway) }

// Headers are those of the request that a gateway forwards.
type Headers interface {
	Peek(name string) []byte // the first value
	PeekAll(name string) [][]byte
}

// A GatewayRequest is the part of a check that a gateway chooses.
type GatewayRequest struct {
	Limits    []string
	MaxWaitMS *int64 // nil if it was not given
	DryRun    bool
}

// AppendForGateway appends a check of each named limit for the client of a gateway. The key is the value of the
// header that the limit names, or else the address of the client. Each limit has the plan from its own plan_from header.
//
// address is the client's address in key form, for the per-address cap on waiting requests. It is "" if the check
// cannot wait, or if the gateway has named no client.
func (g *Gate) AppendForGateway(
	to []node.Check, e identity.Evidence, sent Headers, asked GatewayRequest,
) (checks []node.Check, address string, err error) {
	g.watchUntrustedProxy(e)
	names := g.repeatAmbiguous(asked, e.Peer, sent)
	if len(names) > len(asked.Limits) {
		asked.MaxWaitMS = nil // a repeated header has added a second key, and a check with several keys cannot wait for tokens
	}
	r := request.Request{Limits: names, MaxWaitMS: asked.MaxWaitMS, DryRun: asked.DryRun}
	var client identity.Client
	var digests []int // indexes of the checks whose header value looks like a hashed key, and must not be taken for one
	for i, name := range names {
		key := ""
		if header := g.config.Identify(name); header != "" {
			value := limits.CanonicalValue(header, string(sent.Peek(header)))
			if i >= len(asked.Limits) {
				value = lastValue(header, sent)
			}
			key = g.naming.NamedBy(header, e.Peer, value)
			if bucket.IsDigest(value) && !isDigestOfLast(value, header, sent) {
				digests = append(digests, len(to)+i)
			} else if value == "" && g.config.MissingHeader != nil {
				g.config.MissingHeader(name, header)
			}
		}
		if address == "" && (key == "" || asked.MaxWaitMS != nil) {
			client = g.config.Identity.ResolveFor(e)
			address = client.Key()
		}
		r.Keys = append(r.Keys, cmp.Or(key, address))
	}
	first := len(to)
	to, err = r.Append(to, InProcess) // the node has chosen the keys, so the client needs no trust
	if err != nil {
		return to, "", err
	}
	for _, i := range digests {
		to[i].Literal = true
	}
	for i, name := range names {
		to[first+i].Identified = true
		to[first+i].Plan = g.planOf(name, e.Peer, sent)
		to[first+i].Itemized = len(names) > 1 // the response headers list each limit
	}
	if to[first].MaxWait == 0 || g.config.Identity.IsProxy(client.Addr) {
		address = ""
	}
	return to, address, nil
}

// repeatAmbiguous returns the limits of a request. It lists a limit twice if the client has repeated the header that identifies it,
// and the first and last values give different keys. The service behind the gateway may read either, so both are checked. Values
// that give the same key are checked once: a duplicate would be an error, and the gateway might fail open.
func (g *Gate) repeatAmbiguous(asked GatewayRequest, gateway netip.Addr, sent Headers) []string {
	names := slices.Clip(asked.Limits)
	for _, name := range asked.Limits {
		header := g.config.Identify(name)
		if header == "" || len(names) >= request.MaxLimits || len(sent.PeekAll(header)) < 2 {
			continue
		}
		first := limits.CanonicalValue(header, string(sent.Peek(header)))
		if g.naming.Named(gateway, first) != g.naming.Named(gateway, lastValue(header, sent)) {
			names = append(names, name)
		}
	}
	return names
}

// isDigestOfLast reports whether digest is the hash of the header's last value. Values that are too long for a key are hashed.
func isDigestOfLast(digest, header string, sent Headers) bool {
	last := lastValue(header, sent)
	return last != digest && bucket.KeyOf(last) == digest
}

func lastValue(header string, sent Headers) string {
	all := sent.PeekAll(header)
	return limits.CanonicalValue(header, string(all[len(all)-1]))
}

// unknownPlan replaces the plan (such as "pro") from a repeated or malformed header. No plan has this name, so the node
// treats and counts it as unknown. Returning an error instead would make gateways fail open.
const unknownPlan = "?"

// planOf returns the plan that a gateway names for a limit, or "".
//
// Other requests never take their plan from a header: a load balancer in front of /v1/check is a trusted proxy too,
// and forwards all headers of its clients.
func (g *Gate) planOf(limit string, gateway netip.Addr, sent Headers) string {
	if g.config.PlanFrom == nil {
		return ""
	}
	header := g.config.PlanFrom(limit)
	if header == "" || !g.config.Identity.IsProxy(gateway) {
		return ""
	}
	values := sent.PeekAll(header)
	if len(values) == 0 {
		return ""
	}
	// If the header is repeated, the client may have forged any of its values.
	if plan := string(values[0]); len(values) == 1 && request.ValidPlan(plan) {
		return plan
	}
	return unknownPlan
}
