package replication

import (
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/ownership"
)

const (
	copyEvery  = 10 * time.Millisecond // between two times that changes are sent to replicas
	noteStates = 512                   // most buckets in a note,
	passStates = 256                   // and in a note of a pass
	noteChunks = 512                   // most chunks in a note
	window     = 8                     // most notes with buckets that are sent before the first is acknowledged
	passPause  = 3                     // passes pause this many times as long as their last note took
)

// maxPassPause bounds the pause between the messages of a full transfer. A message that packet loss has delayed for seconds
// must not leave partitions without a replica for three times as long.
const maxPassPause = time.Second

// An outbox has everything that another node is to be told while the stream to it is open. A pass sends it
// all buckets of a partition, to begin a replica.
type outbox struct {
	boot   uint64
	stream Outgoing
	poked  chan struct{} // holds one: there may be something to send
	ended  chan struct{} // closed when the stream has ended

	// What follows is guarded by the keeper's lock.
	queue   []parcel        // sent first, in this order
	exports []*export       // buckets that the node has asked for, and stashes
	due     bool            // it is time to send changes
	resting time.Duration   // passes pause until then
	sent    uint64          // number of the last note
	flying  []parcel        // sent and not acknowledged, if something waits for that
	loads   int             // how many of them have buckets,
	passes  int             // and how many belong to a pass
	journal *bucket.Journal // changes of the replicas in order, or nil if there are none yet
	unsent  pendingSteps
	lined   int          // room of the replicas that were put in order since it was last time to send changes
	gaps    gaps.Version // of the register, as it was last sent
	unsaved bool         // by the last acknowledgement
	// incomplete is that of the last acknowledgement.
	incomplete []int
	fetches    map[int]*export // by partition, the exports that are no stashes
	// The memory of the last note with buckets. The next one uses it again, since that one was sent.
	chunks []Chunk
	states []bucket.State
	steps  bucket.Steps
}

// A parcel is a note, and what has to be done once the other node has acknowledged it.
type parcel struct {
	note      Note
	states    []bucket.State // of all its chunks, one after another
	weighed   int            // how many of them are in weight
	weight    int            // see State.Room
	loaded    bool           // it has buckets
	pass      time.Duration  // when it was sent, if it belongs to a pass
	number    uint64         // on its stream, from 1
	begun     time.Duration  // when the oldest change in it happened, or 0
	passed    []*replica     // their passes end with it
	delivered []*export      // these stashes end with it
	heard     func()         // called too
}

// A replica is a copy of a partition that another node keeps and this node keeps up to date.
type replica struct {
	partition, index int
	to               uint64
	epoch            ownership.Epoch
	start            bool // the pass has yet to begin
	passing          bool // the pass has not ended
	inOrder          bool // see order.go
	unruly           bool // it was out of order, so it is not put in order again
	named            int  // how many changes were sent by name
}

// An export is buckets of one partition that are sent once: to a node that asked for them, or as a stash.
type export struct {
	ownership.Export
	cursor int // for Store.Export
}

func (b *outbox) push(p parcel) {
	b.queue = append(b.queue, p)
	b.poke()
}

func (b *outbox) poke() {
	select {
	case b.poked <- struct{}{}:
	default:
	}
}

// Tell sends another node everything that it is to be told, until the stream ends.
func (k *Keeper) Tell(boot uint64, out Outgoing) {
	box := &outbox{boot: boot, stream: out, poked: make(chan struct{}, 1), ended: make(chan struct{}), fetches: map[int]*export{}}
	k.event(func() []ownership.Effect {
		k.boxes[boot] = box
		return k.machine.Up(k.now(), boot)
	})
	var listening sync.WaitGroup
	listening.Go(func() {
		defer close(box.ended)
		for {
			heard, err := out.Heard()
			if err != nil {
				return
			}
			k.heard(box, heard)
		}
	})
	k.sendAll(box)
	out.End()
	listening.Wait()
	k.event(func() []ownership.Effect {
		delete(k.boxes, boot)
		return k.machine.Down(k.now(), boot)
	})
}

func (k *Keeper) sendAll(box *outbox) {
	for {
		for {
			p, ok := k.next(box)
			if !ok {
				break
			}
			if box.stream.Send(p.note) != nil {
				return
			}
		}
		select {
		case <-k.stop:
			return
		case <-box.ended:
			return
		case <-box.poked:
		}
	}
}

// next returns the next note of an outbox, or false if there is none for now.
func (k *Keeper) next(box *outbox) (parcel, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var p parcel
	switch {
	case len(box.queue) > 0:
		p = box.queue[0]
		box.queue[0] = parcel{}
		box.queue = box.queue[1:]
	case box.loads >= window:
		return parcel{}, false
	default:
		p.note.Chunks, p.states = box.chunks[:0], box.states[:0]
		k.load(box, &p)
		box.chunks, box.states = p.note.Chunks, p.states
		if len(p.note.Chunks) == 0 && p.note.Steps == nil {
			return parcel{}, false
		}
	}
	box.sent++
	p.number = box.sent
	k.daytime.stamp(&p.note)
	p.note.Gaps, box.gaps = k.accountant.register.Encode(box.gaps)
	p.loaded = p.note.Message == nil
	if p.loaded {
		box.loads++
	}
	if p.pass > 0 {
		box.passes++
	}
	if p.loaded || p.heard != nil {
		flying := p
		flying.note, flying.states = Note{}, nil // its buckets are not needed any more
		box.flying = append(box.flying, flying)
	}
	return p, true
}

// load fills a note with buckets: first those that were asked for, then changes, then those of passes.
func (k *Keeper) load(box *outbox, p *parcel) {
	for len(box.exports) > 0 && p.room() > 0 {
		e := box.exports[0]
		k.addExport(p, e)
		if p.last().End {
			box.exports = box.exports[1:]
			if !e.Merge {
				delete(box.fetches, e.Partition)
			}
		}
	}
	if len(p.note.Chunks) > 0 {
		return
	}
	if box.due {
		if k.addSteps(box, p) {
			return
		}
		k.addPending(box, p, false)
		box.due = p.room() <= 0
	}
	if len(p.note.Chunks) == 0 && k.mayPass(box) {
		p.pass = k.now()
		k.addPending(box, p, true)
	}
}

// mayPass reports whether a note of a pass may be sent. Passes are not urgent, and urgent notes would wait
// behind them, also at the receiver. So one note is sent at a time, with pauses that grow with the time that
// it took. A leaving node is in a hurry and does not pause.
func (k *Keeper) mayPass(box *outbox) bool {
	return k.leaving || box.passes == 0 && k.now() >= box.resting
}

// room returns how many more buckets fit into a note.
func (p *parcel) room() int {
	if len(p.note.Chunks) >= noteChunks {
		return 0
	}
	for ; p.weighed < len(p.states); p.weighed++ {
		p.weight += p.states[p.weighed].Room()
	}
	if p.pass > 0 {
		return passStates - p.weight
	}
	return noteStates - p.weight
}

func (p *parcel) last() *Chunk { return &p.note.Chunks[len(p.note.Chunks)-1] }

// addPending adds what the replicas at a node lack: those in a pass, or those that have had theirs.
func (k *Keeper) addPending(box *outbox, p *parcel, passing bool) {
	for index := range bucket.Slots {
		for i := range k.buckets.Pending(index) {
			r := k.replicas[i][index]
			if r == nil || r.to != box.boot || r.passing != passing {
				continue
			}
			room := p.room()
			if room <= 0 {
				return
			}
			if k.ordered(box, p, r) {
				k.putInOrder(box, p, r)
			} else {
				k.addChanges(p, r, room)
			}
		}
	}
}

// addChanges adds buckets that a replica lacks, at most the given number.
func (k *Keeper) addChanges(p *parcel, r *replica, most int) {
	before := len(p.states)
	c := k.buckets.Changes(r.partition, r.index, most, p.states)
	k.addChunk(p, r, c, before)
}

// addChunk adds a chunk with the states that are new in c.
func (k *Keeper) addChunk(p *parcel, r *replica, c bucket.Changes, before int) {
	p.states = c.States
	p.note.Chunks = append(p.note.Chunks, Chunk{
		Kind: Copied, Partition: r.partition, Epoch: r.epoch, Seq: c.Seq, Start: r.start || c.Restart, End: !c.Rest,
		States: c.States[before:],
	})
	r.start = false
	r.named += len(c.States) - before
	if !c.Rest && r.passing {
		r.passing = false
		p.passed = append(p.passed, r)
	}
	if begun := k.now() - c.Since; c.Since > 0 && (p.begun == 0 || begun < p.begun) {
		p.begun = begun
	}
}

// export queues buckets that another node has asked for, or a stash that it has to merge.
func (k *Keeper) export(e ownership.Export) {
	if e.Merge {
		k.markStash(e.Partition)
	}
	box := k.boxes[e.To]
	if box == nil {
		return
	}
	next := &export{Export: e, cursor: -1}
	switch obsolete := box.fetches[e.Partition]; {
	case e.Merge:
		box.exports = append(box.exports, next)
	case obsolete != nil: // its claim was given up, so the receiver would ignore it
		*obsolete = *next
	default:
		box.exports, box.fetches[e.Partition] = append(box.exports, next), next
	}
	box.poke()
}

func (k *Keeper) addExport(p *parcel, e *export) {
	c := Chunk{Kind: Fetched, Partition: e.Partition, Epoch: e.Epoch, Seq: e.Seq, Number: e.Number, Start: e.cursor < 0}
	before := len(p.states)
	switch {
	case !e.Merge:
		p.states, e.cursor = k.buckets.Export(e.Partition, e.cursor, p.room(), p.states)
	case k.older.withholds(e.Partition, e.To):
		e.cursor = 0
	default:
		p.states, e.cursor = k.stash.Export(e.Partition, e.cursor, p.room(), p.states)
	}
	c.States = p.states[before:]
	if e.Merge {
		c.Kind = Merged
		markAsCommon(&c)
	}
	c.End = e.cursor == 0
	if c.End && e.Merge {
		p.delivered = append(p.delivered, e)
	}
	p.note.Chunks = append(p.note.Chunks, c)
}

// heard takes an acknowledgement of the other node.
func (k *Keeper) heard(box *outbox, h Heard) {
	k.mu.Lock()
	defer k.mu.Unlock()
	box.incomplete, box.unsaved = h.Incomplete, h.Unsaved
	k.machine.Acknowledged(k.now(), box.boot, h.Crowded)
	for _, i := range h.Lost {
		k.sendAnew(box, i, true)
	}
	for len(box.flying) > 0 && box.flying[0].number <= h.Notes {
		p := box.flying[0]
		box.flying[0] = parcel{}
		box.flying = box.flying[1:]
		if p.loaded {
			box.loads--
		}
		if p.pass > 0 {
			box.passes--
			box.resting = k.now() + min(passPause*(k.now()-p.pass), maxPassPause)
		}
		k.settled(box, &p)
	}
	box.poke()
}

// settled does what had to wait until a parcel was acknowledged.
func (k *Keeper) settled(box *outbox, p *parcel) {
	if p.begun > 0 {
		k.metrics.lagged(k.now(), k.now()-p.begun)
	}
	if p.heard != nil {
		p.heard()
	}
	for _, r := range p.passed {
		if k.replicas[r.partition][r.index] == r {
			k.eventLocked(func() []ownership.Effect { return k.machine.Copied(r.partition, box.boot) })
		}
	}
	for _, e := range p.delivered {
		k.eventLocked(func() []ownership.Effect { return k.machine.Delivered(e.Partition, e.Number) })
		k.markStash(e.Partition)
	}
}
