package events

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// This file reads the events of one node.

// A request selects events. Zero values select all.
type request struct {
	Limit string   `json:"limit,omitempty"`
	Keys  []uint64 `json:"keys,omitempty"` // hashes of the keys to match, since a key may be a credential
	Types []Type   `json:"types,omitempty"`
	Since int64    `json:"since,omitempty"` // Unix milliseconds
	Most  int      `json:"most"`

	Newest  bool              `json:"newest,omitempty"`  // return the latest events first, without a cursor
	Follows bool              `json:"follows,omitempty"` // the consumer has sent a cursor
	After   map[uint64]uint64 `json:"after,omitempty"`   // the last sequence number that the consumer has read, by incarnation
}

type reply struct {
	Retention int64     `json:"retention"` // milliseconds; 0 if events are off
	Begins    time.Time `json:"begins"`
	Runs      []run     `json:"runs"` // the node's processes whose events it has; the current one comes last
	Entries   []entry   `json:"entries"`
	More      bool      `json:"more,omitempty"`
	Gaps      []Gap     `json:"gaps,omitempty"`
}

type entry struct {
	Event
	Seq uint64 `json:"seq"`
}

// mostLosses is the maximum number of notices about dropped events in the reply of one node.
const mostLosses = 20

func (q *request) selects(st *stream) bool {
	return (q.Limit == "" || q.Limit == st.limit) && q.selectsType(st.kind)
}

func (q *request) selectsType(kind Type) bool {
	return q.Types == nil || slices.Contains(q.Types, kind)
}

// A found is an event that matches a request. Its stream gives its limit and type.
type found struct {
	*record
	stream *stream
}

func (l *Log) read(q request) reply {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, after := time.Now().UnixMilli(), q.After[l.config.Boot]
	for _, run := range l.runs {
		after = max(after, q.After[run.Boot])
	}
	order := func(a, b found) int { return cmp.Compare(a.seq, b.seq) }
	if q.Newest {
		order = func(a, b found) int { return cmp.Or(cmp.Compare(b.last, a.last), cmp.Compare(b.id, a.id)) }
	}
	most := min(max(q.Most, 1), MaxPage)
	var all []found
	l.scan(&q, after, now, func(f found) {
		// Keep only the top most+1 records. Sorting all of them would hold the lock that denied checks need.
		if len(all) <= most || order(f, all[most]) < 0 {
			all = append(all, f)
			if len(all) == most+1 || len(all) == 4*most {
				slices.SortFunc(all, order)
				all = all[:most+1]
			}
		}
	})
	slices.SortFunc(all, order)
	r := reply{Retention: l.config.Retention.Milliseconds(), Begins: l.begins, More: len(all) > most, Gaps: l.gaps(&q, after, now)}
	for _, f := range all[:min(len(all), most)] {
		f.sealed = f.sealed || !q.Newest
		r.Entries = append(r.Entries, entry{l.eventOf(f.record, f.stream), f.seq})
	}
	r.Runs = append(slices.Clone(l.runs), run{Boot: l.config.Boot, Head: l.store.seq})
	return r
}

// scan yields the records that match a request and whose sequence number is above after. The caller holds l.mu.
func (l *Log) scan(q *request, after uint64, now int64, yield func(found)) {
	s, since := l.store, max(q.Since, l.horizon(now))
	for i := range s.pools {
		for _, g := range s.pools[i].groups {
			if g.newest <= after && g.held == 0 || !q.selects(g.stream) {
				continue
			}
			for _, r := range g.records {
				if !q.selectsKey(g.stream.limit, r.key) {
					continue
				}
				if r.seq == 0 && !q.Newest && (!q.Follows || r.isDue(now)) {
					s.number(g, r)
				}
				switch {
				case r.seq <= after && !q.Newest:
				case r.last >= since:
					yield(found{r, g.stream})
				case !q.Newest:
					r.sealed = true // the cursor moves past this record, so later denials need a new one
					if r.last >= q.Since {
						s.pools[i].expired = max(s.pools[i].expired, r.seq)
					}
				}
			}
		}
	}
}

// number assigns a sequence number to a record that has none yet, which makes it visible to polling consumers.
func (s *store) number(g *group, r *record) {
	r.seq = s.next()
	g.newest, g.held = r.seq, g.held-1
}

// isDue reports whether a delayed denial record may now be shown to polling consumers. A record cannot change once it was
// read, so a key that is denied continuously would produce a new event per poll. Its next record is therefore delayed by
// a quarter of the time for which the denials have lasted, up to foldFor.
func (r *record) isDue(now int64) bool {
	return now < r.time || now-r.time >= min((r.time-r.since)/4, foldFor)
}

// gaps describes the lost events of this node that a request could have matched. The caller holds l.mu.
func (l *Log) gaps(q *request, after uint64, now int64) (all []Gap) {
	id := l.config.Node
	if l.config.Retention == 0 {
		return []Gap{{Reason: Off, Node: id, Message: id + " records no events, since it runs with --events 0"}}
	}
	for _, limit := range slices.Sorted(maps.Keys(l.store.streams)) {
		for i := range types {
			st := &l.store.streams[limit][i]
			if lost := st.lost; q.selects(st) && lost.Seq > after && lost.To >= max(q.Since, l.horizon(now)) && len(all) < mostLosses {
				from, to := timeOf(max(lost.From, l.horizon(now))), timeOf(lost.To)
				all = append(all, Gap{
					Reason: Dropped, Node: id, Limit: limit, Type: st.kind, From: from, To: to,
					Message: fmt.Sprintf("%s had no room for some %s events of %s between %s and %s", id, st.kind, limit, clock(from), clock(to)),
				})
			}
		}
	}
	for i, kind := range types {
		if q.Follows && l.store.pools[i].expired > after && q.selectsType(kind) {
			return append(all, Gap{Reason: Expired, Node: id, To: timeOf(l.horizon(now)), Message: "events of " + id + " have expired before they were read"})
		}
	}
	return all
}

func clock(t time.Time) string { return t.UTC().Format(time.RFC3339) }
