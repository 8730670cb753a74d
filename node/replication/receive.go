package replication

import (
	"errors"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// An inbound is the state of an open stream from another node.
type inbound struct {
	boot      uint64
	id        uint64                // unique among this node's inbound streams
	outOfSync []int                 // partitions whose replicas could not apply a change, for the next acknowledgement
	ignored   map[int]bool          // partitions of which a chunk was ignored since their last full sync began
	writers   map[int]bucket.Writer // by partition, the IDs under which the peer counts usage, sent ahead of handovers
	messages  chan received
	done      chan struct{} // closed when the stream was cut, or Hear has returned
	cut       bool          // messages that were read but not yet handled are dropped; guarded by the keeper's lock
}

type received struct {
	note Note
	err  error
}

var errCut = errors.New("this node cut the stream, and takes nothing from its sender until a new hello")

// end cuts the stream: no further message of it is handled. The keeper's lock must be held.
func (from *inbound) end() {
	if !from.cut {
		from.cut = true
		close(from.done)
	}
}

// Hear handles the messages of the peer with the given boot ID, until the stream ends or this node cuts it. A new
// stream from the same peer replaces the old one.
func (k *Keeper) Hear(boot uint64, in Incoming) error {
	from := &inbound{
		boot: boot, ignored: map[int]bool{}, writers: map[int]bucket.Writer{}, messages: make(chan received), done: make(chan struct{}),
	}
	if !k.addInbound(from, in) {
		return errCut
	}
	err := k.serveInbound(from, in)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.inbounds[boot] == from {
		k.removeInbound(from)
	}
	from.end()
	return err
}

// addInbound registers a stream and starts reading it. It returns false if the keeper is closed.
func (k *Keeper) addInbound(from *inbound, in Incoming) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed {
		return false
	}
	if old := k.inbounds[from.boot]; old != nil {
		old.end()
		k.removeInbound(old)
	}
	delete(k.lost, from.boot) // the peer is alive, so the usage that a takeover has missed will be merged
	k.lastInboundID++
	from.id = k.lastInboundID
	k.inbounds[from.boot] = from
	k.running.Go(func() { from.readLoop(in) })
	return true
}

// removeInbound unregisters a stream, and reports its end to the state machine and the gap register.
func (k *Keeper) removeInbound(from *inbound) {
	delete(k.inbounds, from.boot)
	delete(k.clockSync.peers, from.boot)
	k.accountant.register.Disconnected(from.boot)
	k.eventLocked(func() []ownership.Effect { return k.machine.Ended(k.now(), from.boot) })
}

// readLoop passes the stream's messages to serveInbound. A blocked Recv returns when the caller of Hear closes the stream.
func (from *inbound) readLoop(in Incoming) {
	for {
		n, err := in.Recv()
		select {
		case from.messages <- received{n, err}:
		case <-from.done:
			return
		}
		if err != nil {
			return
		}
	}
}

// serveInbound handles and acknowledges the messages of a stream, in order.
func (k *Keeper) serveInbound(from *inbound, in Incoming) error {
	for count := uint64(1); ; count++ {
		select {
		case <-from.done:
			return errCut
		case r := <-from.messages:
			if r.err != nil {
				return r.err
			}
			if !k.handleMessage(from, r.note) {
				return errCut
			}
			// The message may have said which quotas have billed usage. --protect-usage must act on that before their buckets arrive.
			k.Billing().Enforce()
			if err := in.Ack(k.acknowledgement(from, count, r.note)); err != nil {
				return err
			}
		}
	}
}

// handleMessage applies one message from a peer. It returns false if the stream was cut or has to end.
func (k *Keeper) handleMessage(from *inbound, n Note) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.detectStall()
	if from.cut {
		return false
	}
	k.clockSync.receive(from.boot, &n, k.machine.Nodes())
	if len(n.Gaps) > 0 && k.accountant.register.Receive(n.Gaps) != nil {
		return false
	}
	// This node is stopping, so record now whether its usage is replicated. If the message is a goodbye, the replicas on its sender
	// no longer count afterwards.
	if k.accountant.awaitsFinalStatus() {
		k.accountant.updateStatus()
	}
	if n.Message != nil {
		if n.Message != (ownership.Beat{}) {
			k.wake()
		}
		k.peerWriters = from.writers
		k.advance(func() []ownership.Effect { return k.machine.Hear(k.now(), from.boot, n.Message) })
		return true
	}
	if !k.machine.Hears(from.boot) {
		return false // a stream must begin with a hello
	}
	if n.Steps != nil {
		k.applySteps(from, n.Steps)
	}
	for i := range n.Chunks {
		switch c := &n.Chunks[i]; c.Kind {
		case Copied:
			k.receiveReplicated(from, c)
		case Fetched:
			k.machine.Exporting(k.now(), from.boot)
			k.receiveFetched(from.boot, c)
		case Merged:
			k.machine.Exporting(k.now(), from.boot)
			k.receiveStash(from.boot, c)
		case Based:
			from.writers[c.Partition] = bucket.Writer(c.Number)
		}
	}
	return true
}

func (k *Keeper) receiveReplicated(from *inbound, c *Chunk) {
	if c.Start {
		k.advance(func() []ownership.Effect { return k.machine.Replacing(from.boot, c.Partition, c.Epoch) })
		delete(from.ignored, c.Partition)
	}
	switch {
	case !k.machine.TakesCopy(from.boot, c.Partition, c.Epoch, c.Seq, c.Start, c.End):
		// Remember to request the ignored partition again, unless the sender is an outdated owner, which will step down.
		if !k.machine.Place(c.Partition).Epoch.After(c.Epoch) {
			from.ignored[c.Partition] = true
		}
	case c.InOrder:
		k.installInOrder(from, c)
	default:
		k.install(c)
	}
}

// install writes the buckets of a chunk into the local replica. The chunks of a full sync replace the whole replica.
func (k *Keeper) install(c *Chunk) {
	i := c.Partition
	if c.Start {
		k.syncing[i] = true
		k.buckets.Begin(i)
	}
	k.buckets.Install(i, c.States)
	if c.End && k.syncing[i] {
		k.syncing[i] = false
		k.buckets.Complete(i)
	}
}

func (k *Keeper) receiveFetched(from uint64, c *Chunk) {
	if !k.machine.TakesFetched(from, c.Partition, c.Number) {
		return
	}
	k.install(c)
	if c.End {
		k.eventLocked(func() []ownership.Effect { return k.machine.Fetched(from, c.Partition, c.Number) })
	}
}
