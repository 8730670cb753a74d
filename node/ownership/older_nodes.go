package ownership

import "time"

// withheldAfter is how long an owner may keep responding to this node's requests for a partition without progress
// towards a handover, before isWithheld gives up on it. An owner that is deciding checks offers a partition as soon as
// the replica is complete.
const withheldAfter = 5 * time.Second

// isWithheld reports whether the owner of a partition has completed the replica on this node, but will not hand the
// partition over. A node of v0.4.0 or older behaves like that while it reaches fewer members than its MinNodes, until
// it is replaced. A rolling upgrade replaces it only once this node is ready, so readiness must not wait for the
// partition. That is safe: this node has all the partition's buckets, and serves its checks as every other node does.
func (m *Machine) isWithheld(i int) bool {
	p := &m.parts[i]
	x := m.members[p.latest.Boot]
	if x == nil || !x.inbound || !m.canSendTo(x.Boot) {
		return false
	}
	replicated := p.source == x.Boot && p.version.Complete && p.version.Epoch == p.latest
	return replicated && x.lastVerdictAt-x.lastProgressAt >= withheldAfter
}
