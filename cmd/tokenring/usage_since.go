package main

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

// notCounted is why a report is incomplete if it fails --counted-since. Nodes never send this reason.
const notCounted usage.Reason = "not_counted"

// A billingStart is the value of --counted-since.
type billingStart struct {
	text   string    // "" without the flag
	latest time.Time // the latest acceptable start of the cluster's usage records
}

func (b *billingStart) String() string { return b.text }
func (b *billingStart) Type() string   { return "time" }

func (b *billingStart) Set(text string) error {
	if day, err := time.Parse(time.DateOnly, text); err == nil {
		*b = billingStart{text, day.Add(24*time.Hour - time.Nanosecond)}
		return nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return fmt.Errorf("%q is not a date or a time: expected one such as 2027-03-01 or 2027-03-01T12:00:00Z", text)
	}
	*b = billingStart{text, at}
	return nil
}

// gaps returns a gap if the cluster's usage records begin later than --counted-since, or at an unknown time. countedSince
// is their start, and zero if the node has not sent it.
func (b *billingStart) gaps(countedSince time.Time) []usage.Gap {
	switch {
	case b.text == "":
	case countedSince.IsZero():
		return []usage.Gap{{Reason: notCounted, Message: "the node does not say when its records begin, so --counted-since cannot be checked: " +
			"upgrade it if it runs an earlier release"}}
	case countedSince.After(b.latest):
		return []usage.Gap{{Reason: notCounted, Message: fmt.Sprintf("usage is counted since %s, which is later than --counted-since %s: "+
			"the cluster may have lost its data. Restore its directories, or pass a later time", countedSince.Format(time.RFC3339), b.text)}}
	}
	return nil
}
