package members

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/wait"
)

// words is a fake of Shared, in which each message is a word.
type words struct {
	mu    sync.Mutex
	known []string
}

func (w *words) Digest() (digest uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, word := range w.known {
		h := fnv.New64a()
		h.Write([]byte(word))
		digest ^= h.Sum64()
	}
	return digest
}

func (w *words) Messages() (all [][]byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, word := range w.known {
		all = append(all, []byte(word))
	}
	return all
}

func (w *words) Merge(message []byte) (news bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	word := string(message)
	if !strings.HasPrefix(word, `"`) {
		return false, errors.New("no word")
	}
	if slices.Contains(w.known, word) {
		return false, nil
	}
	w.known = append(w.known, word)
	return true, nil
}

func (w *words) knows(word string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.known, word)
}

func TestWhatIsShared(t *testing.T) {
	shared := []*words{{known: []string{`"first"`}}, {}, {known: []string{`"third"`}}}
	a := start(t, Config{ID: "a", Shared: shared[0]})
	all := []*running{a}
	allKnow := func(word string) {
		t.Helper()
		wait.For(t, slow, "all to know "+word, func() bool {
			return !slices.ContainsFunc(shared[:len(all)], func(w *words) bool { return !w.knows(word) })
		})
	}
	for i, id := range []string{"b", "c"} {
		all = append(all, start(t, Config{ID: id, Shared: shared[i+1], Seeds: []string{a.Gossip()}}))
		wait.For(t, slow, id+" to be known to all", func() bool {
			return !slices.ContainsFunc(all, func(r *running) bool { return r.config.ID != id && !r.sees(id, Active) })
		})
	}
	allKnow(`"first"`) // known to the first node, and told to those that joined later
	allKnow(`"third"`) // known to the last node that joined, and told to the others

	if _, err := shared[1].Merge([]byte(`"told"`)); err != nil {
		t.Fatal(err)
	}
	all[1].Tell([][]byte{[]byte(`no word`), []byte(`"told"`)})
	for i, w := range shared {
		if !w.knows(`"told"`) {
			t.Errorf("node %d does not know yet what it was told", i)
		}
	}

	for _, w := range []*words{shared[0], shared[2]} {
		if _, err := w.Merge([]byte(`"missed"`)); err != nil {
			t.Fatal(err)
		}
	}
	all[1].pushPullWithAny(t.Context())
	allKnow(`"missed"`) // also to a node that has missed it
}

// A joining node does not become active before it has all the data of the others, however much that is.
func TestNobodyIsActiveUninformed(t *testing.T) {
	all := &words{}
	const messages = 40
	for i := range messages {
		all.known = append(all.known, fmt.Sprintf(`"%d %s"`, i, strings.Repeat("x", 10_000)))
	}
	a, shared := start(t, Config{ID: "a", Shared: all}), &words{}
	wait.For(t, slow, "an active node", a.active)
	b := start(t, Config{ID: "b", Shared: shared, Seeds: []string{a.Gossip()}})
	wait.For(t, slow, "another one", b.active)
	if got := len(shared.Messages()); got != messages {
		t.Errorf("active with %d of %d messages", got, messages)
	}
}

// letterOf returns the letter that a node is about to send, and its receiver.
func letterOf(s *syncer) string {
	select {
	case l := <-s.outbox:
		return fmt.Sprintf("%s %d %d %s", l.to.Gossip, l.to.Boot, l.kind, bytes.Join(l.messages, []byte(" ")))
	default:
		return ""
	}
}

// After an exchange of states, a node sends letters to others if their data differ.
func TestExchangeOfStates(t *testing.T) {
	shared := &words{known: []string{`"a"`, `"b"`}}
	m := start(t, Config{ID: "a", Shared: shared})
	for _, c := range []struct {
		name   string
		data   string
		join   bool
		letter string
	}{
		{"the same", fmt.Sprintf(`{"gossip":"other:1","boot":7,"digest":%d}`, shared.Digest()), false, ""},
		{"another digest", `{"gossip":"other:1","boot":7,"digest":1}`, false, "other:1 7 0 "},
		{"another digest of a half that was split off", `{"gossip":"other:1","boot":7,"digest":1}`, true, "other:1 7 1 "},
		{"something else", `no JSON`, false, ""},
		{"nobody's digest", `{"digest":1}`, false, ""},
	} {
		s := newSyncer(m.Members)
		s.MergeRemoteState([]byte(c.data), c.join)
		if got := letterOf(s); got != c.letter {
			t.Errorf("%s: told %q, want %q", c.name, got, c.letter)
		}
	}
}

// A node reads only letters for its own boot. It passes on news that come from another half of the cluster.
func TestLetters(t *testing.T) {
	const boot = 7
	m := start(t, Config{ID: "a", Boot: boot, Shared: &words{}})
	wait.For(t, slow, "an active node", m.active)
	for _, c := range []struct {
		name   string
		letter []byte
		news   bool
		told   string
	}{
		{"one for the run before a restart", encodeEnvelope(kindUpdateAndForward, boot-1, []byte(`"old"`)), false, ""},
		{"none", []byte(`"bare"`), false, ""},
		{"half of one", encodeEnvelope(kindUpdateAndForward, boot, nil)[:envelopeHeaderBytes-1], false, ""},
		{"news", encodeEnvelope(kindUpdate, boot, []byte(`"news"`)), true, ""},
		{"news from another half", encodeEnvelope(kindUpdateAndForward, boot, []byte(`"half"`)), true, ` 0 0 "half"`},
		{"no news", encodeEnvelope(kindUpdateAndForward, boot, []byte(`"half"`)), false, ""},
		{"the end", encodeEnvelope(kindUpdateAndForward, boot, nil), false, ""},
	} {
		s, before := newSyncer(m.Members), m.shared.Digest()
		s.NotifyMsg(c.letter)
		if news := m.shared.Digest() != before; news != c.news {
			t.Errorf("%s: news %t, want %t", c.name, news, c.news)
		}
		if told := letterOf(s); told != c.told {
			t.Errorf("%s: told %q, want %q", c.name, told, c.told)
		}
	}
}

// A joining node has enough data once a member has sent all of its own, or if all members have the same.
func TestWhoIsInformed(t *testing.T) {
	same, other := func(s *syncer) {
		s.MergeRemoteState(fmt.Appendf(nil, `{"gossip":"other:1","boot":7,"digest":%d}`, s.members.shared.Digest()), true)
	}, func(s *syncer) {
		s.MergeRemoteState([]byte(`{"gossip":"other:1","boot":7,"digest":1}`), true)
	}
	news, end := func(s *syncer) { s.NotifyMsg(encodeEnvelope(kindUpdate, 3, []byte(`"a"`))) }, func(s *syncer) { s.NotifyMsg(encodeEnvelope(kindUpdate, 3, nil)) }
	for i, c := range []struct {
		heard []func(*syncer)
		want  bool
	}{
		{[]func(*syncer){same}, true},
		{[]func(*syncer){other}, false},
		{[]func(*syncer){other, same}, false}, // the second member may be joining too
		{[]func(*syncer){other, news}, false},
		{[]func(*syncer){other, news, end}, true},
		{[]func(*syncer){same, other}, true},
	} {
		m := New(Config{ID: "a", Boot: 3, Shared: &words{}})
		if err := m.table.recordPushPull([]*memberlist.Node{{Name: "other"}}); err != nil {
			t.Fatal(err)
		}
		for _, hear := range c.heard {
			hear(m.syncer)
		}
		if got := m.syncer.isSynced(); got != c.want {
			t.Errorf("case %d: informed %t, want %t", i, got, c.want)
		}
	}
}

// A suspended node accepts what fits into the buffers of the system, and no more. A node that sends it a
// message gives up in time.
func TestNobodyWaitsForANodeThatStandsStill(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0") // no connection is accepted
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	m := start(t, Config{ID: "a", Shared: &words{}})
	// Linux buffers about 4 MB. Copies of a much larger message stall the parallel tests under the race detector.
	message := make([]byte, 6<<20)
	begin := time.Now()
	if m.sendTo(Member{Gossip: l.Addr().String(), Boot: 1}, kindUpdate, [][]byte{message}) {
		t.Error("a message that was never read counts as told")
	}
	t.Logf("gave up after %v", time.Since(begin).Round(time.Millisecond))
	if time.Since(begin) > slow {
		t.Error("waited too long")
	}
}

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
			n.pushPullWithAny(t.Context())
		}
		if ratio := float64(sent.Swap(0)) / float64(len(data)); ratio < 1 || ratio > 1.3 {
			t.Errorf("the join has sent the data %.2f times, want 1 to 1.3", ratio)
		}

		joiner.mustMerge(t, overrides("missed", 1))
		nodes[3].pushPullWithAny(t.Context())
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
		transfers []transferResult // each takes longer than syncTimeout
		waits     bool             // after them
	}{
		"news":             {[]transferResult{transferUpdated, transferUpdated, transferUpdated}, true},
		"no news":          {[]transferResult{transferUpdated, transferUnchanged}, false},
		"a failure":        {[]transferResult{transferFailed}, true},
		"a second failure": {[]transferResult{transferFailed, transferFailed}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := New(Config{ID: "a", Boot: 3, Shared: &words{}})
			if err := m.table.recordPushPull([]*memberlist.Node{{Name: "other"}}); err != nil {
				t.Fatal(err)
			}
			s := m.syncer
			for _, o := range c.transfers {
				end := s.beginTransfer()
				time.Sleep(2 * syncTimeout)
				if s.isSynced() || s.needsSource() {
					t.Errorf("%s: the node does not wait for a running transfer", name)
				}
				end(o)
			}
			if s.isSynced() == c.waits {
				t.Errorf("%s: informed %t afterwards", name, c.waits)
			}
			time.Sleep(2 * syncTimeout)
			if s.beginTransfer(); !s.isSynced() {
				t.Errorf("%s: the node waits for ever", name)
			}
		})
	}
}

func TestOnlyTheRequestedPageIsRead(t *testing.T) {
	const boot, id = 3, 7
	s := New(Config{ID: "a", Boot: boot, Shared: meter(nil)}).syncer
	answer := make(chan page, 1)
	s.requestID, s.response = id, answer
	for i, c := range []struct {
		boot, id uint64
		read     bool
	}{{boot - 1, id, false}, {boot, id - 1, false}, {boot, id, true}, {boot, id, false}} {
		head, _ := json.Marshal(page{ID: c.id})
		s.NotifyMsg(encodeEnvelope(kindPage, c.boot, head))
		if read := len(answer) > 0; read != c.read {
			t.Errorf("page %d: read %t, want %t", i, read, c.read)
		} else if read {
			<-answer
		}
	}
}

func TestOnePushAtATime(t *testing.T) {
	s := New(Config{ID: "a", Boot: 3, Shared: &words{}}).syncer
	for range 3 {
		s.MergeRemoteState([]byte(`{"gossip":"other:1","boot":7,"digest":1}`), true)
	}
	if len(s.outbox) != 1 {
		t.Fatalf("%d letters with all data for one member", len(s.outbox))
	}
	s.send(<-s.outbox)
	if s.MergeRemoteState([]byte(`{"gossip":"other:1","boot":7,"digest":1}`), true); len(s.outbox) != 1 {
		t.Error("no further letter after the first was sent")
	}
}

// A receiver closes the connection both after it has processed a message and after it has failed to decrypt one.
func TestRejectedMessageIsNotDelivered(t *testing.T) {
	sender := start(t, Config{ID: "sender", Keyring: ringOf(t, "a"), Shared: &words{}})
	for _, c := range []struct {
		name    string
		keyring *Keyring
		want    bool
	}{
		{"the same key", ringOf(t, "a"), true},
		{"another key", ringOf(t, "b"), false},
		{"no keys", nil, false},
	} {
		shared := &words{}
		receiver := start(t, Config{ID: "receiver", Keyring: c.keyring, Shared: shared})
		to := Member{Gossip: receiver.Gossip(), Boot: receiver.config.Boot}
		delivered := sender.sendTo(to, kindUpdate, [][]byte{[]byte(`"word"`)})
		if merged := shared.knows(`"word"`); delivered != c.want || merged != c.want {
			t.Errorf("receiver with %s: reported as delivered %t, merged %t, want %t", c.name, delivered, merged, c.want)
		}
	}
}
