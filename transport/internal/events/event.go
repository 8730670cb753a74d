// Package events records denials, lockouts, pauses and crossed thresholds, and reads them from all nodes as one feed.
//
//	node.Observer ── record.go ──> store.go ── read.go ──> survey ──> feed.go ──> GET /v1/events
//
// The node that responds to a check records its event, which also works in Redis mode. Nodes need not deduplicate
// events: the owner marks the one check that has begun a lockout or a pause, and package node lets only one node report
// each threshold. As an exception, the key's owner records a pause, since the sender may not wait for the response.
//
// Each node gives its events sequence numbers. A cursor has the last number that its consumer has read from each run (process) of
// each node. It thus does not depend on clocks, and a node that has just joined is read from its first event.
//
// Events are not replicated. A node with a data directory saves them when it stops gracefully, and every other loss is a
// gap in the response.
package events

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Type says what has happened.
type Type string

// The types of events.
const (
	Denied    Type = "denied"
	Locked    Type = "locked"
	Paused    Type = "paused"
	Threshold Type = "threshold"
)

var types = [...]Type{Denied, Locked, Paused, Threshold}

// ParseType reads the name of a type.
func ParseType(s string) (Type, error) {
	s = strings.ToLower(s)
	if !slices.Contains(types[:], Type(s)) {
		return "", fmt.Errorf("%.40q is not a type of event: expected denied, locked, paused or threshold", s)
	}
	return Type(s), nil
}

// Why a check was denied.
const (
	exhausted = iota
	lockedOut
	banned
	tooLarge
	degraded
	paused
)

var reasons = [...]string{
	exhausted: "exhausted", lockedOut: "locked", banned: "banned", tooLarge: "too_large", degraded: "degraded", paused: "paused",
}

// An Event is one entry of the feed. Its JSON is that of the admin API, of the peer protocol and of the data directory.
type Event struct {
	ID    string    `json:"id"`
	Type  Type      `json:"type"`
	Time  time.Time `json:"time"` // by the clock of its node
	Limit string    `json:"limit"`
	Key   string    `json:"key"`
	Plan  string    `json:"plan"`
	Node  string    `json:"node"` // the node that responded to the check; for a pause, the key's owner

	// Only for denials:
	Count      int64     `json:"count,omitempty"`
	LastTime   time.Time `json:"last_time,omitzero"`
	Reason     string    `json:"reason,omitempty"`
	Shadow     *bool     `json:"shadow,omitempty"`
	Cost       int64     `json:"cost,omitempty"`       // cost of the first denied check
	Burst      *int64    `json:"burst,omitempty"`      // the limit's capacity, as reported to the denied client
	Parameters string    `json:"parameters,omitempty"` // such as "rate 10/s, burst 20"

	Until time.Time `json:"until,omitzero"` // the end of a lockout, or the initial end of a pause

	// Only for thresholds:
	Percent int    `json:"percent,omitempty"`
	Used    int64  `json:"used,omitempty"`
	Quota   int64  `json:"quota,omitempty"`
	Period  string `json:"period,omitempty"` // the quota period in which the threshold was reached
}

// A record is an Event in memory. Times are Unix milliseconds.
type record struct {
	// Merging a repeated denial into the record touches only the first fields, so they are grouped in one cache line.
	time    int64
	last    int64 // time of the last denial; equal to time for other types
	count   int64
	sealed  bool // a consumer has read past the record, so it must not change
	shadow  bool
	reason  uint8 // why the check was denied, as an index into reasons
	percent int16

	id    uint64 // the store's sequence number when the record was added
	seq   uint64 // position in the feed; 0 while the record is hidden from polling consumers: see record.isDue
	fold  uint64 // hash by which repeated denials are merged; the key in store.open
	since int64  // when the key's denials began, if a consumer has read an earlier record of them; otherwise 0

	key, plan string
	text      string // Event.Parameters of a denial, or Event.Period of a threshold
	burst     int64
	amount    int64 // Event.Cost of a denial, Event.Until of a lockout or pause, or Event.Used of a threshold
}

func timeOf(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// event converts the record to an Event, leaving ID and Node empty.
func (r *record) event(s *stream) Event {
	e := Event{Type: s.kind, Time: timeOf(r.time), Limit: s.limit, Key: r.key, Plan: r.plan}
	switch s.kind {
	case Denied:
		e.Count = r.count
		e.LastTime = timeOf(r.last)
		e.Reason = reasons[r.reason]
		e.Shadow = new(r.shadow)
		e.Cost = r.amount
		e.Burst = new(r.burst)
		e.Parameters = r.text
	case Locked, Paused:
		e.Until = timeOf(r.amount)
	case Threshold:
		e.Percent = int(r.percent)
		e.Used = r.amount
		e.Quota = r.burst
		e.Period = r.text
	}
	return e
}

// recordOf is the reverse of record.event.
func recordOf(e *Event) *record {
	r := &record{key: e.Key, plan: e.Plan, time: e.Time.UnixMilli(), last: e.Time.UnixMilli()}
	switch e.Type {
	case Denied:
		r.count = e.Count
		r.last = e.LastTime.UnixMilli()
		r.reason = indexOf(e.Reason)
		r.shadow = e.Shadow != nil && *e.Shadow
		r.amount, r.text = e.Cost, e.Parameters
		if e.Burst != nil {
			r.burst = *e.Burst
		}
	case Locked, Paused:
		r.amount = e.Until.UnixMilli()
	case Threshold:
		r.percent = int16(e.Percent)
		r.amount = e.Used
		r.burst = e.Quota
		r.text = e.Period
	}
	return r
}

func indexOf(r string) uint8 { return uint8(max(slices.Index(reasons[:], r), 0)) }
