package events

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A node keeps its events in one file of its data directory: a header, and then one JSON record per event. While the
// node runs, Running is set and the file has only the events of earlier runs. So the next run can detect a crash, and
// loses only the events of the crashed run.

type header struct {
	Running  uint64             `json:"running,omitempty"` // incarnation of the running process; 0 once it has saved its events
	Events   int                `json:"events"`
	Begins   time.Time          `json:"begins"`
	Runs     []run              `json:"runs"`
	Departed []survey.Departure `json:"departed"`
	Losses   []savedLoss        `json:"losses"`
	Expired  map[Type]uint64    `json:"expired"`
}

type savedLoss struct {
	Limit string `json:"limit"`
	Type  Type   `json:"type"`
	loss
}

type saved struct {
	entry
	Number  uint64 `json:"number"` // record.id, saved so that the event keeps its ID after a restart
	Flooded bool   `json:"flooded,omitempty"`
}

// Running returns what the events file should contain while the node runs: the events of earlier processes, and a marker
// by which the next start detects a crash. Write it again after each signal of Outdated.
func (l *Log) Running() [][]byte {
	h := header{Running: l.config.Boot, Departed: l.config.Cluster.Departures()}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	if l.config.Retention > 0 {
		h.Runs = l.runs
	}
	select {
	case <-l.outdated:
	default:
	}
	return l.encode(h)
}

// Outdated signals that the events file must be rewritten, because it has expired events, or plain keys that are now secret.
func (l *Log) Outdated() <-chan struct{} { return l.outdated }

func (l *Log) outdate() {
	select {
	case l.outdated <- struct{}{}:
	default:
	}
}

// Save returns the contents of the events file at shutdown. Call it after the node has sent its last response.
func (l *Log) Save() [][]byte {
	if l.config.Retention == 0 {
		return l.Running() // recording is off, so leave the crash marker: the next start then reports missing events
	}
	h := header{Departed: append(l.config.Cluster.Departures(), l.config.Cluster.Others()...)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expire()
	l.store.numberHeld()
	h.Runs = append(slices.Clone(l.runs), run{l.config.Boot, l.store.seq, time.Now().UnixMilli()})
	return l.encode(h)
}

// numberHeld assigns sequence numbers to all records that are still hidden from polling consumers, so that they can be saved.
func (s *store) numberHeld() {
	for i := range s.pools {
		for _, g := range s.pools[i].groups {
			for _, r := range g.records {
				if r.seq == 0 {
					s.number(g, r)
				}
			}
		}
	}
}

// encode returns the contents of the events file: h, then the events of the processes in h.Runs. The caller holds l.mu.
func (l *Log) encode(h header) [][]byte {
	var head uint64
	if n := len(h.Runs); n > 0 {
		head = h.Runs[n-1].Head
	}
	s, all := l.store, [][]byte{nil}
	// A restart with a longer retention must not claim to cover expired events.
	h.Begins = timeOf(max(l.begins.UnixMilli(), l.horizon(time.Now().UnixMilli())))
	h.Expired = map[Type]uint64{}
	for i, kind := range types {
		h.Expired[kind] = min(s.pools[i].expired, head)
		for _, g := range s.pools[i].groups {
			for _, r := range g.records {
				if r.id <= head {
					text, _ := json.Marshal(saved{entry{r.event(g.stream), r.seq}, r.id, g.flooded}) // cannot fail for this type
					all = append(all, text)
				}
			}
		}
		for limit, streams := range s.streams {
			lost := streams[i].lost
			lost.Seq = min(lost.Seq, head)
			if lost.Seq > 0 {
				h.Losses = append(h.Losses, savedLoss{limit, kind, lost})
			}
		}
	}
	h.Events = len(all) - 1
	all[0], _ = json.Marshal(h) // cannot fail for this type
	return all
}

// Restore loads the records that an earlier run has saved. Call it before the first check. If they are missing or
// damaged, it loads none, and the feed reports the loss.
func (l *Log) Restore(records [][]byte) error {
	lost := func(boot uint64) {
		l.config.Cluster.Remember(survey.Departure{Node: l.config.Node, Boot: boot, At: time.Now()})
	}
	h, events, err := decode(records)
	l.config.Cluster.Remember(h.Departed...)
	if err != nil {
		lost(0)
		return fmt.Errorf("read events: %w", err)
	}
	if h.Running != 0 || len(h.Runs) == 0 {
		lost(h.Running)
	}
	if len(h.Runs) == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.store
	l.runs = h.Runs
	l.begins = h.Begins
	s.seq = h.Runs[len(h.Runs)-1].Head
	for i, kind := range types {
		s.pools[i].expired = h.Expired[kind]
	}
	for _, saved := range h.Losses {
		st := s.stream(saved.Limit, saved.Type)
		st.lost, st.used = saved.loss, saved.To
	}
	for i := range events {
		s.restore(&events[i])
	}
	l.expire()
	return nil
}

func decode(records [][]byte) (h header, events []saved, err error) {
	if len(records) == 0 {
		return h, nil, nil
	}
	if err := json.Unmarshal(records[0], &h); err != nil {
		return h, nil, err
	}
	if h.Events != len(records)-1 || h.Running == 0 && len(h.Runs) == 0 {
		return h, nil, errors.New("records are missing")
	}
	unknown := func(kind Type) bool { return !slices.Contains(types[:], kind) } // event types from a later release are skipped
	h.Losses = slices.DeleteFunc(h.Losses, func(l savedLoss) bool { return unknown(l.Type) })
	events = make([]saved, len(records)-1)
	for i := range events {
		if err := json.Unmarshal(records[i+1], &events[i]); err != nil {
			return h, nil, err
		}
	}
	return h, slices.DeleteFunc(events, func(e saved) bool { return unknown(e.Type) }), nil
}

// restore appends a saved event. It may evict others, since the memory budget may be smaller than in the last run.
func (s *store) restore(e *saved) {
	st, r := s.stream(e.Limit, e.Type), recordOf(&e.Event)
	r.id = e.Number
	r.seq = e.Seq
	r.sealed = true
	p := st.pool
	if n := len(p.groups); n == 0 || p.groups[n-1].stream != st || p.groups[n-1].minute != r.time/minuteMS {
		p.groups = append(p.groups, &group{stream: st, minute: r.time / minuteMS, flooded: e.Flooded, bytes: groupBytes})
		p.bytes += groupBytes
	}
	g := p.groups[len(p.groups)-1]
	g.records = append(g.records, r)
	g.newest = max(g.newest, r.seq)
	st.used = max(st.used, r.last)
	for g.bytes, p.bytes = g.bytes+r.bytes(), p.bytes+r.bytes(); p.bytes > p.budget; {
		s.evict(p.victim())
	}
}
