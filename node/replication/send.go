package replication

import (
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/ownership"
)

const (
	flushEvery      = 10 * time.Millisecond // interval at which changes are sent to replicas
	maxBuckets      = 512                   // buckets per message
	maxSyncBuckets  = 256                   // buckets per message of a full sync
	maxChunks       = 512                   // chunks per message
	maxInFlight     = 8                     // unacknowledged messages with buckets, per stream
	syncPauseFactor = 3                     // a full sync pauses for this many times the round trip of its last message
)

// maxSyncPause bounds the pause between the messages of a full sync. A message that packet loss has delayed for seconds
// must not leave partitions without a replica for three times as long.
const maxSyncPause = time.Second

// An outbox is the state of an open stream to a peer: what has yet to be sent, and what awaits acknowledgement.
type outbox struct {
	boot   uint64
	stream Outgoing
	ready  chan struct{} // capacity 1; signals that there may be something to send
	ended  chan struct{} // closed when the stream has ended

	// What follows is guarded by the keeper's lock.
	queue         []envelope      // sent first, in this order
	exports       []*export       // replicas that the peer has requested, and buckets for it to merge
	flushDue      bool            // it is time to send changes
	nextSyncAt    time.Duration   // full syncs pause until this time
	sent          uint64          // number of the last message sent
	inFlight      []envelope      // unacknowledged messages that have buckets or an onAck
	dataInFlight  int             // unacknowledged messages with buckets
	syncsInFlight int             // unacknowledged messages of full syncs
	journal       *bucket.Journal // changes for the replicas that get them by index; nil until there is such a replica
	unsent        pendingSteps
	switchedSize  int          // size of the replicas that have switched to the journal since the last flush
	gaps          gaps.Version // version of the register of gaps in usage reports that was last sent
	unsaved       bool         // the last acknowledgement said that the peer could not write to its disk
	// incomplete lists the partitions whose replicas at the peer lack buckets, according to its last acknowledgement.
	incomplete []int
	fetches    map[int]*export // by partition, the entries of exports that are requested replicas
	// Buffers that each message with buckets reuses, since the previous one has been sent by then.
	chunks []Chunk
	states []bucket.State
	steps  bucket.Steps
}

// An envelope is an outgoing message, with what has to be done once the peer has acknowledged it.
type envelope struct {
	note         Note
	states       []bucket.State // the buckets of all its chunks, concatenated
	measured     int            // how many elements of states have been added to size
	size         int            // estimated size of the message; a bucket without leases counts as 1
	hasData      bool           // it counts against maxInFlight
	syncSentAt   time.Duration  // when it was sent, if it belongs to a full sync; otherwise 0
	number       uint64         // its position in the stream, from 1
	oldestChange time.Duration  // when the oldest change in it happened, or 0
	synced       []*replica     // the replicas whose full sync it completes
	delivered    []*export      // the transfers of buckets for merging that this message completes
	onAck        func()         // called with the keeper's lock held; may be nil
}

// A replica is a copy of a partition that another node keeps and this node keeps up to date.
type replica struct {
	partition, index int
	to               uint64
	epoch            ownership.Epoch
	startsSync       bool // the first chunk of its full sync has yet to be sent
	syncing          bool // the last chunk of its full sync has yet to be sent
	journaled        bool // its changes name buckets by index instead of by key: see journal.go
	byKeyOnly        bool // the peer has reported it out of sync, so its changes always name buckets by key
	sentByKey        int  // number of buckets that were sent with their keys
}

// An export is a one-time transfer of a partition's buckets: a replica that a peer has requested, or usage for it to merge.
type export struct {
	ownership.Export
	cursor int // where Store.Export continues; -1 at the start
}

func (b *outbox) push(env envelope) {
	b.queue = append(b.queue, env)
	b.notify()
}

func (b *outbox) notify() {
	select {
	case b.ready <- struct{}{}:
	default:
	}
}

// Tell sends ownership messages and buckets to the peer with the given boot ID, until the stream ends.
func (k *Keeper) Tell(boot uint64, out Outgoing) {
	box := &outbox{boot: boot, stream: out, ready: make(chan struct{}, 1), ended: make(chan struct{}), fetches: map[int]*export{}}
	k.event(func() []ownership.Effect {
		k.outboxes[boot] = box
		return k.machine.Up(k.now(), boot)
	})
	var ackReader sync.WaitGroup
	ackReader.Go(func() {
		defer close(box.ended)
		for {
			ack, err := out.Heard()
			if err != nil {
				return
			}
			k.handleAck(box, ack)
		}
	})
	k.sendLoop(box)
	out.End()
	ackReader.Wait()
	k.event(func() []ownership.Effect {
		delete(k.outboxes, boot)
		return k.machine.Down(k.now(), boot)
	})
}

func (k *Keeper) sendLoop(box *outbox) {
	for {
		for {
			env, ok := k.nextMessage(box)
			if !ok {
				break
			}
			if box.stream.Send(env.note) != nil {
				return
			}
		}
		select {
		case <-k.stop:
			return
		case <-box.ended:
			return
		case <-box.ready:
		}
	}
}

// nextMessage returns the next message to send, or false if there is none or too many are unacknowledged.
func (k *Keeper) nextMessage(box *outbox) (envelope, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var env envelope
	switch {
	case len(box.queue) > 0:
		env = box.queue[0]
		box.queue[0] = envelope{}
		box.queue = box.queue[1:]
	case box.dataInFlight >= maxInFlight:
		return envelope{}, false
	default:
		env.note.Chunks, env.states = box.chunks[:0], box.states[:0]
		k.fillMessage(box, &env)
		box.chunks, box.states = env.note.Chunks, env.states
		if len(env.note.Chunks) == 0 && env.note.Steps == nil {
			return envelope{}, false
		}
	}
	box.sent++
	env.number = box.sent
	k.clockSync.stamp(&env.note)
	env.note.Gaps, box.gaps = k.accountant.register.Encode(box.gaps)
	env.hasData = env.note.Message == nil
	if env.hasData {
		box.dataInFlight++
	}
	if env.syncSentAt > 0 {
		box.syncsInFlight++
	}
	if env.hasData || env.onAck != nil {
		pending := env
		pending.note, pending.states = Note{}, nil // nothing is retransmitted, so drop the payload
		box.inFlight = append(box.inFlight, pending)
	}
	return env, true
}

// fillMessage adds buckets to a message. Buckets that the peer has requested or must merge come first, then changes for replicas,
// then full syncs.
func (k *Keeper) fillMessage(box *outbox, env *envelope) {
	for len(box.exports) > 0 && env.room() > 0 {
		e := box.exports[0]
		k.addExport(env, e)
		if env.lastChunk().End {
			box.exports = box.exports[1:]
			if !e.Merge {
				delete(box.fetches, e.Partition)
			}
		}
	}
	if len(env.note.Chunks) > 0 {
		return
	}
	if box.flushDue {
		if k.addSteps(box, env) {
			return
		}
		k.addPending(box, env, false)
		box.flushDue = env.room() <= 0
	}
	if len(env.note.Chunks) == 0 && k.maySync(box) {
		env.syncSentAt = k.now()
		k.addPending(box, env, true)
	}
}

// maySync reports whether a message of a full sync may be sent. Such messages would delay urgent ones, also at the
// receiver, so only one is in flight, followed by a pause in proportion to its round trip. A leaving node has little
// time, and is not throttled.
func (k *Keeper) maySync(box *outbox) bool {
	return k.leaving || box.syncsInFlight == 0 && k.now() >= box.nextSyncAt
}

// room returns how many more buckets fit into the message.
func (env *envelope) room() int {
	if len(env.note.Chunks) >= maxChunks {
		return 0
	}
	for ; env.measured < len(env.states); env.measured++ {
		env.size += env.states[env.measured].Room()
	}
	if env.syncSentAt > 0 {
		return maxSyncBuckets - env.size
	}
	return maxBuckets - env.size
}

func (env *envelope) lastChunk() *Chunk { return &env.note.Chunks[len(env.note.Chunks)-1] }

// addPending adds unsent buckets to a message: for the peer's replicas that are in a full sync if syncing is set, and
// for its other replicas if not.
func (k *Keeper) addPending(box *outbox, env *envelope, syncing bool) {
	for index := range bucket.Slots {
		for i := range k.buckets.Pending(index) {
			r := k.replicas[i][index]
			if r == nil || r.to != box.boot || r.syncing != syncing {
				continue
			}
			room := env.room()
			if room <= 0 {
				return
			}
			if k.prepareJournal(box, env, r) {
				k.switchToJournal(box, env, r)
			} else {
				k.addChanges(env, r, room)
			}
		}
	}
}

// addChanges adds buckets that a replica lacks, at most the given number.
func (k *Keeper) addChanges(env *envelope, r *replica, most int) {
	before := len(env.states)
	c := k.buckets.Changes(r.partition, r.index, most, env.states)
	k.addChunk(env, r, c, before)
}

// addChunk adds c.States[before:] to a message as one chunk, and records the replica's progress.
func (k *Keeper) addChunk(env *envelope, r *replica, c bucket.Changes, before int) {
	env.states = c.States
	env.note.Chunks = append(env.note.Chunks, Chunk{
		Kind: Copied, Partition: r.partition, Epoch: r.epoch, Seq: c.Seq, Start: r.startsSync || c.Restart, End: !c.Rest,
		States: c.States[before:],
	})
	r.startsSync = false
	r.sentByKey += len(c.States) - before
	if !c.Rest && r.syncing {
		r.syncing = false
		env.synced = append(env.synced, r)
	}
	if changedAt := k.now() - c.Since; c.Since > 0 && (env.oldestChange == 0 || changedAt < env.oldestChange) {
		env.oldestChange = changedAt
	}
}

// export queues buckets that another node has asked for, or whose usage it has to merge.
func (k *Keeper) export(e ownership.Export) {
	if e.Merge {
		k.markStash(e.Partition)
	}
	box := k.outboxes[e.To]
	if box == nil {
		return
	}
	next := &export{Export: e, cursor: -1}
	switch obsolete := box.fetches[e.Partition]; {
	case e.Merge:
		box.exports = append(box.exports, next)
	case obsolete != nil: // replace the peer's earlier request: it has abandoned that takeover, and would ignore the response
		*obsolete = *next
	default:
		box.exports, box.fetches[e.Partition] = append(box.exports, next), next
	}
	box.notify()
}

func (k *Keeper) addExport(env *envelope, e *export) {
	c := Chunk{Kind: Fetched, Partition: e.Partition, Epoch: e.Epoch, Seq: e.Seq, Number: e.Number, Start: e.cursor < 0}
	before := len(env.states)
	switch {
	case !e.Merge:
		env.states, e.cursor = k.buckets.Export(e.Partition, e.cursor, env.room(), env.states)
	case k.older.withholds(e.Partition, e.To):
		e.cursor = 0
	default:
		env.states, e.cursor = k.stash.Export(e.Partition, e.cursor, env.room(), env.states)
	}
	c.States = env.states[before:]
	if e.Merge {
		c.Kind = Merged
		markAsCommon(&c)
	}
	c.End = e.cursor == 0
	if c.End && e.Merge {
		env.delivered = append(env.delivered, e)
	}
	env.note.Chunks = append(env.note.Chunks, c)
}

// handleAck completes the messages that a peer has acknowledged, and starts the full syncs that it requests.
func (k *Keeper) handleAck(box *outbox, ack Heard) {
	k.mu.Lock()
	defer k.mu.Unlock()
	box.incomplete, box.unsaved = ack.Incomplete, ack.Unsaved
	k.machine.Acknowledged(k.now(), box.boot, ack.Crowded)
	for _, i := range ack.Lost {
		k.resync(box, i, true)
	}
	for len(box.inFlight) > 0 && box.inFlight[0].number <= ack.Notes {
		env := box.inFlight[0]
		box.inFlight[0] = envelope{}
		box.inFlight = box.inFlight[1:]
		if env.hasData {
			box.dataInFlight--
		}
		if env.syncSentAt > 0 {
			box.syncsInFlight--
			box.nextSyncAt = k.now() + min(syncPauseFactor*(k.now()-env.syncSentAt), maxSyncPause)
		}
		k.completeMessage(box, &env)
	}
	box.notify()
}

// completeMessage records the lag of an acknowledged message, and tells the state machine which transfers it has finished.
func (k *Keeper) completeMessage(box *outbox, env *envelope) {
	if env.oldestChange > 0 {
		k.metrics.observeLag(k.now(), k.now()-env.oldestChange)
	}
	if env.onAck != nil {
		env.onAck()
	}
	for _, r := range env.synced {
		if k.replicas[r.partition][r.index] == r {
			k.eventLocked(func() []ownership.Effect { return k.machine.Copied(r.partition, box.boot) })
		}
	}
	for _, e := range env.delivered {
		k.eventLocked(func() []ownership.Effect { return k.machine.Delivered(e.Partition, e.Number) })
		k.markStash(e.Partition)
	}
}
