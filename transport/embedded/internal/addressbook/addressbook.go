// Package addressbook saves the addresses of the cluster's members in the data directory. After a restart, the node
// tries them in addition to its seeds, so it finds its cluster even if the seeds do not resolve or respond.
//
// Members that have left stay in the book, because in a full cluster restart the last node to stop has seen all the
// others leave.
package addressbook

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/members"
)

// maxEntries is the maximum number of members whose addresses are saved.
const maxEntries = 32

// An entry describes one member. It is stored as a JSON record in the log "members" of the data directory.
type entry struct {
	ID       string `json:"id"`
	Boot     uint64 `json:"boot"`
	Peer     string `json:"peer"`
	Gossip   string `json:"gossip"`
	Protocol int    `json:"protocol"`
	Plain    bool   `json:"plain,omitempty"`
}

// A Book has the last known address and incarnation of each member. A node without a data directory has a nil Book,
// on which Members and Notify do nothing.
type Book struct {
	log     *datadir.Log
	changed chan struct{} // signals Run that the membership has changed; capacity 1
	// saved is the list of members as it is on disk: first this node and the active members, then former members, the
	// most recently seen first.
	saved []entry
}

// Open reads the address book of a data directory.
func Open(dir *datadir.Dir) (*Book, error) {
	log, err := dir.Log("members")
	if err != nil {
		return nil, err
	}
	records, err := log.Read()
	if err != nil {
		return nil, err
	}
	b := &Book{log: log, changed: make(chan struct{}, 1)}
	for _, record := range records[:min(len(records), maxEntries)] {
		var e entry
		// An unreadable record is skipped, because saved addresses only supplement the seeds.
		if json.Unmarshal(record, &e) == nil {
			b.saved = append(b.saved, e)
		}
	}
	return b, nil
}

// Members returns the saved members. It must not be called concurrently with Run.
func (b *Book) Members() (all []members.Member) {
	if b == nil {
		return nil
	}
	for _, e := range b.saved {
		all = append(all, members.Member{
			ID: e.ID, Boot: e.Boot, Peer: e.Peer, Gossip: e.Gossip, Protocol: e.Protocol, Plain: e.Plain,
		})
	}
	return all
}

// Notify signals Run that the membership has changed. It does not block.
func (b *Book) Notify() {
	if b == nil {
		return
	}
	select {
	case b.changed <- struct{}{}:
	default:
	}
}

// Run saves the current member list after each Notify, until ctx is done. If a write fails, it calls onError and
// tries again after retryAfter.
func (b *Book) Run(ctx context.Context, view func() members.View, retryAfter time.Duration, onError func(error)) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.changed:
		case <-retry:
		}
		if err := b.update(view()); err != nil {
			onError(err)
			retry = time.After(retryAfter)
		}
	}
}

// update rewrites the saved addresses if the view has an active member that is new or has changed.
func (b *Book) update(view members.View) error {
	var next []entry
	for _, m := range view {
		if m.Self || m.State == members.Active {
			next = append(next, entry{m.ID, m.Boot, m.Peer, m.Gossip, m.Protocol, m.Plain})
		}
	}
	// A node without other members writes nothing. The address book thus keeps this node's previous incarnation, which
	// is the one that the other nodes remember.
	if len(next) < 2 {
		return nil
	}
	isUnsaved := func(e entry) bool { return !slices.Contains(b.saved, e) }
	if !slices.ContainsFunc(next[:min(len(next), maxEntries)], isUnsaved) {
		return nil
	}
	for _, old := range b.saved {
		replacesOld := func(e entry) bool { return e.ID == old.ID || e.Gossip == old.Gossip }
		if !slices.ContainsFunc(next, replacesOld) {
			next = append(next, old)
		}
	}
	return b.save(next[:min(len(next), maxEntries)])
}

func (b *Book) save(entries []entry) error {
	records := make([][]byte, len(entries))
	for i, e := range entries {
		records[i], _ = json.Marshal(e) // a struct of strings, numbers and a bool always encodes
	}
	if err := b.log.Replace(records); err != nil {
		return err
	}
	b.saved = entries
	return nil
}
