package replication

import "github.com/tokenring/tokenring/node/ownership"

// An advisor logs when this node stops or resumes deciding because of Config.MinNodes. The keeper's lock guards it.
type advisor struct {
	config        *Config
	machine       *ownership.Machine // the advisor only reads it
	belowMinNodes bool               // the state that was last logged
}

// advise runs on every tick. It logs nothing while this node is not ready.
func (a *advisor) advise() {
	below, _ := a.machine.BelowMinNodes()
	if below == a.belowMinNodes || a.machine.NotReady() != "" {
		return
	}
	a.belowMinNodes = below
	c, reached := a.config, a.machine.Reached()
	if !below {
		c.Logger.Info("this node reaches enough members for --min-nodes, and is deciding checks", "reached", reached, "min_nodes", c.MinNodes)
		return
	}
	reason := "too few members are reachable"
	if reached >= c.MinNodes {
		reason = "members have yet to confirm that no other node has taken over"
	}
	c.Logger.Warn("this node is not deciding because of --min-nodes, so failure policies decide its checks",
		"reason", reason, "reached", reached, "min_nodes", c.MinNodes)
}
