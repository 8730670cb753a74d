package ownership

import "time"

// withholding is how long an owner may answer claims without a step towards a handover. One that decides offers a partition as
// soon as its replica is complete.
const withheldAfter = 5 * time.Second

// isWithheld reports whether the owner of a partition has completed the replica here, and will not hand it over. A node of v0.4.0
// or older does that below its minimum, until it is replaced. A rollout replaces it only once this node is ready, so readiness
// cannot wait for the partition. This node has all its buckets, and answers for them as every other node does.
func (m *Machine) isWithheld(i int) bool {
	p := &m.parts[i]
	x := m.members[p.latest.Boot]
	if x == nil || !x.inbound || !m.canSendTo(x.Boot) {
		return false
	}
	replicated := p.source == x.Boot && p.version.Complete && p.version.Epoch == p.latest
	return replicated && x.lastVerdictAt-x.lastProgressAt >= withheldAfter
}
