package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/embedded/internal/limitsfile"
	"github.com/tokenring/tokenring/transport/embedded/internal/persist"
	"github.com/tokenring/tokenring/transport/peer"
)

// fetchRetryTime is how long LastLimits keeps trying to fetch a limits file if it has no saved one. After a full cluster
// restart, a member with a saved file may still be starting.
const fetchRetryTime = 5 * time.Second

// LastLimits returns the last good limits, to use as Config.Limits when the limits file is invalid or unreadable. They
// come from a running member or from the copy that this node has saved in Config.Data, and source says which. It never
// returns the default limits.
//
// A member's file is preferred, because it may have changed while this node was down. If that member has itself started
// from LastLimits, this node's saved copy is preferred.
//
// Call LastLimits before New. It opens no ports, and does not join the cluster.
func LastLimits(ctx context.Context, c Config) (set *limits.Set, source string, err error) {
	c = c.withRequiredDefaults()
	var failures []error
	if err := c.restoreKeyring(); err != nil {
		failures = append(failures, fmt.Errorf("the gossip keys: %w", err))
	}
	var saved *limits.Set
	if c.Data != nil {
		saved, err = c.savedLimits()
		if err != nil {
			failures = append(failures, fmt.Errorf("the data directory: %w", err))
		}
	}
	if len(c.Join) > 0 {
		retryFor := fetchRetryTime
		if saved != nil {
			retryFor = 0
		}
		fetched, err := c.newFetcher().Fetch(ctx, retryFor)
		if err != nil {
			failures = append(failures, err)
		} else if saved == nil || !fetched.IsFallback {
			return fetched.Limits, "node " + fetched.Node, nil
		}
	}
	switch {
	case saved != nil:
		return saved, "the data directory", nil
	case len(failures) == 0:
		return nil, "", errors.New("the node has neither saved state nor seeds")
	}
	return nil, "", errors.Join(failures...)
}

func (c *Config) savedLimits() (*limits.Set, error) {
	records, err := persist.ReadLimitsFile(c.Data)
	if err != nil {
		return nil, err
	}
	return c.decodeLimits(records)
}

func (c *Config) decodeLimits(records [][]byte) (*limits.Set, error) {
	return limits.FromRecords(records, c.OnFailure, c.CheckRule)
}

func (c *Config) newFetcher() *limitsfile.Fetcher {
	return &limitsfile.Fetcher{
		Gossip: members.Config{
			ID:          c.ID,
			Cluster:     c.Cluster,
			Fingerprint: ring.Fingerprint(),
			BySlot:      c.RESPPlacement == PlacementSlot,
			Seeds:       c.Join,
			Keyring:     c.Keyring,
			AcceptPlain: c.AcceptPlain,
			Logger:      slog.New(slog.DiscardHandler),
		},
		Pool:   peer.PoolConfig{ID: c.ID, TLS: c.peerTLS(), AcceptPlain: c.AcceptPlain},
		Decode: c.decodeLimits,
	}
}
