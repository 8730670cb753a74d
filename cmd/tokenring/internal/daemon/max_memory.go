package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/tokenring/tokenring/transport/embedded"
)

// sizeForm matches a size in the units of Kubernetes, with or without a B. It rejects three decimals, since the point
// could then be a thousands separator.
var sizeForm = regexp.MustCompile(`^(?i)([0-9]+(?:\.[0-9]{1,2})?) ?(?:([kmgt])(i?))?b?$`)

// parseSize converts a size such as 512MiB to bytes. It returns 0 for "", and unreadable (-1) for an invalid size.
func parseSize(v string) int64 {
	if v == "" {
		return 0
	}
	m := sizeForm.FindStringSubmatch(v)
	if m == nil {
		return unreadable
	}
	n, _ := strconv.ParseFloat(m[1], 64) // an overflow gives infinity
	if unit, base := strings.ToLower(m[2]), 1000.0; unit != "" {
		if m[3] != "" {
			base = 1024
		}
		n *= math.Pow(base, float64(1+strings.Index("kmgt", unit)))
	}
	if n >= math.MaxInt64 || n > 0 && n < 1 {
		return unreadable
	}
	return int64(n)
}

func sizeText(bytes int64) string {
	if bytes == 0 {
		return "none"
	}
	return fmt.Sprintf("%dMiB", bytes>>20)
}

// cgroupEvery is how often the limit of the cgroup is read, since a container can be resized while it runs.
const cgroupEvery = 2 * time.Second

// A memoryBound derives the node's memory limit and the settings of the Go runtime from --max-memory and the cgroup. One
// goroutine uses it at a time.
type memoryBound struct {
	bytes    int64 // the node's memory limit; 0 for none
	given    bool  // bytes is from --max-memory, so the cgroup does not change it
	cgroup   int64 // the cgroup's memory limit in bytes; 0 for none
	ceiling  int64 // GOMEMLIMIT at startup; Go's memory limit is never raised above it
	ballast  ballast
	standing *standingWarnings
	log      *slog.Logger
}

// limitMemory takes MaxMemory from the cgroup unless it was given, and sets Go's memory limit by it.
func (s *Settings) limitMemory(log *slog.Logger) *memoryBound {
	b := &memoryBound{bytes: s.MaxMemory, given: s.memoryGiven, ceiling: debug.SetMemoryLimit(-1), log: log, standing: s.standing}
	cgroup, err := cgroupLimit()
	if err != nil && !b.given {
		log.Info("the memory limit of the cgroup cannot be read: set --max-memory if there is one", "error", err)
	}
	b.setCgroup(cgroup)
	b.tuneRuntime()
	s.MaxMemory = b.bytes
	return b
}

// cgroupLimit returns 0 if there is no limit.
func cgroupLimit() (int64, error) {
	found, err := memlimit.FromCgroup()
	if errors.Is(err, memlimit.ErrNoLimit) || errors.Is(err, memlimit.ErrNoCgroup) || errors.Is(err, memlimit.ErrCgroupsNotSupported) {
		return 0, nil
	}
	return int64(min(found, math.MaxInt64)), err
}

func (b *memoryBound) setCgroup(bytes int64) {
	b.cgroup = bytes
	switch {
	case b.given:
	case bytes == 0:
		b.bytes = 0
	default:
		b.bytes = max(bytes, embedded.MinMemory)
	}
	bound := b.bytes
	b.standing.set("--max-memory", b.log, func(log warner) {
		if bytes > 0 && bound > bytes {
			log.Warn("--max-memory is above the limit of the container or cgroup, so the node may be killed before it evicts",
				"max-memory", sizeText(bound), "cgroup", sizeText(bytes))
		}
	})
}

func (b *memoryBound) tuneRuntime() {
	limit := b.ceiling
	if b.bytes > 0 {
		limit = min(limit, goLimit(b.bytes))
	}
	debug.SetMemoryLimit(limit)
	b.ballast = newBallast(b.bytes)
}

// follow applies a change of the cgroup's memory limit. If the limit cannot be read, nothing changes.
func (b *memoryBound) follow(resize func(bytes int64)) {
	cgroup, err := cgroupLimit()
	if err != nil || cgroup == b.cgroup {
		return
	}
	before := b.bytes
	b.setCgroup(cgroup)
	if b.bytes != before {
		b.log.Info("following a changed memory limit of the container or cgroup", "max-memory", sizeText(b.bytes), "before", sizeText(before))
		resize(b.bytes) // before Go's limit falls, or the garbage collector would run nonstop over buckets that are still live
		b.tuneRuntime()
		debug.FreeOSMemory()
	}
}

// goLimit returns the part of maxMemory that the Go runtime may use. The runtime does not count the binary and socket
// buffers, and overshoots its limit during a collection.
func goLimit(maxMemory int64) int64 {
	const binary = 24 << 20
	return max(maxMemory/10*9-binary, maxMemory/8*5)
}
