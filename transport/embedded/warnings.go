package embedded

import (
	"context"
	"log/slog"
	"time"

	"github.com/tokenring/tokenring/input"
)

// warn logs settings that Validate refuses but New tolerates, and valid ones that are insecure.
func (c *Config) warn(found problems) {
	log := c.Logger
	for _, p := range found {
		log.Warn("the node starts with a setting that tokenring serve refuses", "error", p)
		if p.Field == "Ports.Admin" {
			log.Warn("the admin port refuses other machines, since no token has the admin or read permission")
		}
	}
	if c.isOpenToStrangers() {
		log.Warn("any machine that reaches the gossip and peer ports can join this cluster: " +
			"keep them in a network of their own, or use --gossip-keys and --peer-cert")
	}
	if input.Exposed(tcpAddr(c.Ports.Admin)) && c.Tokens != nil && (c.ClientCerts == nil || c.PlainHTTP) {
		log.Warn("the tokens and keys that operators send to the admin port can be read on the network: " +
			"use --tls-cert and --tls-key")
	}
	if c.Zone != "" && c.Backend == BackendCluster && c.Replicas == 0 {
		log.Warn("--zone protects no bucket with --replicas 0")
	}
	if c.Backend == BackendRedis && len(c.Join) == 0 {
		log.Warn("Redis has only the usage, so nodes that share it without --join do not share bans, grants, edits of limits or events: " +
			"set --join, unless this is the only node")
	}
	for _, p := range c.TrustedProxies {
		if hasEverybody(p) {
			log.Warn("everybody is a trusted proxy, so each client can claim another address and evade its limit: "+
				"name only the addresses of your proxies", "trusted-proxies", p)
		}
	}
}

// warnOfPlainNodes warns every hour, until ctx ends, that nodes without keys can join. The setting is only
// meant for the time in which a cluster is switched to keys.
func warnOfPlainNodes(ctx context.Context, log *slog.Logger) {
	hourly := time.NewTicker(time.Hour)
	defer hourly.Stop()
	for {
		log.Warn("nodes without keys and certificates can join this cluster: " +
			"restart this node without --accept-plain once all nodes have them")
		select {
		case <-ctx.Done():
			return
		case <-hourly.C:
		}
	}
}
