package embedded

import (
	"errors"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/events"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/survey"
	"github.com/tokenring/tokenring/transport/internal/traffic"
)

// longestEvents bounds Config.Events.
const longestEvents = 30 * 24 * time.Hour

// activity is the node.Observer: what the node records of its checks for operators.
type activity struct {
	survey  *survey.Cluster
	events  *events.Log
	traffic *traffic.Sampler
	setups  *survey.Topic[struct{}, checkup.Setup]
	file    *datadir.Log // of the events; nil without Config.Data

	handshakes *handshake.Monitor
}

// activityBytes returns the part of MaxMemory for the events, or for the sample of traffic.
func activityBytes(maxMemory, most int64) int64 {
	if maxMemory == 0 {
		return most
	}
	return min(max(maxMemory, MinMemory)/32, most)
}

func (n *Node) newActivity(boot uint64) *activity {
	c, cluster := &n.config, survey.New(n.config.ID, boot, n.pool)
	config := events.Config{
		Node: c.ID, Boot: boot, Retention: c.Events, Bytes: activityBytes(c.MaxMemory, events.MaxBytes), Cluster: cluster,
		Limits: func() *limits.Set { return n.node.Limits() }, Logger: c.Audit, Metrics: c.Registry,
	}
	if c.NoEvents {
		config.Retention = 0
	}
	for _, name := range c.LogEvents {
		config.Logged = append(config.Logged, events.Type(name))
	}
	sampler := traffic.New(activityBytes(c.MaxMemory, traffic.MaxBytes), cluster, n.parameters)
	setups := survey.Register(cluster, "setup", setupTimeout, func(struct{}) checkup.Setup { return n.setup() })
	return &activity{survey: cluster, events: events.New(config), traffic: sampler, setups: setups, handshakes: handshake.New(c.Registry, n.log)}
}

// parameters returns the parameters of a limit or an Envoy rule, without overrides. They are zero for others, such as inline limits.
func (n *Node) parameters(limit string) bucket.Limit {
	if rule := n.limits.Set().Resolve(limit, ""); rule != nil {
		return rule.Limit
	}
	if n.envoy != nil {
		for name, parameters := range n.envoy.Limits() {
			if name == limit {
				return parameters
			}
		}
	}
	return bucket.Limit{}
}

func (a *activity) Answered(checks []node.Check, answers []node.Answer) {
	a.traffic.Answered(checks, answers)
	a.events.Answered(checks, answers)
}

func (a *activity) Decided(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome) {
	a.events.Decided(rule, plan, t, o)
}

func (a *activity) Reached(limit, key, plan string, percent int, quota int64, usage bucket.Usage) {
	a.events.Reached(limit, key, plan, percent, quota, usage)
}

func (a *activity) setMaxMemory(bytes int64) {
	a.events.SetBytes(activityBytes(bytes, events.MaxBytes))
	a.traffic.SetBytes(activityBytes(bytes, traffic.MaxBytes))
}

// restoreEvents takes over the events of the last run. A node that cannot read them still starts.
func (n *Node) restoreEvents(ranBefore bool) (err error) {
	if n.activity.file, err = n.config.Data.Log("events"); err != nil || !ranBefore && n.activity.file.Size() == 0 {
		return err
	}
	records, err := n.activity.file.Read()
	if err = errors.Join(err, n.activity.events.Restore(records)); err != nil {
		n.log.Warn("the events in --data cannot be read, so the feed lacks them", "error", err)
	}
	return nil
}

// saveEarlierEvents writes what a crash of this run should leave.
func (n *Node) saveEarlierEvents() {
	if err := n.activity.file.Replace(n.activity.events.Running()); err != nil {
		n.notWritten(err)
	}
}

// saveEvents writes the events after the node's last response.
func (n *Node) saveEvents() error {
	if err := n.activity.file.Replace(n.activity.events.Save()); err != nil {
		return fmt.Errorf("keep the events: %w", err)
	}
	return nil
}

func (p *problems) events(c *Config) {
	if !c.NoEvents {
		inRange(p, fatal, "Events", c.Events, time.Second, longestEvents, "one such as 24h or 7d, from 1s to 30d, or 0 for no events")
	}
	for _, name := range c.LogEvents {
		if kind, err := events.ParseType(name); err != nil {
			p.add(fatal, "LogEvents", fmt.Sprintf("%.40q is not a type of event", name), "some of denied, locked and threshold")
		} else if kind == events.Denied && c.NoEvents {
			p.add(fatal, "LogEvents", "denials cannot be folded while events are off", "only locked and threshold")
		}
	}
}
