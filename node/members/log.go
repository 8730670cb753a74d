package members

import (
	"bytes"
	"errors"
	"log"
	"log/slog"
	"strings"
	"sync"

	"github.com/tokenring/tokenring/node/refusals"
)

// memberlistLogger returns a logger for memberlist that writes to slog at level Debug, because its warnings, such as
// those about lost packets, need no action from an operator. The logger also parses the lines for two things that
// memberlist reports nowhere else: rejected messages, and members that respond only over TCP.
func (m *Members) memberlistLogger() *log.Logger {
	return log.New(logWriter{m.config.Logger, m.config.Refused, &m.table, m.config.AcceptPlain}, "", 0)
}

type logWriter struct {
	logger  *slog.Logger
	refused *refusals.Log
	table   *memberTable
	// acceptsPlain is set if unencrypted gossip is accepted too. Memberlist then parses a packet that it cannot decrypt
	// as if it were plain text, and reports a syntax error instead of a wrong key. So Write adds a hint.
	acceptsPlain bool
}

func (w logWriter) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	w.logger.Debug(text)
	if from, what, ok := parseRefusal(text); ok {
		if w.acceptsPlain {
			what += " (with --accept-plain, this can mean that the sender encrypts with a key that --gossip-keys lacks)"
		}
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
			m.config.Logger.Warn("another node was started with the same id as this one, and must stop: every node needs a unique --id",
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
