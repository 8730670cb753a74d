package admin

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/optional"
)

// A MemberList is the response to GET /v1/members.
type MemberList struct {
	Members []Member `json:"members"`
	// BrokenLinks are the connections to other members that fail or are slow. By default they are those of the
	// responding node, and with ?links=all those of all nodes that it reaches.
	BrokenLinks []report.BrokenLink `json:"broken_links,omitempty"`
	// SlowMembers are the members that keep responding late, as seen by the same nodes as BrokenLinks.
	SlowMembers []report.SlowMember `json:"slow_members,omitempty"`
}

// A Member is a node, as seen by the responding node.
type Member struct {
	ID         string `json:"id"`
	State      string `json:"state"`
	Addr       string `json:"addr"`       // the address of its peer port
	Partitions int    `json:"partitions"` // how many partitions it owns
	Self       bool   `json:"self"`       // this member is the responding node
	Protocol   int    `json:"protocol"`   // the highest protocol version that both it and the responding node support
	Secured    bool   `json:"secured"`    // the member has gossip keys and a peer certificate

	Zone string `json:"zone,omitempty"` // its availability zone
	// Version is the version of the member's binary. It is set only with ?links=all, which queries the members, and
	// only if the member has responded.
	Version string `json:"version,omitempty"`
}

// firstRelease is the only release that cannot report its version.
const firstRelease = "v0.1.0"

// members serves GET /v1/members.
func (o *reportCollector) members(w http.ResponseWriter, r *http.Request) {
	var list MemberList
	versions := map[string]string{}
	if node, ok := o.config.Reports.(optional.LinkReporter); ok {
		list.BrokenLinks = node.BrokenLinks()
	}
	switch links := r.URL.Query().Get("links"); links {
	case "":
		if node, ok := o.config.Reports.(optional.SlowReporter); ok {
			own := nodeReport{node: o.config.Cluster.View().Self().ID, Report: report.Report{SlowMembers: node.SlowMembers()}}
			list.SlowMembers = checkup.SlowMembers(reportsOf([]nodeReport{own}))
		}
	case "all":
		all := o.overview()
		list.SlowMembers = all.SlowMembers
		for _, n := range all.Nodes {
			versions[n.ID] = n.Version
			if slices.Contains(all.Missing, Missing{n.ID, report.ErrTooOld.Error()}) {
				versions[n.ID] = firstRelease
			}
		}
		for _, l := range all.BrokenLinks {
			if l.From != all.Node {
				list.BrokenLinks = append(list.BrokenLinks, l)
			}
		}
	default:
		respondError(w, fmt.Errorf("links is %q: expected all, or leave it out for the links of this node", input.Cut(links, 40)))
		return
	}
	list.Members = listMembers(o.config)
	for i, m := range list.Members {
		list.Members[i].Version = versions[m.ID]
	}
	respond(w, http.StatusOK, list)
}

func listMembers(c Config) []Member {
	partitions := c.Ring.Counts().Holders
	list := []Member{}
	for _, m := range c.Cluster.View() {
		shown := Member{ID: m.ID, State: m.State.String(), Addr: m.Peer, Self: m.Self, Protocol: m.Protocol, Secured: !m.Plain, Zone: m.Zone}
		if m.State != members.Dead {
			shown.Partitions = partitions[m.ID]
		}
		if m.State == members.Active && !m.Self && !c.Connections.Connected(m.Boot) {
			shown.State = checkup.Suspect
		}
		list = append(list, shown)
	}
	return list
}

// A RingView is the response to GET /v1/ring: the responding node's view of all partitions.
type RingView struct {
	Node       string      `json:"node"`
	Ready      bool        `json:"ready"`
	NotReady   string      `json:"not_ready,omitempty"` // why the node is not ready; empty if Ready
	Partitions []Partition `json:"partitions"`

	Zones         map[string]string `json:"zones,omitempty"`           // the zone of each live node that has one, by node id
	BelowMinNodes bool              `json:"below_min_nodes,omitempty"` // the node reaches fewer than --min-nodes members, so it decides no checks, even if Ready
	Warning       string            `json:"warning,omitempty"`         // a problem of the node, as reported by GET /readyz
}

// A Partition is one shard of the key space, as seen by the responding node.
type Partition struct {
	Partition int    `json:"partition"`
	Owner     string `json:"owner"`  // the intended owner, computed from the member list
	Holder    string `json:"holder"` // the current owner; "" if the responding node knows of none
	Epoch     uint64 `json:"epoch"`

	// Role is the responding node's role in the partition: "none", "claiming" (it asks the other members for ownership),
	// "holding" (it is the owner, and decides checks), "frozen" (it is the owner, but is handing over or waits to merge
	// usage), or "paused" (it was the owner when it stalled or fell below --min-nodes).
	Role string `json:"role"`

	Heir    string `json:"heir"`    // the node that has the partition's replica; "" unless the responding node is the current owner
	Copied  bool   `json:"copied"`  // the replica, on the node that the field Heir names, is complete
	Copy    string `json:"copy"`    // the state of the responding node's own replica: none, partial or complete
	Buckets int    `json:"buckets"` // how many buckets the responding node has, as owner or as replica

	// WithoutZoneCopy is set if the responding node is the current owner and has a zone, but no other zone has a
	// complete replica.
	WithoutZoneCopy bool `json:"without_zone_copy,omitempty"`
	// Unmerged is set if the responding node may have counted usage that the owner has not merged yet, as after a
	// network partition.
	Unmerged bool `json:"unmerged,omitempty"`
}

func showRing(c Config) RingView {
	reason, view := c.Ring.NotReady(), c.Cluster.View()
	r := RingView{Node: view.Self().ID, Ready: reason == "", NotReady: reason, Partitions: []Partition{}, Zones: map[string]string{}}
	for _, m := range view {
		if m.Zone != "" && m.State != members.Dead {
			r.Zones[m.ID] = m.Zone
		}
	}
	if node, ok := c.Reports.(optional.MinNodesReporter); ok {
		r.BelowMinNodes = node.BelowMinNodes()
	}
	if node, ok := c.Reports.(optional.WarningReporter); ok {
		r.Warning = node.Warning()
	}
	for i, p := range c.Ring.Places() {
		r.Partitions = append(r.Partitions, Partition{
			Partition: i, Owner: p.Owner, Holder: p.Holder, Epoch: p.Epoch.Counter, Role: p.Role.String(),
			Heir: p.Heir, Copied: p.Copied, Copy: replicaStateOf(p), Buckets: p.Buckets, WithoutZoneCopy: p.WithoutZoneCopy,
			Unmerged: p.Unmerged,
		})
	}
	return r
}

func replicaStateOf(p replication.Place) string {
	switch {
	case p.Complete:
		return "complete"
	case p.Copy:
		return "partial"
	}
	return "none"
}
