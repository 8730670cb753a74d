package members

import (
	"strings"

	"github.com/hashicorp/memberlist"
)

// The delegates are the record, with the methods that memberlist calls.
type (
	metaDelegate  record
	eventDelegate record
	admission     record
)

func (d *metaDelegate) NodeMeta(limit int) []byte {
	// Start has made sure that the metadata fits. Later changes add a few bytes at most.
	data, err := (*record)(d).encode(limit)
	if err != nil {
		return nil
	}
	return data
}

func (d *metaDelegate) GetBroadcasts(int, int) [][]byte   { return nil }
func (d *eventDelegate) NotifyJoin(n *memberlist.Node)    { (*record)(d).put(n) }
func (d *eventDelegate) NotifyUpdate(n *memberlist.Node)  { (*record)(d).put(n) }
func (d *eventDelegate) NotifyLeave(n *memberlist.Node)   { (*record)(d).remove(n) }
func (d *admission) NotifyAlive(n *memberlist.Node) error { return (*record)(d).admit(n) }

func (d *admission) NotifyMerge(nodes []*memberlist.Node) error {
	r, refusal := (*record)(d), error(nil)
	id, _, _ := strings.Cut(r.name(), "@")
	for _, n := range nodes { // all of them, since any may outrank this node
		// Memberlist lists departed nodes for some seconds, and their protocol versions no longer matter. Nor do those of an
		// earlier run of this node, once another member was refused.
		if !isLiving(n) || refusal != nil && strings.HasPrefix(n.Name, id+"@") {
			continue
		}
		if err := r.admit(n); err != nil {
			refusal = err
		}
	}
	if refusal != nil {
		return refusal
	}
	return r.exchanged(nodes)
}
