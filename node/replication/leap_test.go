package replication

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/clocks"
)

// A node has run alone with a clock that is behind the time on its disk. It must not impose that on the node that comes next.
func TestClockBehindItsDiskYields(t *testing.T) {
	begin := time.Now()
	clock := bucket.NewClock(func() time.Time { return time.Now().Add(-48 * time.Hour) })
	config := Config{Buckets: bucket.New(bucket.Config{Clock: clock}), Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler)}
	d := newDaytime(config, func() time.Duration { return time.Since(begin) })
	d.resume(begin.UnixNano())
	d.settle()
	d.tick(1, true)

	d.receive(2, &Note{Clock: time.Now().UnixNano(), Trust: uint8(clocks.Unproven)}, 2)
	d.compare(2)
	if behind := time.Since(clock.Now()); behind > time.Hour {
		t.Errorf("the time that counts is %v behind", behind)
	}
	if !d.wasOverruled() || d.wasOverruled() {
		t.Error("the leap is not reported exactly once")
	}
}
