package embedded

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/httpapi"
)

// DefaultPeer is the listen address for other nodes, unless Ports.Peer is set.
const DefaultPeer = ":7947"

// DefaultConfig returns the settings that tokenring serve has without flags. It has no ID and no ports.
func DefaultConfig() Config {
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	return Config{
		Cluster:        "tokenring",
		Gossip:         ":7946",
		OnFailure:      limits.Allow,
		Backend:        BackendCluster,
		ForwardTimeout: 100 * time.Millisecond,
		Replicas:       1,
		MaxKeys:        1_000_000,
		IdleTTL:        time.Hour,
		Snapshot:       30 * time.Second,
		Events:         24 * time.Hour,
		MaxConns:       20_000,
		MaxSleepers:    httpapi.DefaultMaxSleepers,
		KeepAlive:      620 * time.Second,
		RESPPlacement:  PlacementHash,
		ClientIPHeader: "X-Forwarded-For",
		TrustedProxies: loopback,
		TrustedCallers: slices.Clone(loopback),
	}
}

// withDefaults replaces every zero value with its default, for Run.
func (c Config) withDefaults() Config {
	d := DefaultConfig()
	c.Cluster, c.Replicas = cmp.Or(c.Cluster, d.Cluster), cmp.Or(c.Replicas, d.Replicas)
	if c.TrustedProxies == nil {
		c.TrustedProxies = d.TrustedProxies
	}
	if c.TrustedCallers == nil {
		c.TrustedCallers = d.TrustedCallers
	}
	return c.completed()
}

// completed replaces the zero values that have no meaning of their own, for New.
func (c Config) completed() Config {
	d := DefaultConfig()
	c.Gossip = cmp.Or(c.Gossip, d.Gossip)
	c.Backend = cmp.Or(c.Backend, d.Backend)
	c.ForwardTimeout = cmp.Or(c.ForwardTimeout, d.ForwardTimeout)
	c.MaxKeys = cmp.Or(c.MaxKeys, d.MaxKeys)
	c.IdleTTL = cmp.Or(c.IdleTTL, d.IdleTTL)
	c.Snapshot = cmp.Or(c.Snapshot, d.Snapshot)
	c.Events = cmp.Or(c.Events, d.Events)
	c.MaxConns = cmp.Or(c.MaxConns, d.MaxConns)
	c.MaxSleepers = cmp.Or(c.MaxSleepers, d.MaxSleepers)
	c.KeepAlive = cmp.Or(c.KeepAlive, d.KeepAlive)
	c.ClientIPHeader = cmp.Or(c.ClientIPHeader, d.ClientIPHeader)
	c.Version = cmp.Or(c.Version, "embedded")
	c.Limits = cmp.Or(c.Limits, limits.Default(c.OnFailure))
	c.Registry = cmp.Or(c.Registry, prometheus.NewRegistry())
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Audit = cmp.Or(c.Audit, c.Logger)
	return c
}
