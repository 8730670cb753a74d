package admission

import (
	"cmp"
	"net/netip"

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
}

// AppendForGateway appends a check of each named limit for the client of a gateway. The key is the value of the
// header that the limit names, or else the address of the client.
func (g *Gate) AppendForGateway(to []node.Check, e identity.Evidence, sent Headers, names []string) ([]node.Check, error) {
	r, address := request.Request{Limits: names}, ""
	var digests []int // positions of the checks for which the client has sent a digest
	for i, name := range names {
		key := ""
		if header := g.config.Identify(name); header != "" {
			value := limits.CanonicalValue(header, string(sent.Peek(header)))
			key = g.config.Identity.NamedBy(header, e.Peer, value)
			if bucket.IsDigest(value) {
				digests = append(digests, len(to)+i)
			} else if value == "" && g.config.MissingHeader != nil {
				g.config.MissingHeader(name, header)
			}
		}
		if key == "" && address == "" {
			address = g.config.Identity.ResolveFor(e).Key()
		}
		r.Keys = append(r.Keys, cmp.Or(key, address))
	}
	to, err := r.Append(to, InProcess) // the node has chosen the keys, so the client needs no trust
	if err != nil {
		return to, err
	}
	for _, i := range digests {
		to[i].Literal = true
	}
	return to, nil
}
