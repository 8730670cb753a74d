package xds

import (
	"log/slog"
	"strings"
	"time"
)

// A linkLog logs whether there is a connection, once for each change. It has no lock.
type linkLog struct {
	log     *slog.Logger
	up      bool   // "connected" was logged last
	trouble string // the last error logged since the connection was lost, with its digits removed
	silent  bool   // there is a stream, and no response yet
	doubt   bool   // the previous stream ended without a response
}

// opened logs a new stream as connected without waiting for a response, since a server that has no rules yet sends none.
// If the previous stream ended without a response, that log line waits for the first response instead.
func (l *linkLog) opened() {
	l.silent = true
	if !l.doubt {
		l.connected()
	}
}

// answered notes a response.
func (l *linkLog) answered() {
	l.silent = false
	l.connected()
}

func (l *linkLog) connected() {
	if !l.up {
		l.log.Info("connected to the xDS server")
	}
	l.up, l.trouble = true, ""
}

// lost notes that the connection has ended or could not be opened.
func (l *linkLog) lost(err error, next time.Duration) {
	trouble := strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' { // compare errors without digits: some contain the local port, which changes each time
			return -1
		}
		return r
	}, err.Error())
	if trouble != l.trouble {
		l.log.Warn("no connection to the xDS server, so the previous rules stay in force", "error", err, "next_try", next.Round(time.Millisecond))
	}
	l.up, l.trouble, l.silent, l.doubt = false, trouble, false, l.silent
}
