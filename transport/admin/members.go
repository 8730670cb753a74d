package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sort"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// A MemberList is the answer to GET /v1/members.
type MemberList struct {
	Members []Member `json:"members"`
	// BrokenLinks are those from the node that was asked, or with ?links=all from all nodes that respond to it.
	BrokenLinks []report.BrokenLink `json:"broken_links,omitempty"`
	// SlowMembers are those that the same nodes find slow.
	SlowMembers []report.SlowMember `json:"slow_members,omitempty"`
}

// A Member is a node, as the node that was asked knows it.
type Member struct {
	ID         string `json:"id"`
	State      string `json:"state"`
	Addr       string `json:"addr"`       // of its peer port
	Partitions int    `json:"partitions"` // how many it holds
	Self       bool   `json:"self"`       // it is the node that was asked
	Protocol   int    `json:"protocol"`   // the highest version that the member and this node both speak
	Secured    bool   `json:"secured"`    // it has gossip keys and a certificate

	Zone string `json:"zone,omitempty"` // its availability zone
	// Version is that of its binary, if it has responded. Only ?links=all sets it, since that asks the members.
	Version string `json:"version,omitempty"`
}

// suspect is the state of a member that is active by gossip, but that this node is not connected to.
const suspect = "suspect"

// firstRelease is the only one that cannot report its version.
const firstRelease = "v0.1.0"

// These are optional methods of Config.Reports, since a released interface cannot gain one.
type (
	linkReporter interface{ BrokenLinks() []report.BrokenLink }
	slowReporter interface{ SlowMembers() []string }
)

func (o *overviewer) members(w http.ResponseWriter, r *http.Request) {
	var list MemberList
	versions := map[string]string{}
	if node, ok := o.config.Reports.(linkReporter); ok {
		list.BrokenLinks = node.BrokenLinks()
	}
	switch links := r.URL.Query().Get("links"); links {
	case "":
		if node, ok := o.config.Reports.(slowReporter); ok {
			own := told{node: o.config.Cluster.View().Self().ID, Report: report.Report{SlowMembers: node.SlowMembers()}}
			list.SlowMembers = slowMembers([]told{own})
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

// slowMembers returns the members that some of these nodes find slow. Those that most nodes name come first: a node whose own
// network is slow names all others.
func slowMembers(all []told) (slow []report.SlowMember) {
	namedBy := map[string][]string{}
	for _, t := range all {
		for _, id := range t.SlowMembers {
			namedBy[id] = append(namedBy[id], t.node)
		}
	}
	for id, nodes := range namedBy {
		slices.Sort(nodes)
		slow = append(slow, report.SlowMember{ID: id, SlowFor: nodes})
	}
	sort.Slice(slow, func(i, j int) bool {
		a, b := &slow[i], &slow[j]
		return cmp.Or(cmp.Compare(len(b.SlowFor), len(a.SlowFor)), cmp.Compare(a.ID, b.ID)) < 0
	})
	return slow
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
			shown.State = suspect
		}
		list = append(list, shown)
	}
	return list
}
