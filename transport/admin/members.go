package admin

import (
	"fmt"
	"net/http"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// A MemberList is the answer to GET /v1/members.
type MemberList struct {
	Members []Member `json:"members"`
	// BrokenLinks are those from the node that was asked, or with ?links=all from all nodes that respond to it.
	BrokenLinks []report.BrokenLink `json:"broken_links,omitempty"`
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
}

// suspect is the state of a member that is active by gossip, but that this node is not connected to.
const suspect = "suspect"

// linkReporter is an optional method of Config.Reports, since a released interface cannot gain one.
type linkReporter interface{ BrokenLinks() []report.BrokenLink }

func (o *overviewer) members(w http.ResponseWriter, r *http.Request) {
	var list MemberList
	if node, ok := o.config.Reports.(linkReporter); ok {
		list.BrokenLinks = node.BrokenLinks()
	}
	switch links := r.URL.Query().Get("links"); links {
	case "":
	case "all":
		all := o.overview()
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
			shown.State = suspect
		}
		list = append(list, shown)
	}
	return list
}
