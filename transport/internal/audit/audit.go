// Package audit writes the audit log: one line for each change that an operator makes, on the node that received the
// request. docs/monitoring/logs.md describes the fields, which log pipelines depend on.
package audit

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
)

// An Actor is the sender of a request.
type Actor struct {
	Via    string // the port: ViaAdmin or ViaRESP
	Remote string // address of the connection
	Token  string // name of its token; "" without one
	Cert   string // name in its client certificate; "" without one
}

// The values of Actor.Via.
const (
	ViaAdmin = "admin"
	ViaRESP  = "resp"
)

// CertName returns the name in the verified client certificate of a connection, or "" if there is none.
func CertName(conn net.Conn) string {
	t, ok := conn.(*tls.Conn)
	if !ok {
		return ""
	}
	chain := t.ConnectionState().PeerCertificates
	if len(chain) == 0 {
		return ""
	}
	switch leaf := chain[0]; {
	case leaf.Subject.CommonName != "":
		return leaf.Subject.CommonName
	case len(leaf.URIs) > 0:
		return leaf.URIs[0].String()
	case len(leaf.DNSNames) > 0:
		return leaf.DNSNames[0]
	default:
		return "serial " + leaf.SerialNumber.Text(16)
	}
}

// A Log records the changes of one actor.
type Log struct{ logger *slog.Logger }

// For returns the log of an actor. With a nil logger, it discards all lines.
func For(logger *slog.Logger, who Actor) Log {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	return Log{slog.New(logger.Handler().WithAttrs([]slog.Attr{
		slog.String("via", who.Via), slog.String("remote", who.Remote), optional("token", who.Token), optional("cert", who.Cert),
	}))}
}

// optional returns an attribute that handlers omit if the value is empty.
func optional(name, value string) slog.Attr {
	if value == "" {
		return slog.Attr{}
	}
	return slog.String(name, value)
}

func (l Log) write(level slog.Level, action string, attrs ...slog.Attr) {
	l.logger.LogAttrs(context.Background(), level, "audit", append([]slog.Attr{slog.String("action", action)}, attrs...)...)
}

func (l Log) change(level slog.Level, action, limit, key, before, after string) {
	l.write(level, action, optional("limit", limit), optional("key", key), slog.String("old", before), slog.String("new", after))
}

// maxOverrides is how many changed overrides of one request are logged at the level info. A request can change a
// million, and journald would drop them together with the audit lines that follow.
const maxOverrides = 1000

// Edited records the changes of one request to limits and overrides.
func (l Log) Edited(changes []limits.Change) {
	overrides, debug := 0, l.logger.Enabled(context.Background(), slog.LevelDebug)
	for _, c := range changes {
		level := slog.LevelInfo
		subject := "limit"
		verb := "set"
		if c.Key != "" {
			subject = "override"
			if layer := cmp.Or(c.After, c.Before).Extras.Terms().Layer; layer != "" {
				subject = layer
			}
			overrides++
			if overrides > maxOverrides {
				level = slog.LevelDebug
			}
		}
		if c.After == nil || c.After.Origin == limits.FromNobody { // deleting the limit "default" leaves the built-in one in c.After
			verb = "delete"
		}
		if level == slog.LevelInfo || debug {
			l.change(level, subject+"."+verb, c.Limit, c.Key, describe(c.Before), describe(c.After))
		}
	}
	if overrides > maxOverrides && !debug {
		l.write(slog.LevelInfo, "override.omitted", slog.Int("count", overrides-maxOverrides))
	}
}

// describe returns all settings of a limit or an override.
func describe(e *limits.Entry) string {
	if e == nil {
		return "none"
	}
	return e.Describe()
}

// Applied records that a limits file was applied. Edited has recorded its changes.
func (l Log) Applied(prune bool, changes int) {
	l.write(slog.LevelInfo, "limits.apply", slog.Bool("prune", prune), slog.Int("changes", changes))
}

// Restored records the reset or unlock of a key. before is the key's state just before the operation, and after is its result.
func (l Log) Restored(op bucket.Op, limit, key string, before, after *node.Answer) {
	l.change(slog.LevelInfo, "key."+op.String(), limit, key, usage(before), usage(after))
}

// RestoredAll records the summary of a reset or unlock of all keys of a limit. The first keys also get their own lines from Restored.
func (l Log) RestoredAll(op bucket.Op, limit string, keys int, erased int64, complete bool) {
	l.write(slog.LevelInfo, "keys."+op.String(), slog.String("limit", limit), slog.Int("count", keys), slog.Int64("erased", erased),
		slog.Bool("complete", complete))
}

func usage(a *node.Answer) string {
	switch {
	case a.Degraded: // the key's owner did not respond, so the reset or unlock may or may not have been applied
		return "unknown"
	case a.Unlimited:
		return "unlimited"
	case a.LockedFor > 0 && a.Kind == node.Quota:
		return fmt.Sprintf("used %d of %d, %s", a.Used, a.Burst, describeLock(a))
	case a.LockedFor > 0: // omit the usage: a locked key reports 0 remaining tokens, even if its bucket has refilled
		return describeLock(a)
	case a.Limit == node.InlineLimit: // an inline limit's capacity comes with each check, so a reset does not know it
		return "full in " + a.ResetAfter.Round(time.Millisecond).String()
	}
	return fmt.Sprintf("used %d of %d", max(a.Used, a.Burst-a.Remaining), a.Burst)
}

// describeLock says for how long a key is locked out or paused.
func describeLock(a *node.Answer) string {
	left := a.LockedFor.Round(time.Millisecond).String()
	if a.Paused {
		return "paused for " + left
	}
	return "locked out for " + left
}

// Discarded records that an operator has agreed to erase usage that a limit kept for billing. The edit or reset that
// erases it is logged separately.
func (l Log) Discarded(limit string) {
	l.write(slog.LevelInfo, "usage.discard", slog.String("limit", limit))
}

// GapAccepted records that an operator has acknowledged a time span in which usage reports may lack checks (a gap).
func (l Log) GapAccepted(id, cause, node string, from, to time.Time, reason string) {
	l.write(slog.LevelInfo, "gap.accept", slog.String("gap", id), slog.String("cause", cause), optional("node", node),
		slog.Time("from", from), slog.Time("to", to), slog.String("reason", reason))
}

// KeysChanged records a change of the gossip keyring, by the names of its keys.
func (l Log) KeysChanged(change members.KeyChange, before, after []string) {
	l.change(slog.LevelInfo, "keyring."+string(change), "", "", strings.Join(before, ","), strings.Join(after, ","))
}
