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

// bridge returns a logger for memberlist that writes to slog at level Debug: its warnings, such as one about
// a lost packet, are details to an operator. It also picks out the lines that say what was refused, and which
// members answer over TCP alone, since memberlist tells that nowhere else.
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

// refusal returns the sender and the reason if a line of memberlist's log says that a message was refused.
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
		return "", "", false // run records it as a refused member
	}
	for _, own := range []string{"Failed to send", "Failed to forward", "Failed to push"} {
		if strings.HasPrefix(what, own) && !strings.Contains(what, errForeign.Error()) {
			return "", "", false // this node failed to send something
		}
	}
	return from, what, true
}

// report logs which of the other members have changed their state.
func (m *Members) logStateChanges(before, now View) {
	states := map[uint64]State{}
	for _, b := range before {
		states[b.Boot] = b.State
	}
	for _, n := range now {
		// A member that cannot be reached is found dead and listed again by turns. logUnreached reports it.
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

// remarks holds what was logged last about each subject, so that it is not logged again and again.
type logDedup struct {
	mu   sync.Mutex
	last map[string]string // by subject
}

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

// forget notes that a subject is in order again, and reports whether anything was logged about it.
func (d *logDedup) forget(subject string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.last[subject]
	delete(d.last, subject)
	return ok
}

// Memberlist probes members by UDP, and over TCP if they do not answer. So a firewall that blocks UDP goes
// unnoticed: nodes find each other, but gossip spreads only with exchanges of states. This file reports it.

// UDP counts as blocked after so many probes in a row that only TCP answered: some packets are always lost.
const udpBlockedAfter = 5

// answeredOverTCP returns the member that has answered over TCP alone, if a line of memberlist's log says so.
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

// NotifyPingComplete is called when a member has answered by UDP.
func (d *pingDelegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e, ok := d.others[n.Name]; ok && e.missedUDPPings > 0 {
		e.missedUDPPings = 0
		d.others[n.Name] = e
	}
}

// OverTCP returns how many members answer over TCP alone.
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
