package embedded

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/members"
)

// mostRemembered is how many addresses of members a node keeps in Config.Data, for members.Config.Remembered.
const mostRemembered = 32

// An address is a record of the log "members".
type address struct {
	ID       string `json:"id"`
	Boot     uint64 `json:"boot"`
	Peer     string `json:"peer"`
	Gossip   string `json:"gossip"`
	Protocol int    `json:"protocol"`
	Plain    bool   `json:"plain,omitempty"`
}

// An addressBook has the last addresses and boots of the members. It keeps those of members that have left, since the last
// node of a full cluster restart has seen all others leave.
type addressBook struct {
	log   *datadir.Log
	saved []address // this node and the living members first, then the others by how recently they were seen
}

// openAddressBook reads the addresses in a data directory.
func openAddressBook(dir *datadir.Dir) (*addressBook, error) {
	log, err := dir.Log("members")
	if err != nil {
		return nil, err
	}
	records, err := log.Read()
	b := &addressBook{log: log}
	for _, record := range records[:min(len(records), mostRemembered)] {
		var a address
		if json.Unmarshal(record, &a) == nil { // a node can do without an address
			b.saved = append(b.saved, a)
		}
	}
	return b, err
}

// members returns the saved addresses. A nil book has none.
func (b *addressBook) members() (all []members.Member) {
	if b == nil {
		return nil
	}
	for _, a := range b.saved {
		all = append(all, members.Member{ID: a.ID, Boot: a.Boot, Peer: a.Peer, Gossip: a.Gossip, Protocol: a.Protocol, Plain: a.Plain})
	}
	return all
}

// update saves the addresses of a view, if that changes the book.
func (b *addressBook) update(view members.View) error {
	var next []address
	for _, m := range view {
		if m.Self || m.State == members.Active {
			next = append(next, address{m.ID, m.Boot, m.Peer, m.Gossip, m.Protocol, m.Plain})
		}
	}
	// A node that is alone keeps its last boot, by which the others know it.
	if len(next) < 2 || !slices.ContainsFunc(next[:min(len(next), mostRemembered)], func(a address) bool { return !slices.Contains(b.saved, a) }) {
		return nil
	}
	for _, old := range b.saved {
		if !slices.ContainsFunc(next, func(a address) bool { return a.ID == old.ID || a.Gossip == old.Gossip }) {
			next = append(next, old)
		}
	}
	next = next[:min(len(next), mostRemembered)]
	records := make([][]byte, len(next))
	for i, a := range next {
		records[i], _ = json.Marshal(a) // cannot fail for this type
	}
	if err := b.log.Replace(records); err != nil {
		return err
	}
	b.saved = next
	return nil
}

// keepAddresses updates the address book after each change of the members, until ctx ends.
func (n *Node) keepAddresses(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.viewChanged:
		case <-retry:
		}
		if err := n.addresses.update(n.members.View()); err != nil {
			n.notWritten(err)
			retry = time.After(n.config.Snapshot)
		}
	}
}
