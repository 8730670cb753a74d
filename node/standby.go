package node

import "time"

// A Standby has reservations that other callers have abandoned. Their tokens are taken already, so they can serve a check that
// finds the queue of its bucket full.
type Standby interface {
	// Claim returns how long a denied check has to wait for such a reservation, or false if it gets none.
	Claim(c *Check, denial *Answer) (wait time.Duration, ok bool)
}

// standBy turns denials into reservations where it can. That comes before answers are counted, since those requests are served.
func standBy(checks []Check, answers []Answer) {
	for i := range checks {
		c, a := &checks[i], &answers[i]
		if c.Standby == nil || a.Allowed || a.Err != nil {
			continue
		}
		if wait, ok := c.Standby.Claim(c, a); ok {
			a.Allowed, a.RetryAfter, a.Wait = true, 0, wait
		}
	}
}
