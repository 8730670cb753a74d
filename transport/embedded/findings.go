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

// settledSeconds is how long a finding must last before it is logged. Nodes that start together pass through every kind of
// imbalance.
const settledSeconds = 3

// logFindings logs each finding about the cluster once, until ctx is done. Config.AcceptPlain is meant to be temporary, so with
// it the findings about the settings are repeated every hour.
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
					key.Text = "" // its figure drifts
				}
				seconds[key] = before[key] + 1
				if seconds[key] == settledSeconds {
					checkup.Findings{f}.Log(n.log)
				}
			}
		}
	}
}

// certificateReminder returns a function for regular calls. It logs the findings about expiry when they change, and once a day.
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
	if c.Backend == BackendRedis || n.health.BelowMinNodes() { // a minority sees only some of the zones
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
	return time.Since(n.editTime().Round(0)) // without the monotonic reading
}
