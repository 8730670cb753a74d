package main

import (
	"regexp"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// durationAgo matches a duration as people say it, such as "2 hours ago" or "an hour ago".
var durationAgo = regexp.MustCompile(`^(?i)(an?\s+)?(.+?)\s+ago$`)

// plainSince converts a --since such as "2 hours ago" or "today" to a duration or a time, which nodes of all releases accept. As
// in journalctl, "today" and "yesterday" begin at midnight in the user's time zone, which a node would not know.
func plainSince(since string, now time.Time) string {
	text := strings.TrimSpace(since)
	if back, isDay := map[string]int{"today": 0, "yesterday": 1}[strings.ToLower(text)]; isDay {
		year, month, day := now.Date()
		return time.Date(year, month, day-back, 0, 0, 0, 0, now.Location()).UTC().Format(time.RFC3339)
	}
	found := durationAgo.FindStringSubmatch(text)
	if found == nil {
		return since
	}
	duration := found[2]
	if found[1] != "" {
		duration = "1 " + duration
	}
	if _, err := limits.ParseLifetime(duration); err != nil {
		return since // so that the error quotes what was typed
	}
	return duration
}

// isBefore reports whether a result of plainSince lies before a time.
func isBefore(since string, t time.Time) bool {
	if d, err := limits.ParseLifetime(since); err == nil {
		return d > time.Since(t)
	}
	at, err := limits.ParseExpires(since)
	return err == nil && at.Before(t)
}
