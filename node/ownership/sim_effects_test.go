package ownership

import "maps"

// do carries out the effects that the machine of a node has returned.
func (s *simulation) do(n *simNode, effects []Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case Send:
			s.sendMessage(n, e.To, e.Message)
		case SetRole:
			s.setRole(n, e)
		case Forget:
			n.stores[e.Partition].spent, n.stores[e.Partition].line = spending{}, nil
		case StartReplica:
			n.stores[e.Partition].replicas[e.Index] = simReplica{
				to: e.To, whole: e.Whole, epoch: e.Epoch, news: true, told: spending{},
			}
			if !e.Whole {
				n.stores[e.Partition].replicas[e.Index].told = maps.Clone(n.stores[e.Partition].spent)
			}
		case StopReplica:
			n.stores[e.Partition].replicas[e.Index] = simReplica{}
		case Export:
			c := simChunk{
				partition: e.Partition, epoch: e.Epoch, start: true, end: true, number: e.Number, merge: e.Merge,
				spent: maps.Clone(n.stores[e.Partition].spent),
			}
			if e.Merge {
				c.spent = maps.Clone(n.stores[e.Partition].stash)
			}
			s.push(n.Boot, e.To, c)
		case Stash:
			held := n.machine.parts[e.Partition].version.Epoch
			if by := s.taken[Holding{e.Partition, held}]; by != 0 && n.machine.canSendTo(by) {
				s.fail("%d stashes what %d has taken over with partition %d", n.Boot, by, e.Partition)
			}
			n.stores[e.Partition].addStash(n.stores[e.Partition].spent)
		case Retire:
			n.stores[e.Partition].addStash(n.stores[e.Partition].spent)
		case MergeStash:
			s.mergeInto(n, e.Partition, n.stores[e.Partition].stash)
		case Unstash:
			n.stores[e.Partition].stash = nil
		case Snapshot:
			s.forked[e.Partition] = true
		case RecallFrom:
			s.recallFrom(n, e.Boot)
		case Cut:
			s.endStream(e.From, n.Boot, true)
		case Reset:
			for _, other := range s.boots() {
				s.endStream(n.Boot, other, true)
				s.endStream(other, n.Boot, true)
			}
		case Activate:
			s.logf("%d is active", n.Boot)
		}
	}
}

func (s *simulation) setRole(n *simNode, e SetRole) {
	st := &n.stores[e.Partition]
	if st.role == None && e.Role == Holds && e.Cause != Claimed && e.Cause != Received {
		s.fail("boot %d holds partition %d from none by cause %d", n.Boot, e.Partition, e.Cause)
	}
	st.role, st.epoch, st.line = e.Role, e.Epoch, nil
	s.logf("%d: partition %d is %v in epoch %v, spent %d", n.Boot, e.Partition, e.Role, e.Epoch, st.spent.total())
	if e.Role != Holds {
		return
	}
	if n.machine.belowMin && e.Cause != Received { // which is paused at once
		s.fail("boot %d decides for partition %d below the minimum", n.Boot, e.Partition)
	}
	s.purses++
	st.purse = s.purses
	switch e.Cause {
	case Claimed:
		s.won++
	case Received:
		s.handed++
	}
	if s.split {
		return
	}
	for _, boot := range s.boots() {
		other := s.nodes[boot]
		if o := &other.stores[e.Partition]; other != n && o.role == Holds &&
			s.awake(other) && (!s.faults.stop || s.meet(n, other)) {
			s.fail("partition %d has two holders, %d and %d", e.Partition, n.Boot, boot)
		}
	}
	if (e.Cause == Claimed || e.Cause == Received) && !e.Epoch.After(s.epochs[e.Partition]) && !s.crashed && !s.faults.stop {
		s.fail("partition %d goes back from epoch %v to %v", e.Partition, s.epochs[e.Partition], e.Epoch)
	}
	s.epochs[e.Partition] = e.Epoch
	want := s.spent[e.Partition]
	if s.crashed {
		want = s.floor[e.Partition]
	}
	if !s.faults.stop {
		s.mustHave(n, e.Partition, want)
	}
}

// meet reports whether two nodes have heard each other's hello.
func (s *simulation) meet(a, b *simNode) bool {
	x, y := a.machine.members[b.Boot], b.machine.members[a.Boot]
	return x != nil && y != nil && x.inbound && y.inbound
}

func (s *simulation) mustHave(n *simNode, i int, want spending) {
	for purse, v := range want {
		if n.stores[i].spent[purse] < v {
			s.fail("boot %d holds partition %d without purse %d: %v of %v", n.Boot, i, purse, n.stores[i].spent, want)
		}
	}
}

func (s *simulation) sendMessage(n *simNode, to uint64, m Message) {
	if h, ok := m.(Handover); ok {
		for _, part := range h.Parts {
			s.pump(n, part.Partition, to)
		}
	}
	s.push(n.Boot, to, m)
}

func (s *simulation) push(from, to uint64, what any) {
	if l := s.links[[2]uint64{from, to}]; l != nil && l.up {
		l.queue = append(l.queue, what)
		if _, repeats := what.(Handover); repeats && s.rand.IntN(8) == 0 {
			l.queue = append(l.queue, what)
		}
	}
}

// pump sends what a replica lacks.
func (s *simulation) pump(n *simNode, i int, to uint64) {
	s.pumpSteps(n, to)
	st := &n.stores[i]
	for index := range st.replicas {
		if k := &st.replicas[index]; k.to == to && k.news && !k.inOrder {
			s.seq++
			k.inOrder = k.whole && s.rand.IntN(2) == 0
			s.push(n.Boot, to, simChunk{partition: i, epoch: k.epoch, start: k.whole, end: true, spent: k.lacks(st.spent), seq: s.seq, inOrder: k.inOrder})
			k.whole = false
		}
	}
}

// lacks returns what a replica lacks, which counts as told.
func (k *simReplica) lacks(spent spending) spending {
	news := maps.Clone(spent)
	maps.DeleteFunc(news, func(purse uint64, v int) bool { return !k.whole && k.told[purse] == v })
	k.news, k.told = false, maps.Clone(spent)
	return news
}

// pumpSteps sends what all replicas in order at a node lack.
func (s *simulation) pumpSteps(n *simNode, to uint64) {
	s.seq++
	steps := simSteps{s.seq, map[int]spending{}}
	for i := range n.stores {
		for index := range n.stores[i].replicas {
			if k := &n.stores[i].replicas[index]; k.to == to && k.news && k.inOrder {
				steps.spent[i] = k.lacks(n.stores[i].spent)
			}
		}
	}
	if len(steps.spent) > 0 {
		s.push(n.Boot, to, steps)
	}
}
