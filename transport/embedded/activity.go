package embedded

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/events"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/internal/survey"
	"github.com/tokenring/tokenring/transport/internal/traffic"
)

// activity groups what a node records for operators. It implements [node.Observer], and passes the results of checks on
// to the feed of recent events, such as denials, and to the sample of checks from which limits are suggested.
type activity struct {
	events     *events.Log        // the feed of denials, lockouts and reached quota thresholds
	traffic    *traffic.Sampler   // the sample of checks on which `tokenring limits suggest` is based
	handshakes *handshake.Monitor // records failed TLS handshakes
	refusals   *refused.Monitor   // records refused callers

	survey *survey.Cluster                        // sends requests to all members, to collect what each has recorded
	setups *survey.Topic[struct{}, checkup.Setup] // collects the members' settings for the health checks of `tokenring doctor`
}

var _ node.ThresholdObserver = (*activity)(nil)

func (n *Node) newActivity(incarnation uint64) *activity {
	c := &n.config
	cluster := survey.New(c.ID, incarnation, n.pool)
	eventsConfig := events.Config{
		Node:      c.ID,
		Boot:      incarnation,
		Retention: c.Events,
		Bytes:     activityBytes(c.MaxMemory, events.MaxBytes),
		Cluster:   cluster,
		Limits:    func() *limits.Set { return n.core.Limits() },
		Logger:    c.Audit,
		Metrics:   c.Registry,
	}
	if c.NoEvents {
		eventsConfig.Retention = 0
	}
	for _, name := range c.LogEvents {
		eventsConfig.Logged = append(eventsConfig.Logged, events.Type(name))
	}
	refusals := refused.New(c.Registry, n.log)
	refusals.Defined = n.isDefined
	return &activity{
		refusals:   refusals,
		survey:     cluster,
		traffic:    traffic.New(activityBytes(c.MaxMemory, traffic.MaxBytes), cluster, n.parametersOf),
		setups:     survey.Register(cluster, "setup", setupTimeout, func(struct{}) checkup.Setup { return reports{n}.setup() }),
		events:     events.New(eventsConfig),
		handshakes: handshake.New(c.Registry, n.log),
	}
}

func (n *Node) isDefined(limit string) bool { return n.core.Limits().Resolve(limit, "") != nil }

// activityBytes returns how much of Config.MaxMemory the feed of recent events and the sample of recent checks may each
// use, up to a ceiling.
func activityBytes(maxMemory, ceiling int64) int64 {
	if maxMemory == 0 {
		return ceiling
	}
	return min(max(maxMemory, MinMemory)/32, ceiling)
}

// parametersOf returns the parameters of a named limit or an Envoy rule, ignoring overrides. For any other name, such
// as that of an inline limit (whose parameters come with each check), it returns the zero value.
func (n *Node) parametersOf(limit string) bucket.Limit {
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
