package main

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
)

func localTime(t time.Time) string { return timeText(t.Local()) }

// timeText returns a time in a form that can be pasted into a flag or a file. An ambiguous zone is given as its offset.
func timeText(t time.Time) string {
	name, offset := t.Zone()
	back, err := limits.ParseExpires("2000-01-01 00:00 " + name)
	if _, read := back.Zone(); err != nil || read != offset {
		name = t.Format("-0700")
	}
	return t.Format(time.DateTime) + " " + name
}

// describeEvent says what has happened, without the time, the limit and the key.
func describeEvent(e *adminapi.Event) string {
	plan := ""
	if e.Plan != "" {
		plan = ", plan " + e.Plan
	}
	switch e.Type {
	case "locked":
		return "locked out until " + localTime(e.Until) + plan
	case "paused": // "at least", since a pause can be extended without a new event
		return "paused until at least " + localTime(e.Until) + plan
	case "threshold":
		if 100*float64(e.Used) < float64(e.Percent)*float64(e.Quota) { // a denial counts as 100%, even if tokens are left
			return fmt.Sprintf("denied below the %d%% threshold, %d of %d used%s", e.Percent, e.Used, e.Quota, plan)
		}
		return fmt.Sprintf("reached %d%% of its quota, %d of %d used%s", e.Percent, e.Used, e.Quota, plan)
	case "denied":
		return describeDenials(e) + " (" + e.Parameters + plan + ")"
	}
	return printable(e.Type)
}

func describeDenials(e *adminapi.Event) string {
	text := "denied"
	if e.Shadow {
		text = "shadow denied"
	}
	if e.Count > 1 {
		text += fmt.Sprintf(" %d times", e.Count)
	}
	if took := e.LastTime.Sub(e.Time).Round(time.Second); took > 0 {
		text += fmt.Sprint(" in ", took)
	}
	if e.Reason == "paused" { // avoid the word "paused": scripts search key show for it to learn the current state
		return text + ": pause"
	}
	return text + ": " + e.Reason + map[string]string{
		"too_large": fmt.Sprintf(", the cost %d exceeds the limit", e.Cost),
		"degraded":  ", by the replica or the failure policy",
	}[e.Reason]
}
