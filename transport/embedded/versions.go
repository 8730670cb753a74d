package embedded

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node/members"
)

// requireAfter is for how long no older node must have been there before new ones are refused. Until then, an
// upgrade may still be undone.
const requireAfter = 10 * time.Second

// features names what each version of the peer protocol adds to limits, for the log.
var features = map[int]string{
	protocol.Quotas:       "quotas and concurrent limits",
	protocol.LimitOptions: "windows, reservations, lockouts, plans, expiry and secret limits",
	protocol.Layers:       "bans, grants, temporary overrides by command or notify_at",
}

// A versionGate refuses nodes that are too old for the limits in force, and admits them again when those limits
// are gone. Edits raise the requirement at once, since they are sent to every member. A limit that is only in this
// node's file is not decided beside older nodes (see node.SetProtocol), and raises it after requireAfter.
type versionGate struct {
	members *members.Members
	log     *slog.Logger

	mu       sync.Mutex // guards what follows
	needed   int        // version that all limits need
	required int        // version that was announced last
	since    time.Time  // when an older node was last seen
	older    []string   // the nodes of the last warning
}

func (g *versionGate) setEdits(version int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.announce(max(g.required, version)) // only setNeeded lowers it, since the file may need as much
}

func (g *versionGate) setNeeded(version int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.needed = version
	g.announce(min(g.required, version))
}

// announce passes a changed requirement on to gossip, without blocking. The caller holds the lock.
func (g *versionGate) announce(version int) {
	before := max(g.required, members.MinProtocol)
	g.required = max(version, members.MinProtocol)
	g.members.Require(g.required)
	switch {
	case g.required > before:
		g.log.Info("nodes that do not know "+features[g.required]+" are refused from now on", "protocol", g.required)
	case g.required < before:
		g.log.Info("nodes that do not know "+features[before]+" may join again", "protocol", g.required)
	}
}

// run watches for older members until ctx ends.
func (g *versionGate) run(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	g.mu.Lock()
	g.since = time.Now()
	g.mu.Unlock()
	for {
		g.inspect()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (g *versionGate) inspect() {
	g.mu.Lock()
	defer g.mu.Unlock()
	older := g.members.Older(g.needed)
	if len(older) > 0 {
		g.since = time.Now()
		if !slices.Equal(older, g.older) {
			g.log.Warn(features[g.needed]+" are not decided yet, since some nodes do not know them: their failure "+
				"policies answer. Upgrade these nodes", "older", strings.Join(older, ","))
		}
	} else if time.Since(g.since) >= requireAfter {
		g.announce(max(g.required, g.needed))
	}
	g.older = older
}
