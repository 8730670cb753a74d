package main

import (
	"testing"
	"time"
)

func TestSinceInWords(t *testing.T) {
	// Daylight saving time has begun on the day before, which had 23 hours. In UTC it is still that day.
	now := time.Date(2027, 3, 29, 0, 30, 0, 0, succeeds(time.LoadLocation("Europe/Berlin")))
	for typed, want := range map[string]string{
		"today": "2027-03-28T22:00:00Z", " Yesterday": "2027-03-27T23:00:00Z",
		"2 hours ago": "2 hours", "90m AGO": "90m", "an hour ago": "1 hour", "1 day 2 hours ago": "1 day 2 hours",
		"2h": "2h", "2027-03-01": "2027-03-01", "": "", "ago": "ago", "long ago": "long ago", "2027-03-01 ago": "2027-03-01 ago",
	} {
		if got := plainSince(typed, now); got != want {
			t.Errorf("%q is sent as %q, expected %q", typed, got, want)
		}
	}
}
