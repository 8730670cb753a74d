package members

import (
	"bytes"
	"errors"
	"log"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/node/refusals"
)

// memberlistLogger returns a logger for memberlist that writes to slog at level Debug, because its warnings, such as
// those about lost packets, need no action from an operator. The logger also parses the lines for two things that
// memberlist reports nowhere else: rejected messages, and members that respond only over TCP.
func (m *Members) memberlistLogger() *log.Logger {
	return log.New(logWriter{m.config.Logger, m.config.Refused, &m.table}, "", 0)
}

type logWriter struct {
	logger  *slog.Logger
	refused *refusals.Log
	table   *memberTable
}

func (w logWriter) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	w.logger.Debug(text)
	if from, what, ok := parseRefusal(text); ok {
		w.refused.Add(from, refusals.Gossip, errors.New(what))
	}
	if name, ok := parseTCPOnlyProbe(text); ok {
		w.table.countMissedUDPPing(name)
	}
	return len(line), nil
}

// parseRefusal returns the sender and the reason if a line of memberlist's log reports a rejected message.
func parseRefusal(line string) (from, what string, ok bool) {
	what, ok = strings.CutPrefix(line, "[ERR] memberlist: ")
	at := strings.LastIndex(what, " from=")
	if !ok || at < 0 {
		return "", "", false
	}
	what, from = what[:at], what[at+len(" from="):]
	if strings.Contains(what, errSelfAddress.Error()) || strings.Contains(what, errMisdirected.Error()) {
		return "", "", false
	}
	if strings.Contains(what, refusedText) {
		return "", "", false // an incompatible node, which Members.run already reports
	}
	for _, own := range []string{"Failed to send", "Failed to forward", "Failed to push"} {
		if strings.HasPrefix(what, own) && !strings.Contains(what, errForeign.Error()) {
			return "", "", false // a send error of this node, not a rejected message
		}
	}
	return from, what, true
}

// logStateChanges logs each other member whose state differs between two Views.
func (m *Members) logStateChanges(before, now View) {
	states := map[uint64]State{}
	for _, b := range before {
		states[b.Boot] = b.State
	}
	for _, n := range now {
		// Skip unreachable members, which flap between dead and alive. logUnreachable reports them.
		if n.Self || states[n.Boot] == n.State || m.table.isUnreachable(n.Boot) {
			continue
		}
		hasOurID := n.ID == now.Self().ID
		if hasOurID && n.State == Joining && now.Self().State == Active {
			m.config.Logger.Warn("another node was started under the id of this one, and has to end: every node needs an --id of its own",
				"addr", n.Peer)
			continue
		}
		if n.State == Dead {
			m.config.Logger.Warn("member is dead: the other nodes take over its keys, unless they are below --min-nodes. Restart it, or read its log if it is still running",
				"member", n.ID, "addr", n.Peer)
			continue
		}
		m.config.Logger.Info("member is "+n.State.String(), "member", n.ID, "addr", n.Peer)
	}
}

// A logDedup suppresses repeated log lines by remembering what was last logged about each subject.
type logDedup struct {
	mu   sync.Mutex
	last map[string]string // the last message, by subject
}

// isNew stores what as the latest message about a subject, and reports whether it differs from the previous one.
func (d *logDedup) isNew(subject, what string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.last[subject] == what {
		return false
	}
	if d.last == nil {
		d.last = map[string]string{}
	}
	d.last[subject] = what
	return true
}

// forget clears a subject once its problem is resolved, and reports whether anything had been logged about it.
func (d *logDedup) forget(subject string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.last[subject]
	delete(d.last, subject)
	return ok
}

// Memberlist probes members over UDP, and falls back to TCP. A firewall that blocks UDP therefore goes unnoticed: the
// nodes find each other, but updates spread only through the periodic state exchanges over TCP. The rest of this file
// detects and reports that.

// udpBlockedAfter is the number of consecutive probes that must succeed only over TCP before UDP counts as blocked. A
// single one proves nothing, since some packets are always lost.
const udpBlockedAfter = 5

// parseTCPOnlyProbe returns the member's name if a line of memberlist's log reports that a probe succeeded only over
// TCP.
func parseTCPOnlyProbe(line string) (name string, ok bool) {
	name, ok = strings.CutPrefix(line, "[WARN] memberlist: Was able to connect to ")
	if !ok {
		return "", false
	}
	return strings.CutSuffix(name, " over TCP but UDP probes failed, network may be misconfigured")
}

func (t *memberTable) countMissedUDPPing(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, ok := t.others[name]; ok {
		e.missedUDPPings++
		t.others[name] = e
	}
}

type pingDelegate memberTable

func (*pingDelegate) AckPayload() []byte { return nil }

// NotifyPingComplete is called when a member has responded to a probe over UDP.
func (d *pingDelegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e, ok := d.others[n.Name]; ok && e.missedUDPPings > 0 {
		e.missedUDPPings = 0
		d.others[n.Name] = e
	}
}

// OverTCP returns the number of members that respond to gossip probes only over TCP, which suggests that UDP is
// blocked.
func (m *Members) OverTCP() int { return len(m.tcpOnlyMembers()) }

func (m *Members) tcpOnlyMembers() (ids []string) {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	for _, e := range m.table.others {
		if e.State != Dead && e.missedUDPPings >= udpBlockedAfter {
			ids = append(ids, e.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

func (m *Members) logBlockedUDP() {
	const about = "UDP"
	if m.OverTCP() == 0 {
		if m.logged.forget(about) {
			m.config.Logger.Info("UDP reaches all members again")
		}
	} else if m.logged.isNew(about, "blocked") {
		m.config.Logger.Warn("members answer over TCP alone, as if a firewall blocked UDP: callers notice nothing, but news of nodes that come and go needs longer. Let UDP through to the gossip port of each node. If only this node says so, others may not reach it where it says it is: see --advertise",
			"members", strings.Join(m.tcpOnlyMembers(), ","), "port", m.port, "advertised", m.host)
	}
}
