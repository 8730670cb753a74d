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

// bridge returns a logger for memberlist that writes to slog at level Debug: its warnings, such as one about
// a lost packet, are details to an operator. It also picks out the lines that say what was refused, and which
// members answer over TCP alone, since memberlist tells that nowhere else.
func (m *Members) bridge() *log.Logger {
	return log.New(logWriter{m.config.Logger, m.config.Refused, &m.record}, "", 0)
}

type logWriter struct {
	logger  *slog.Logger
	refused *refusals.Log
	record  *record
}

func (w logWriter) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	w.logger.Debug(text)
	if from, what, ok := refusal(text); ok {
		w.refused.Add(from, refusals.Gossip, errors.New(what))
	}
	if name, ok := answeredOverTCP(text); ok {
		w.record.missedPacket(name)
	}
	return len(line), nil
}

// refusal returns the sender and the reason if a line of memberlist's log says that a message was refused.
func refusal(line string) (from, what string, ok bool) {
	what, ok = strings.CutPrefix(line, "[ERR] memberlist: ")
	at := strings.LastIndex(what, " from=")
	if !ok || at < 0 {
		return "", "", false
	}
	what, from = what[:at], what[at+len(" from="):]
	if strings.Contains(what, errItself.Error()) || strings.Contains(what, errMisdirected.Error()) {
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
func (m *Members) report(before, now View) {
	states := map[uint64]State{}
	for _, b := range before {
		states[b.Boot] = b.State
	}
	for _, n := range now {
		// A member that cannot be reached is found dead and listed again by turns. logUnreached reports it.
		if n.Self || states[n.Boot] == n.State || m.record.isUnreached(n.Boot) {
			continue
		}
		if n.ID == now.Self().ID && n.State == Joining && now.Self().State == Active {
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
type remarks struct {
	mu   sync.Mutex
	last map[string]string // by subject
}

func (r *remarks) isNew(about, what string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[about] == what {
		return false
	}
	if r.last == nil {
		r.last = map[string]string{}
	}
	r.last[about] = what
	return true
}

// forget notes that a subject is in order again, and reports whether anything was logged about it.
func (r *remarks) forget(about string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.last[about]
	delete(r.last, about)
	return ok
}
