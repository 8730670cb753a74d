package embedded

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/replication"
)

// dataMetrics are about the directory in which a node keeps its state.
type dataMetrics struct {
	written  prometheus.Gauge // Unix time
	duration prometheus.Gauge // seconds
	errors   prometheus.Counter
}

func newDataMetrics(r prometheus.Registerer) *dataMetrics {
	m := &dataMetrics{
		written: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tokenring_snapshot_timestamp_seconds", Help: "Unix time at which the buckets were last written to --data.",
		}),
		duration: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tokenring_snapshot_duration_seconds", Help: "Duration of writing the buckets to --data.",
		}),
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tokenring_data_errors_total", Help: "Writes to --data that have failed.",
		}),
	}
	r.MustRegister(m.written, m.duration, m.errors)
	return m
}

func dataError(err error) error { return &ConfigError{Field: "Data", Problem: err.Error(), cause: err} }

// restore takes over the buckets, the edits of limits and the events that the node has kept from an earlier run.
func (n *Node) restore() error {
	dir := n.config.Data
	if dir == nil {
		return nil
	}
	n.data = newDataMetrics(n.config.Registry)
	edits, err := dir.Log("edits")
	if err != nil {
		return err
	}
	file, err := dir.Log("limits")
	if err != nil {
		return err
	}
	if err := n.restoreEvents(file.Size() > 0); err != nil {
		return err
	}
	if err := n.limits.Restore(limits.Journals{Edits: edits, File: file}, n.notWritten); err != nil {
		return err
	}
	if n.keeper == nil {
		return nil // buckets are in Redis
	}
	head, err := dir.ReadBuckets(n.keeper.Restore)
	if err != nil {
		return fmt.Errorf("read buckets: %w", err)
	}
	n.keeper.Await(head)
	return nil
}

// notWritten reports that something could not be written. The node goes on, since it answers from memory.
func (n *Node) notWritten(err error) {
	n.data.errors.Inc()
	n.log.Error("state was not written to --data, so it would be lost if all nodes stopped now", "error", err)
}

// startWriting puts this run on record, and then keeps the data directory up to date until the last snapshot.
func (n *Node) startWriting() {
	ctx, stop := context.WithCancel(context.Background())
	n.stopWriting = stop
	early := make(chan struct{}, 1)
	n.saveEarlierEvents()
	if n.keeper != nil {
		if _, err := n.keeper.SaveChanges(); err != nil {
			n.notWritten(err)
		}
		n.background.Go(func() { n.keepLogging(ctx, early) })
	}
	n.background.Go(func() { n.keepWriting(ctx, early) })
}

// keepLogging writes changed buckets until ctx ends, and calls for a snapshot when the log has grown large.
func (n *Node) keepLogging(ctx context.Context, early chan<- struct{}) {
	tick := time.NewTicker(replication.SaveEvery)
	defer tick.Stop()
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		large, err := n.keeper.SaveChanges()
		failures++
		switch {
		case err == nil:
			failures = 0
		case failures%30 == 1:
			n.notWritten(err)
		default:
			n.data.errors.Inc()
		}
		if large {
			select {
			case early <- struct{}{}:
			default:
			}
		}
	}
}

// keepWriting writes snapshots, and edits that could not be written before, until ctx ends.
func (n *Node) keepWriting(ctx context.Context, early <-chan struct{}) {
	tick := time.NewTicker(n.config.Snapshot)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.activity.events.Outdated():
			n.saveEarlierEvents()
			continue
		case <-early:
			tick.Reset(n.config.Snapshot)
		case <-tick.C:
		}
		n.limits.Flush()
		if err := n.writeBuckets(false); err != nil {
			n.notWritten(err)
		}
	}
}

func (n *Node) writeBuckets(final bool) error {
	if n.keeper == nil {
		return nil // they are in Redis
	}
	began := time.Now()
	if err := n.keeper.SaveSnapshot(final); err != nil {
		return err
	}
	n.data.written.SetToCurrentTime()
	n.data.duration.Set(time.Since(began).Seconds())
	return nil
}

// lastSnapshot waits for the background tasks when the node closes, and then writes the buckets. By then the
// node has given its last answer.
type lastSnapshot struct{ node *Node }

func (s lastSnapshot) Close(context.Context) error {
	s.node.stopWriting()
	s.node.background.Wait() // one of them may be writing a snapshot
	if s.node.config.Data == nil {
		return nil
	}
	if err := errors.Join(s.node.limits.Save(), s.node.writeBuckets(true), s.node.saveEvents()); err != nil {
		return fmt.Errorf("save the last snapshot in --data: %w", err)
	}
	return nil
}
