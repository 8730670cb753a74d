package members

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/wait"
)

// metered is the registry of a node. It counts the bytes that it gives to other nodes.
type metered struct {
	*limits.Registry
	sent *atomic.Int64
}

func meter(sent *atomic.Int64) metered {
	return metered{limits.NewRegistry(limits.RegistryConfig{}), sent}
}

func (m metered) Messages() [][]byte {
	all := m.Registry.Messages()
	for _, message := range all {
		m.sent.Add(int64(len(message)))
	}
	return all
}

func (m metered) Page(theirs []uint64, from int) ([]byte, int) {
	message, next := m.Registry.Page(theirs, from)
	m.sent.Add(int64(len(message)))
	return message, next
}

func (m metered) mustMerge(t *testing.T, message string) {
	t.Helper()
	if _, err := m.Merge([]byte(message)); err != nil {
		t.Fatal(err)
	}
}

func overrides(prefix string, n int) string {
	edits := make([]string, n)
	for i := range edits {
		edits[i] = fmt.Sprintf(`{"limit":"api","key":"%s%d","unlimited":true,"version":1}`, prefix, i)
	}
	return `{"edits":[` + strings.Join(edits, ",") + `]}`
}

// A node that joins three others gets their data once, in several pages. One missed edit costs a small part of it.
func TestAJoinSendsTheDataOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		data := overrides(strings.Repeat("k", 1000), 4000)
		var network memoryNetwork
		var nodes []*running
		var seeds []string
		join := func(shared metered) {
			n := network.start(t, 1+len(nodes), Config{ID: fmt.Sprint("node-", len(nodes)), Shared: shared, Seeds: seeds, Keyring: ringOf(t, "a")})
			wait.For(t, slow, "an active node", n.active)
			nodes, seeds = append(nodes, n), append(seeds, n.Gossip())
		}
		for range 3 {
			shared := meter(&sent)
			shared.mustMerge(t, data)
			join(shared)
		}
		joiner := meter(&sent)
		join(joiner)
		agree := func() bool {
			for _, n := range nodes {
				if n.config.Shared.Digest() != joiner.Digest() {
					return false
				}
			}
			return true
		}
		if !agree() {
			t.Error("the node is active without all data")
		}
		for _, n := range nodes {
			n.catchUp(t.Context())
		}
		if ratio := float64(sent.Swap(0)) / float64(len(data)); ratio < 1 || ratio > 1.3 {
			t.Errorf("the join has sent the data %.2f times, want 1 to 1.3", ratio)
		}

		joiner.mustMerge(t, overrides("missed", 1))
		nodes[3].catchUp(t.Context())
		wait.For(t, slow, "all to have the missed edit", agree)
		if ratio := float64(sent.Load()) / float64(len(data)); ratio > 0.1 {
			t.Errorf("one edit has sent the data %.2f times, want at most 0.1", ratio)
		}
	})
}

// Each of two nodes gets what the other one has, whether it fetches or is of a release that does not.
func TestDataTravelsBothWays(t *testing.T) {
	for _, older := range []string{"", "a", "b"} {
		synctest.Test(t, func(t *testing.T) {
			var network memoryNetwork
			var seeds []string
			all := []metered{meter(new(atomic.Int64)), meter(new(atomic.Int64))}
			for i, id := range []string{"a", "b"} {
				all[i].mustMerge(t, overrides(id, 10))
				c := Config{ID: id, Shared: all[i], Seeds: seeds}
				if id == older {
					c.Shared = struct{ Shared }{all[i]}
				}
				n := network.start(t, 1+i, c)
				wait.For(t, slow, "an active node", n.active)
				seeds = []string{n.Gossip()}
			}
			wait.For(t, slow, "the same data", func() bool { return all[0].Digest() == all[1].Digest() })
		})
	}
}

func TestAJoiningNodeWaitsWhileDataArrives(t *testing.T) {
	for name, c := range map[string]struct {
		transfers []outcome // each takes longer than informTimeout
		waits     bool      // after them
	}{
		"news":             {[]outcome{advanced, advanced, advanced}, true},
		"no news":          {[]outcome{advanced, idle}, false},
		"a failure":        {[]outcome{failed}, true},
		"a second failure": {[]outcome{failed, failed}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := New(Config{ID: "a", Boot: 3, Shared: &words{}})
			if err := m.record.exchanged([]*memberlist.Node{{Name: "other"}}); err != nil {
				t.Fatal(err)
			}
			s := m.sharing
			for _, o := range c.transfers {
				end := s.beginTransfer()
				if time.Sleep(2 * informTimeout); s.isInformed() || s.needsSupplier() {
					t.Errorf("%s: the node does not wait for a running transfer", name)
				}
				end(o)
			}
			if s.isInformed() == c.waits {
				t.Errorf("%s: informed %t afterwards", name, c.waits)
			}
			time.Sleep(2 * informTimeout)
			if s.beginTransfer(); !s.isInformed() {
				t.Errorf("%s: the node waits for ever", name)
			}
		})
	}
}

func TestOnlyTheRequestedPageIsRead(t *testing.T) {
	const boot, id = 3, 7
	s := New(Config{ID: "a", Boot: boot, Shared: meter(nil)}).sharing
	answer := make(chan page, 1)
	s.asked, s.answer = id, answer
	for i, c := range []struct {
		boot, id uint64
		read     bool
	}{{boot - 1, id, false}, {boot, id - 1, false}, {boot, id, true}, {boot, id, false}} {
		head, _ := json.Marshal(page{ID: c.id})
		s.NotifyMsg(seal(forPage, c.boot, head))
		if read := len(answer) > 0; read != c.read {
			t.Errorf("page %d: read %t, want %t", i, read, c.read)
		} else if read {
			<-answer
		}
	}
}

func TestOnePushAtATime(t *testing.T) {
	s := New(Config{ID: "a", Boot: 3, Shared: &words{}}).sharing
	for range 3 {
		s.MergeRemoteState([]byte(`{"gossip":"other:1","boot":7,"digest":1}`), true)
	}
	if len(s.letters) != 1 {
		t.Fatalf("%d letters with all data for one member", len(s.letters))
	}
	s.send(<-s.letters)
	if s.MergeRemoteState([]byte(`{"gossip":"other:1","boot":7,"digest":1}`), true); len(s.letters) != 1 {
		t.Error("no further letter after the first was sent")
	}
}
