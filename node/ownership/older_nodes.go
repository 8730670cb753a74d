package ownership

import "time"

// withholding is how long an owner may answer claims without a step towards a handover. One that decides offers a partition as
// soon as its replica is complete.
const withholding = 5 * time.Second

// isWithheld reports whether the owner of a partition has completed the replica here, and will not hand it over. A node of v0.4.0
// or older does that below its minimum, until it is replaced. A rollout replaces it only once this node is ready, so readiness
// cannot wait for the partition. This node has all its buckets, and answers for them as every other node does.
func (m *Machine) isWithheld(i int) bool {
	p := &m.parts[i]
	x := m.members[p.last.Boot]
	if x == nil || !x.in || !m.usable(x.Boot) {
		return false
	}
	copied := p.pass == x.Boot && p.version.Complete && p.version.Epoch == p.last
	return copied && x.answered-x.progressed >= withholding
}
