package replication

import (
	"errors"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// A hearing is an open stream from another node.
type hearing struct {
	boot    uint64
	number  uint64                // of this stream, among all that this node has heard
	lost    []int                 // replicas that the last note has found out of order
	ignored map[int]bool          // partitions of which a chunk was ignored since the last pass began
	writers map[int]bucket.Writer // by partition, for the handovers that follow
	notes   chan received
	over    chan struct{} // closed when the stream was cut, or Hear has returned
	cut     bool          // nothing that was read from it counts any more; guarded by the keeper's lock
}

type received struct {
	note Note
	err  error
}

var errCut = errors.New("this node cut the stream, and takes nothing from its sender until a new hello")

// end cuts a stream. The keeper's lock is held.
func (h *hearing) end() {
	if !h.cut {
		h.cut = true
		close(h.over)
	}
}

// Hear listens to another node until the stream ends or is cut. A new stream from the same boot cuts the old
// one.
func (k *Keeper) Hear(boot uint64, in Incoming) error {
	h := &hearing{
		boot: boot, ignored: map[int]bool{}, writers: map[int]bucket.Writer{}, notes: make(chan received), over: make(chan struct{}),
	}
	if !k.welcome(h, in) {
		return errCut
	}
	err := k.listen(h, in)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.hearings[boot] == h {
		k.forgetHearing(h)
	}
	h.end()
	return err
}

// welcome begins to read a stream, unless the keeper is closed.
func (k *Keeper) welcome(h *hearing, in Incoming) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed {
		return false
	}
	if old := k.hearings[h.boot]; old != nil {
		old.end()
		k.forgetHearing(old)
	}
	delete(k.lost, h.boot) // it still runs, so its buckets are merged
	k.heardFrom++
	h.number = k.heardFrom
	k.hearings[h.boot] = h
	k.running.Go(func() { h.receive(in) })
	return true
}

// forgetHearing tells the machine that a stream has ended.
func (k *Keeper) forgetHearing(h *hearing) {
	delete(k.hearings, h.boot)
	delete(k.daytime.peers, h.boot)
	k.accountant.register.Disconnected(h.boot)
	k.eventLocked(func() []ownership.Effect { return k.machine.Ended(k.now(), h.boot) })
}

// receive reads a stream to its end. After Hear has returned, the caller ends the stream, and so receive ends
// too.
func (h *hearing) receive(in Incoming) {
	for {
		n, err := in.Recv()
		select {
		case h.notes <- received{n, err}:
		case <-h.over:
			return
		}
		if err != nil {
			return
		}
	}
}

// listen deals with one note after another, and acknowledges each.
func (k *Keeper) listen(h *hearing, in Incoming) error {
	for count := uint64(1); ; count++ {
		select {
		case <-h.over:
			return errCut
		case r := <-h.notes:
			if r.err != nil {
				return r.err
			}
			if !k.deal(h, r.note) {
				return errCut
			}
			k.Billing().Enforce() // the first message of a stream has the whole book, and no bucket
			if err := in.Ack(k.acknowledgement(h, count, r.note)); err != nil {
				return err
			}
		}
	}
}

// deal deals with a note, unless its stream was cut. It returns false if the stream has to end.
func (k *Keeper) deal(h *hearing, n Note) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.noticeStop()
	if h.cut {
		return false
	}
	k.daytime.receive(h.boot, &n, k.machine.Nodes())
	if len(n.Gaps) > 0 && k.accountant.register.Receive(n.Gaps) != nil {
		return false
	}
	if k.accountant.awaitsFinalStatus() { // a goodbye in this message would end the replicas at its sender
		k.accountant.updateStatus()
	}
	if n.Message != nil {
		if n.Message != (ownership.Beat{}) {
			k.wake()
		}
		k.offered = h.writers
		k.carryOut(func() []ownership.Effect { return k.machine.Hear(k.now(), h.boot, n.Message) })
		return true
	}
	if !k.machine.Hears(h.boot) {
		return false // buckets do not count before a hello either
	}
	if n.Steps != nil {
		k.follow(h, n.Steps)
	}
	for i := range n.Chunks {
		switch c := &n.Chunks[i]; c.Kind {
		case Copied:
			k.takeCopy(h, c)
		case Fetched:
			k.machine.Exporting(k.now(), h.boot)
			k.takeFetched(h.boot, c)
		case Merged:
			k.machine.Exporting(k.now(), h.boot)
			k.takeMerge(h.boot, c)
		case Based:
			h.writers[c.Partition] = bucket.Writer(c.Number)
		}
	}
	return true
}

func (k *Keeper) takeCopy(h *hearing, c *Chunk) {
	if c.Start {
		k.carryOut(func() []ownership.Effect { return k.machine.Replacing(h.boot, c.Partition, c.Epoch) })
		delete(h.ignored, c.Partition)
	}
	switch {
	case !k.machine.TakesCopy(h.boot, c.Partition, c.Epoch, c.Seq, c.Start, c.End):
		if !k.machine.Place(c.Partition).Epoch.After(c.Epoch) { // otherwise the sender is about to yield
			h.ignored[c.Partition] = true
		}
	case c.InOrder:
		k.arrange(h, c)
	default:
		k.install(c)
	}
}

// install puts buckets into a replica. If they begin a pass over the whole partition, that replaces the
// replica.
func (k *Keeper) install(c *Chunk) {
	i := c.Partition
	if c.Start {
		k.inPass[i] = true
		k.buckets.Begin(i)
	}
	k.buckets.Install(i, c.States)
	if c.End && k.inPass[i] {
		k.inPass[i] = false
		k.buckets.Complete(i)
	}
}

func (k *Keeper) takeFetched(from uint64, c *Chunk) {
	if !k.machine.TakesFetched(from, c.Partition, c.Number) {
		return
	}
	k.install(c)
	if c.End {
		k.eventLocked(func() []ownership.Effect { return k.machine.Fetched(from, c.Partition, c.Number) })
	}
}
