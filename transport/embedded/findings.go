package embedded

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// settledSeconds is how long a problem of the cluster must last before it is logged. While nodes are joining one by one,
// problems such as uneven zones appear briefly.
const settledSeconds = 3

// logFindings logs each problem (finding) of the cluster once, until ctx is done. Config.AcceptPlain is meant to be
// temporary, so with it the findings about the settings are repeated every hour.
func (n *Node) logFindings(ctx context.Context) {
	remind := n.config.certificateReminder(n.log)
	var seconds map[checkup.Finding]int
	tick, hourly := time.Tick(time.Second), time.Tick(time.Hour)
	for {
		select {
		case <-ctx.Done():
			return
		case <-hourly:
			if n.config.AcceptPlain {
				n.setupFindings().Log(n.log)
			}
		case <-tick:
			remind()
			before := seconds
			seconds = map[checkup.Finding]int{}
			for _, f := range n.clusterFindings() {
				key := f
				if f.Check == checkup.Clock {
					key.Text = "" // the text has the clock offset, whose every change would count as a new problem
				}
				seconds[key] = before[key] + 1
				if seconds[key] == settledSeconds {
					checkup.Findings{f}.Log(n.log)
				}
			}
		}
	}
}

// certificateReminder returns a function to call periodically. It logs which TLS certificates have expired or expire
// soon, whenever that changes and once a day.
func (c *Config) certificateReminder(log *slog.Logger) func() {
	var logged checkup.Findings
	var loggedAt time.Time
	return func() {
		found := checkup.OfCertificates(map[string][]report.Certificate{c.ID: c.certificates()})
		if !slices.Equal(found, logged) || time.Since(loggedAt) >= 24*time.Hour {
			found.Log(log)
			logged, loggedAt = found, time.Now()
		}
	}
}

func (n *Node) setupFindings() checkup.Findings {
	c := &n.config
	return checkup.OfSetups(checkup.Setups{{Node: c.ID, Reply: c.setup()}}, c.Backend == BackendRedis)
}

func (n *Node) clusterFindings() checkup.Findings {
	c := &n.config
	found := checkup.OfClock(c.ID, n.clockAhead(), c.Backend == BackendRedis)
	if c.Backend == BackendRedis || n.health.BelowMinNodes() {
		// Skip the zone checks: Redis needs none, and a cut-off node sees too few zones.
		return found
	}
	zoneOf := map[string]string{}
	for _, m := range n.members.View() {
		if m.State != members.Dead {
			zoneOf[m.ID] = m.Zone
		}
	}
	return slices.Concat(found, checkup.OfMinNodes(c.MinNodes, len(zoneOf)), checkup.OfZones(zoneOf, c.Zone != "" && c.Replicas == 0))
}

// clockAhead returns how far the machine's clock is ahead of the time that quotas use.
func (n *Node) clockAhead() time.Duration {
	if n.config.Backend == BackendRedis {
		return n.redisMonitor.ClockAhead()
	}
	return time.Since(n.editTime().Round(0)) // Round(0) strips the monotonic reading, so wall-clock times are compared
}
