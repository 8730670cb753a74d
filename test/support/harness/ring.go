package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/tokenring/tokenring/test/support/wait"
)

// Partition is what a node reports of one partition.
type Partition struct {
	Partition int    `json:"partition"`
	Owner     string `json:"owner"`
	Holder    string `json:"holder"`
	Epoch     uint64 `json:"epoch"`
	Role      string `json:"role"`
	Heir      string `json:"heir"`
	Copied    bool   `json:"copied"`
	Copy      string `json:"copy"`
	Buckets   int    `json:"buckets"`
	Unmerged  bool   `json:"unmerged"`
}

// Ring returns what the node reports of all partitions, nil if it does not answer.
func (n *Node) Ring() []Partition {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	reply, err := Do(ctx, http.MethodGet, "http://"+n.Admin+"/v1/ring", nil, nil)
	if err != nil || reply.Status != http.StatusOK {
		return nil
	}
	var list struct{ Partitions []Partition }
	if json.Unmarshal(reply.Body, &list) != nil {
		return nil
	}
	return list.Partitions
}

// Unsettled returns "" if each partition is held by exactly one running node, the one that placement names on every
// node. If copied is set, the heir must have a complete copy, too. Otherwise it returns what is wrong.
//
// One holder alone is not enough: after a split, a node gives its partitions up as soon as it hears the other side,
// and can send what it has spent only when the other side hears it, too. Until then their placements differ.
func (c *Cluster) Unsettled(copied bool) string {
	holders, owners := map[int]string{}, map[int]string{}
	partitions := 0
	for _, n := range c.Nodes() {
		if !n.Running() {
			continue
		}
		ring := n.Ring()
		if ring == nil {
			return n.ID + " does not answer"
		}
		partitions = len(ring)
		for _, p := range ring {
			if owners[p.Partition] == "" {
				owners[p.Partition] = p.Owner
			}
			switch {
			case p.Owner != "" && p.Owner != owners[p.Partition]:
				return fmt.Sprintf("%s places partition %d on %s, and another node on %s", n.ID, p.Partition, p.Owner, owners[p.Partition])
			case p.Role == "none":
				continue
			case p.Role != "holding":
				return fmt.Sprintf("partition %d is %s at %s", p.Partition, p.Role, n.ID)
			case holders[p.Partition] != "":
				return fmt.Sprintf("partition %d is held by %s and %s", p.Partition, holders[p.Partition], n.ID)
			case p.Owner != n.ID:
				return fmt.Sprintf("partition %d is held by %s and belongs to %s", p.Partition, n.ID, p.Owner)
			case copied && !p.Copied:
				return fmt.Sprintf("partition %d of %s has no complete copy at %q", p.Partition, n.ID, p.Heir)
			}
			holders[p.Partition] = n.ID
		}
	}
	if len(holders) != partitions {
		return fmt.Sprintf("%d of %d partitions are held", len(holders), partitions)
	}
	return ""
}

// WaitSettled waits until the cluster is ready and each partition has one holder, and a complete copy if
// copied is set.
func (c *Cluster) WaitSettled(copied bool) {
	c.tb.Helper()
	c.WaitReady()
	last := ""
	if err := wait.Until(Slow, func() bool { last = c.Unsettled(copied); return last == "" }); err != nil {
		c.tb.Fatalf("the cluster has not settled within %v: %s", Slow, last)
	}
}

// WaitMerged waits until the cluster has settled and the owners have merged what other nodes have kept. After a crash,
// usage can grow until then without a check.
func (c *Cluster) WaitMerged() {
	c.tb.Helper()
	c.WaitSettled(false)
	for _, n := range c.Nodes() {
		wait.For(c.tb, Slow, "the owners to merge the usage of "+n.ID, func() bool {
			ring := n.Ring()
			return !n.Running() || ring != nil && !slices.ContainsFunc(ring, func(p Partition) bool { return p.Unmerged })
		})
	}
}
