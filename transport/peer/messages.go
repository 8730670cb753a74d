package peer

import (
	"errors"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

func noteToWire(n replication.Note) *peerv1.Note {
	w := noteKind(n)
	w.ClockUnixNs = n.Clock
	w.LatestUnixNs = n.Latest
	w.CorrectionNs = int64(n.Correction)
	w.Trust = uint32(n.Trust)
	w.Gaps = n.Gaps
	return w
}

func noteKind(n replication.Note) *peerv1.Note {
	switch m := n.Message.(type) {
	case nil:
		if n.Steps != nil {
			return &peerv1.Note{Kind: &peerv1.Note_Steps{Steps: stepsToWire(n.Steps)}}
		}
		return &peerv1.Note{Kind: &peerv1.Note_Chunks{Chunks: chunksToWire(n.Chunks)}}
	case ownership.Hello:
		last := make([]ownership.Holding, 0, len(m.Last))
		for i, e := range m.Last {
			if e != (ownership.Epoch{}) {
				last = append(last, ownership.Holding{Partition: i, Epoch: e})
			}
		}
		return &peerv1.Note{Kind: &peerv1.Note_Greeting{Greeting: &peerv1.Greeting{
			Members: membersToWire(m.Members), Held: holdingsToWire(m.Held), Last: holdingsToWire(last),
		}}}
	case ownership.Announce:
		return &peerv1.Note{Kind: &peerv1.Note_Announce{Announce: &peerv1.Announce{
			Members: membersToWire(m.Members), Held: holdingsToWire(m.Held),
		}}}
	case ownership.Goodbye:
		return &peerv1.Note{Kind: &peerv1.Note_Goodbye{Goodbye: &peerv1.Goodbye{Unfinished: m.Unfinished}}}
	case ownership.Handover:
		from := make([]ownership.Holding, len(m.Parts))
		for i := range from {
			from[i] = ownership.Holding{Partition: m.Parts[i].Partition, Epoch: m.From[i]}
		}
		return &peerv1.Note{Kind: &peerv1.Note_Handover{Handover: &peerv1.Handover{
			Members: membersToWire(m.Members), Parts: holdingsToWire(m.Parts), From: holdingsToWire(from),
		}}}
	case ownership.Accepted:
		return &peerv1.Note{Kind: &peerv1.Note_Accepted{Accepted: holdingsToWire(m.Parts)}}
	case ownership.Refused:
		return &peerv1.Note{Kind: &peerv1.Note_Refused{Refused: holdingsToWire(m.Parts)}}
	case ownership.Ask:
		return &peerv1.Note{Kind: &peerv1.Note_Ask{Ask: &peerv1.Ask{
			Claim: m.Claim, Members: membersToWire(m.Members), Parts: holdingsToWire(m.Parts),
		}}}
	case ownership.Answer:
		return &peerv1.Note{Kind: &peerv1.Note_Answer{Answer: answerToWire(m)}}
	case ownership.Fetch:
		return &peerv1.Note{Kind: &peerv1.Note_Fetch{Fetch: &peerv1.Fetch{Claim: m.Claim, Partitions: partitionsToWire(m.Parts)}}}
	case ownership.Drop:
		return &peerv1.Note{Kind: &peerv1.Note_Drop{Drop: holdingsToWire(m.Parts)}, Replica: m.Replica}
	default: // an ownership.Beat: a heartbeat without content
		return &peerv1.Note{Kind: &peerv1.Note_Beat{Beat: &peerv1.Beat{}}}
	}
}

// noteFromWire decodes a message of the replication stream, or returns an error if it is malformed.
func noteFromWire(n *peerv1.Note) (replication.Note, error) {
	note := replication.Note{Clock: n.GetClockUnixNs(), Latest: n.GetLatestUnixNs(), Gaps: n.GetGaps()}
	note.Correction, note.Trust = time.Duration(n.GetCorrectionNs()), uint8(n.GetTrust())
	var err error
	switch {
	case n.GetChunks() != nil:
		note.Chunks, err = chunksFromWire(n.GetChunks())
	case n.GetSteps() != nil:
		note.Steps, err = stepsFromWire(n.GetSteps())
	default:
		note.Message, err = messageFromWire(n)
	}
	return note, err
}

func messageFromWire(n *peerv1.Note) (ownership.Message, error) {
	var r reader
	var m ownership.Message
	switch k := n.Kind.(type) {
	case *peerv1.Note_Greeting:
		hello := ownership.Hello{
			Members: r.members(k.Greeting.GetMembers()), Held: r.holdings(k.Greeting.GetHeld()),
			Last: make([]ownership.Epoch, ring.Partitions),
		}
		for _, h := range r.holdings(k.Greeting.GetLast()) {
			hello.Last[h.Partition] = h.Epoch
		}
		m = hello
	case *peerv1.Note_Announce:
		m = ownership.Announce{Members: r.members(k.Announce.GetMembers()), Held: r.holdings(k.Announce.GetHeld())}
	case *peerv1.Note_Beat:
		m = ownership.Beat{}
	case *peerv1.Note_Goodbye:
		m = ownership.Goodbye{Unfinished: k.Goodbye.GetUnfinished()}
	case *peerv1.Note_Handover:
		h := ownership.Handover{Members: r.members(k.Handover.GetMembers()), Parts: r.holdings(k.Handover.GetParts())}
		h.From = r.epochs(h.Parts, k.Handover.GetFrom())
		m = h
	case *peerv1.Note_Accepted:
		m = ownership.Accepted{Parts: r.holdings(k.Accepted)}
	case *peerv1.Note_Refused:
		m = ownership.Refused{Parts: r.holdings(k.Refused)}
	case *peerv1.Note_Ask:
		m = ownership.Ask{Claim: k.Ask.GetClaim(), Members: r.members(k.Ask.GetMembers()), Parts: r.holdings(k.Ask.GetParts())}
	case *peerv1.Note_Answer:
		m = r.answer(k.Answer)
	case *peerv1.Note_Fetch:
		m = ownership.Fetch{Claim: k.Fetch.GetClaim(), Parts: r.partitions(k.Fetch.GetPartitions())}
	case *peerv1.Note_Drop:
		m = ownership.Drop{Parts: r.holdings(k.Drop), Replica: n.GetReplica()}
	default:
		return nil, errors.New("read note: the kind is not known")
	}
	return m, r.err
}

func membersToWire(members []ownership.Member) []*peerv1.Member {
	all := make([]*peerv1.Member, len(members))
	for i, m := range members {
		all[i] = &peerv1.Member{Boot: m.Boot, Id: m.ID, Addr: m.Addr, State: uint32(m.State)}
	}
	return all
}

func partitionsToWire(parts []int) []uint32 {
	all := make([]uint32, len(parts))
	for i, p := range parts {
		all[i] = uint32(p)
	}
	return all
}

func holdingsToWire(parts []ownership.Holding) *peerv1.Holdings {
	h := &peerv1.Holdings{}
	at := map[uint64]uint32{}
	for _, p := range parts {
		boot, ok := at[p.Epoch.Boot]
		if !ok {
			boot = uint32(len(h.Table))
			at[p.Epoch.Boot] = boot
			h.Table = append(h.Table, p.Epoch.Boot)
		}
		h.Partitions = append(h.Partitions, uint32(p.Partition))
		h.Counters = append(h.Counters, p.Epoch.Counter)
		h.Boots = append(h.Boots, boot)
	}
	return h
}

func answerToWire(m ownership.Answer) *peerv1.Answer {
	a := &peerv1.Answer{Claim: m.Claim, Members: membersToWire(m.Members)}
	var last, copies []ownership.Holding
	for _, v := range m.Parts {
		last = append(last, ownership.Holding{Partition: v.Partition, Epoch: v.Last})
		copies = append(copies, ownership.Holding{Partition: v.Partition, Epoch: v.Copy.Epoch})
		a.Yes = append(a.Yes, v.Yes)
		a.Complete = append(a.Complete, v.Copy.Complete)
		a.Seqs = append(a.Seqs, v.Copy.Seq)
	}
	a.Last, a.Copies = holdingsToWire(last), holdingsToWire(copies)
	return a
}

// A reader reads parts of messages and remembers the first error.
type reader struct{ err error }

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("read note: "+format, args...)
	}
}

func (r *reader) members(list []*peerv1.Member) []ownership.Member {
	var all []ownership.Member
	for _, m := range list {
		if m.GetBoot() == 0 || m.GetId() == "" || m.GetState() > uint32(ownership.Left) {
			r.fail("member %q with boot %x and state %d is not valid", m.GetId(), m.GetBoot(), m.GetState())
			return nil
		}
		if len(m.GetId()) > maxName || len(m.GetAddr()) > maxAddr {
			r.fail("the id of a member has %d bytes and its address %d: expected at most %d and %d",
				len(m.GetId()), len(m.GetAddr()), maxName, maxAddr)
			return nil
		}
		all = append(all, ownership.Member{Boot: m.Boot, ID: m.Id, Addr: m.Addr, State: ownership.State(m.State)})
	}
	return all
}

func (r *reader) partitions(list []uint32) []int {
	if len(list) > maxParts {
		r.fail("%d partitions are named: expected at most %d", len(list), maxParts)
		return nil
	}
	var all []int
	for _, p := range list {
		if p >= ring.Partitions {
			r.fail("partition %d is not below %d", p, ring.Partitions)
			return nil
		}
		all = append(all, int(p))
	}
	return all
}

func (r *reader) holdings(h *peerv1.Holdings) []ownership.Holding {
	n := len(h.GetPartitions())
	if len(h.GetCounters()) != n || len(h.GetBoots()) != n {
		r.fail("columns of %d partitions, %d counters and %d boots differ", n, len(h.GetCounters()), len(h.GetBoots()))
		return nil
	}
	var all []ownership.Holding
	for i, p := range r.partitions(h.GetPartitions()) {
		if !below(h.Boots[i], len(h.Table)) {
			r.fail("boot %d is not in a table of %d", h.Boots[i], len(h.Table))
			return nil
		}
		e, err := epochFromWire(h.Counters[i], h.Table[h.Boots[i]])
		if err != nil {
			r.fail("%w", err)
			return nil
		}
		all = append(all, ownership.Holding{Partition: p, Epoch: e})
	}
	return all
}

// epochs reads epochs from h, which must name the same partitions as parts, in the same order.
func (r *reader) epochs(parts []ownership.Holding, h *peerv1.Holdings) []ownership.Epoch {
	more := r.holdings(h)
	if len(more) != len(parts) {
		r.fail("%d epochs for %d partitions", len(more), len(parts))
		return nil
	}
	epochs := make([]ownership.Epoch, len(parts))
	for i := range parts {
		if more[i].Partition != parts[i].Partition {
			r.fail("an epoch of partition %d in the place of partition %d", more[i].Partition, parts[i].Partition)
			return nil
		}
		epochs[i] = more[i].Epoch
	}
	return epochs
}

func (r *reader) answer(a *peerv1.Answer) ownership.Answer {
	last := r.holdings(a.GetLast())
	copies := r.epochs(last, a.GetCopies())
	m := ownership.Answer{Claim: a.GetClaim(), Members: r.members(a.GetMembers())}
	if n := len(last); len(a.GetYes()) != n || len(a.GetComplete()) != n || len(a.GetSeqs()) != n || len(copies) != n {
		r.fail("the columns of an answer differ in length")
		return m
	}
	for i, h := range last {
		m.Parts = append(m.Parts, ownership.Verdict{
			Partition: h.Partition, Yes: a.Yes[i], Last: h.Epoch,
			Copy: ownership.Version{Complete: a.Complete[i], Epoch: copies[i], Seq: a.Seqs[i]},
		})
	}
	return m
}
