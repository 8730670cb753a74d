package admin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sort"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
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
const stateSuspect = "suspect"

// firstRelease is the only one that cannot report its version.
const firstRelease = "v0.1.0"

// These are optional methods of Config.Reports, since a released interface cannot gain one.
type (
	linkReporter interface{ BrokenLinks() []report.BrokenLink }
	slowReporter interface{ SlowMembers() []string }
)

func (o *reportCollector) members(w http.ResponseWriter, r *http.Request) {
	var list MemberList
	versions := map[string]string{}
	if node, ok := o.config.Reports.(linkReporter); ok {
		list.BrokenLinks = node.BrokenLinks()
	}
	switch links := r.URL.Query().Get("links"); links {
	case "":
		if node, ok := o.config.Reports.(slowReporter); ok {
			own := nodeReport{node: o.config.Cluster.View().Self().ID, Report: report.Report{SlowMembers: node.SlowMembers()}}
			list.SlowMembers = slowMembers([]nodeReport{own})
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
func slowMembers(all []nodeReport) (slow []report.SlowMember) {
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
			shown.State = stateSuspect
		}
		list = append(list, shown)
	}
	return list
}

// A RingView is the answer to GET /v1/ring: what the node that was asked knows of all partitions.
type RingView struct {
	Node       string      `json:"node"`
	Ready      bool        `json:"ready"`
	NotReady   string      `json:"not_ready,omitempty"` // the reason, unless Ready
	Partitions []Partition `json:"partitions"`

	Zones         map[string]string `json:"zones,omitempty"`           // by id, of the nodes that have one and are not dead
	BelowMinNodes bool              `json:"below_min_nodes,omitempty"` // it decides nothing, although it may be ready
	Warning       string            `json:"warning,omitempty"`         // what is wrong with it, as GET /readyz says
}

// These are optional methods of Config.Reports, since a released interface cannot gain one.
type (
	minNodesReporter interface{ BelowMinNodes() bool }
	warningReporter  interface{ Warning() string }
)

// A Partition is one slice of all keys, as the node that was asked knows it.
type Partition struct {
	Partition int    `json:"partition"`
	Owner     string `json:"owner"`  // node that should hold it, by placement
	Holder    string `json:"holder"` // node that decides for it; "" if the asked node knows of none
	Epoch     uint64 `json:"epoch"`
	Role      string `json:"role"`    // of the asked node: none, claiming, holding, frozen or paused
	Heir      string `json:"heir"`    // node that keeps the copy; "" unless the asked node is the holder
	Copied    bool   `json:"copied"`  // the copy of the heir is complete
	Copy      string `json:"copy"`    // copy that the asked node keeps: none, partial or complete
	Buckets   int    `json:"buckets"` // that the asked node has, of its own or in its copy

	// WithoutZoneCopy says that the asked node is the holder and has a zone, and that no other zone has a complete replica.
	WithoutZoneCopy bool `json:"without_zone_copy,omitempty"`
	// Unmerged says that the asked node may have usage that the owner has not merged yet.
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
	if node, ok := c.Reports.(minNodesReporter); ok {
		r.BelowMinNodes = node.BelowMinNodes()
	}
	if node, ok := c.Reports.(warningReporter); ok {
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

// A Keyring has the keys that encrypt gossip. They are secret, so only their names are shown.
type Keyring interface {
	Keys() (names []string, err error) // the first key is in use
	ChangeKeys(change members.KeyChange, key string) error
}

type keyringHandler struct {
	keyring Keyring
	auditor
}

func (h keyringHandler) register(mux router) {
	mux.HandleFunc("GET /v1/keyring", func(w http.ResponseWriter, _ *http.Request) { h.show(w) })
	mux.HandleFunc("POST /v1/keyring/{change}", h.change)
}

// A KeyList is the answer to GET /v1/keyring, and to changes.
type KeyList struct {
	Keys []Key `json:"keys"`
}

// A Key can decrypt gossip. The one in use also encrypts it.
type Key struct {
	Name  string `json:"name"`
	InUse bool   `json:"in_use"`
}

func (h keyringHandler) show(w http.ResponseWriter) {
	names, err := h.keyring.Keys()
	if err != nil {
		respondError(w, err)
		return
	}
	var list KeyList
	for i, name := range names {
		list.Keys = append(list.Keys, Key{name, i == 0})
	}
	respond(w, http.StatusOK, list)
}

func (h keyringHandler) change(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Key string `json:"key"`
	}
	data, err := readBody(w, r)
	if err == nil && (json.Unmarshal(data, &body) != nil || body.Key == "") {
		err = errors.New(`the body has no key: expected {"key":"..."}`)
	}
	if err == nil {
		err = h.changeKeys(r, body.Key)
	}
	if err != nil {
		respondError(w, fmt.Errorf("change keys: %w", err))
		return
	}
	h.show(w)
}

func (h keyringHandler) changeKeys(r *http.Request, key string) error {
	change := members.KeyChange(r.PathValue("change"))
	before, _ := h.keyring.Keys() // fails only without a keyring, and then so does ChangeKeys
	if err := h.keyring.ChangeKeys(change, key); err != nil {
		return err
	}
	after, _ := h.keyring.Keys()
	h.audit(r).KeysChanged(change, before, after)
	return nil
}
