package ownership

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// endStream ends the stream from one boot to another. What is on its way is lost, or its first part still
// arrives.
func (s *simulation) endStream(from, to uint64, lost bool) {
	l := s.links[[2]uint64{from, to}]
	if l == nil || l.ended {
		return
	}
	l.ended = true
	keep := 0
	if !lost {
		keep = s.rand.IntN(len(l.queue) + 1)
	}
	l.queue = l.queue[:keep]
	if n := s.nodes[from]; n != nil && l.up && s.awake(n) {
		l.up = false
		s.do(n, n.machine.Down(s.now, to))
	}
	l.up = false
}

// open opens a stream that should be open.
func (s *simulation) open(n *simNode, to uint64) {
	other := s.nodes[to]
	key := [2]uint64{n.Boot, to}
	if l := s.links[key]; l != nil && (!l.ended || l.in) {
		return // the old stream has not been read to its end
	}
	if other == nil {
		s.do(n, n.machine.Gone(s.now, to))
		return
	}
	if s.apart(n.Boot, to) || !s.awake(other) {
		return
	}
	s.links[key] = &simLink{from: n.Boot, to: to, up: true}
	s.do(n, n.machine.Up(s.now, to))
}

// deliver lets the next message of a stream arrive, or its end.
func (s *simulation) deliver(l *simLink) {
	n := s.nodes[l.to]
	if len(l.queue) == 0 {
		if l.ended && n != nil && l.in {
			l.in = false
			s.logf("%d: stream from %d has ended", l.to, l.from)
			s.do(n, n.machine.Ended(s.now, l.from))
		}
		return
	}
	what := l.queue[0]
	l.queue = l.queue[1:]
	l.in = true
	switch m := what.(type) {
	case simChunk:
		s.deliverChunk(n, l, m)
	case simSteps:
		s.deliverSteps(n, l, m)
	case Message:
		switch m.(type) {
		case Beat:
		default:
			s.logf("%d <- %d  %T%s", l.to, l.from, m, strings.ReplaceAll(brief(m), "\n", " "))
		}
		s.do(n, n.machine.Hear(s.now, l.from, m))
		s.heard(l.from, l.to, func(m *Machine) []Effect { m.Acknowledged(s.now, l.to, false); return nil })
		if h, ok := m.(Handover); ok {
			s.noteTaken(n, l.from, h)
		}
	}
}

// noteTaken notes which partitions of a handover the receiver has taken, and from which epochs.
func (s *simulation) noteTaken(n *simNode, from uint64, h Handover) {
	for at, part := range h.Parts {
		if n.machine.members[from].accepted[part.Partition] == part.Epoch {
			s.taken[Holding{part.Partition, h.From[at]}] = n.Boot
		}
	}
}

func brief(m Message) string {
	switch m := m.(type) {
	case Handover:
		return fmt.Sprint(m.Parts)
	case Accepted:
		return fmt.Sprint(m.Parts)
	case Refused:
		return fmt.Sprint(m.Parts)
	case Announce:
		return fmt.Sprint(m.Held)
	case Hello:
		return fmt.Sprint(m.Held, m.Last)
	case Ask:
		return fmt.Sprint(m.Claim, m.Parts)
	case Answer:
		return fmt.Sprint(m.Claim, m.Parts)
	case Drop:
		return fmt.Sprint(m.Parts)
	}
	return ""
}

// deliverSteps lets changes of replicas in order arrive. Now and then one turns out to be out of order, and has
// to be sent again as a whole.
func (s *simulation) deliverSteps(n *simNode, l *simLink, steps simSteps) {
	if !n.machine.Hears(l.from) {
		return
	}
	for _, i := range slices.Sorted(maps.Keys(steps.spent)) {
		st := &n.stores[i]
		if st.role != None {
			continue
		}
		if st.line == l && s.rand.IntN(50) > 0 {
			st.spent.merge(steps.spent[i])
			continue
		}
		st.line = nil
		n.machine.Broken(l.from, i)
		if sender := s.nodes[l.from]; l.up && sender != nil {
			for index := range sender.stores[i].replicas {
				if k := &sender.stores[i].replicas[index]; k.to == n.Boot && k.inOrder {
					k.whole, k.news, k.inOrder = true, true, false
				}
			}
		}
	}
	n.machine.Told(l.from, steps.seq)
}

func (s *simulation) deliverChunk(n *simNode, l *simLink, c simChunk) {
	from := l.from
	st := &n.stores[c.partition]
	if c.merge || c.number != 0 {
		s.logf("%d <- %d  buckets of partition %d, %d spent", n.Boot, from, c.partition, c.spent.total())
	}
	switch {
	case c.merge:
		if n.machine.TakesMerge(from, c.partition) {
			s.mergeInto(n, c.partition, c.spent)
			s.do(n, n.machine.Merged(c.partition))
		} else {
			st.addStash(c.spent)
			s.do(n, n.machine.Stashed(c.partition))
		}
		s.heard(from, n.Boot, func(m *Machine) []Effect { return m.Delivered(c.partition, c.number) })
	case c.number != 0:
		if n.machine.TakesFetched(from, c.partition, c.number) {
			st.spent = maps.Clone(c.spent)
			s.do(n, n.machine.Fetched(from, c.partition, c.number))
		}
	default:
		if c.start {
			s.do(n, n.machine.Replacing(from, c.partition, c.epoch))
		}
		if n.machine.TakesCopy(from, c.partition, c.epoch, c.seq, c.start, c.end) {
			if c.start {
				st.spent, st.line = spending{}, nil
			}
			st.spent.merge(c.spent)
			if c.inOrder {
				st.line = l
				n.machine.InOrder(c.partition)
			}
		}
		if c.start {
			s.heard(from, n.Boot, func(m *Machine) []Effect { return m.Copied(c.partition, n.Boot) })
		}
	}
}

// heard tells a sender that the receiver has dealt with something, and reports whether the sender heard it.
func (s *simulation) heard(from, to uint64, event func(*Machine) []Effect) bool {
	l, sender := s.links[[2]uint64{from, to}], s.nodes[from]
	if l != nil && l.up && sender != nil && s.awake(sender) {
		s.do(sender, event(sender.machine))
		return true
	}
	return false
}

// mergeInto merges a stash into a partition, which is idempotent.
func (s *simulation) mergeInto(n *simNode, i int, stash spending) {
	s.merged++
	n.stores[i].spent.merge(stash)
	s.changed(&n.stores[i])
}

func (s *simulation) changed(st *simStore) {
	for index := range st.replicas {
		st.replicas[index].news = true
	}
}
