package replication

import (
	"time"

	"github.com/tokenring/tokenring/node/internal/gaps"
)

// SharedGaps is what a node in Redis mode, which has no Keeper, knows of the gaps in usage reports. It has no lock.
type SharedGaps = gaps.Shared

// GapPatience is how long a usage report waits for usage that is on its way.
const GapPatience = gaps.Patience

// NewSharedGaps returns the SharedGaps of a run that begins now.
func NewSharedGaps(id string, boot uint64) *SharedGaps { return gaps.NewShared(id, boot, time.Now) }
