package admin

import (
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
)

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
	belowMinimum interface{ BelowMinNodes() bool }
	warner       interface{ Warning() string }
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
	if node, ok := c.Reports.(belowMinimum); ok {
		r.BelowMinNodes = node.BelowMinNodes()
	}
	if node, ok := c.Reports.(warner); ok {
		r.Warning = node.Warning()
	}
	for i, p := range c.Ring.Places() {
		r.Partitions = append(r.Partitions, Partition{
			Partition: i, Owner: p.Owner, Holder: p.Holder, Epoch: p.Epoch.Counter, Role: p.Role.String(),
			Heir: p.Heir, Copied: p.Copied, Copy: copyOf(p), Buckets: p.Buckets, WithoutZoneCopy: p.WithoutZoneCopy,
			Unmerged: p.Unmerged,
		})
	}
	return r
}

func copyOf(p replication.Place) string {
	switch {
	case p.Complete:
		return "complete"
	case p.Copy:
		return "partial"
	}
	return "none"
}
