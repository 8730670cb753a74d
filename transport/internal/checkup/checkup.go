// Package checkup has the rules that the log, the admin page and tokenring doctor share. Each is a pure function from facts
// to findings. A node applies them to its own facts for its log, and package admin to those of all nodes.
package checkup

import (
	"context"
	"fmt"
	"log/slog"
)

// The checks of tokenring doctor. Scripts pass their names to --ignore, so these never change.
const (
	Size         = "cluster-size"
	MinNodes     = "min-nodes"
	Zones        = "zones"
	Clock        = "clock"
	Redis        = "redis"
	Capacity     = "capacity"
	Data         = "data"
	Files        = "files"
	PeerSecurity = "peer-security"
	ClientTLS    = "client-tls"
	Certificates = "certificates"
	Callers      = "callers"
	Members      = "members"
	Dead         = "dead-members"
	Versions     = "versions"
	Replication  = "replication"
	Links        = "links"
	Degraded     = "degraded"
	Gaps         = "gaps"
	Protection   = "protect-usage"
	Handshakes   = "handshakes"
)

// A Level says how a finding is shown.
type Level int

// The levels.
const (
	Fault   Level = iota // a misconfiguration or failure: tokenring doctor fails, and the node logs a warning
	Doubt                // possibly intended: doctor prints a note, and the node logs a warning
	Default              // a default that is unfit for production: doctor fails, and the node logs at info level
	Hint                 // advice: doctor prints a note, and the node logs at info level
	Outage               // doctor fails, and the node logs an error
	Halt                 // an Outage in which nodes have stopped deciding checks; the admin page shows it as an error
)

// A Finding is a problem with its remedy.
type Finding struct {
	Check    string
	Level    Level
	Text, Do string
}

// NeedsAction reports whether the finding makes tokenring doctor fail.
func (f Finding) NeedsAction() bool { return f.Level != Doubt && f.Level != Hint }

// Findings are the problems that one of this package's Of functions has found.
type Findings []Finding

func (found *Findings) add(check string, level Level, do, format string, args ...any) {
	*found = append(*found, Finding{check, level, fmt.Sprintf(format, args...), do})
}

func (found *Findings) addAll(more Findings) { *found = append(*found, more...) }

// Log writes a line for each finding.
func (found Findings) Log(log *slog.Logger, attrs ...any) {
	for _, f := range found {
		level := slog.LevelInfo
		switch f.Level {
		case Outage, Halt:
			level = slog.LevelError
		case Fault, Doubt:
			level = slog.LevelWarn
		case Default, Hint:
		}
		log.With(attrs...).Log(context.Background(), level, f.Text, "check", f.Check, "remedy", f.Do)
	}
}
