// Package persist schedules the reads and writes of a node's data directory. The parts of the node encode their own
// state, and package datadir defines the file formats.
//
//	Restore      before the node starts   reads the events and the buckets; RestoreLimits follows
//	Start        every second             appends changed buckets to the change log
//	             every SnapshotInterval   writes a snapshot of all buckets, and retries failed writes of limit edits
//	Stop, Save   after the last response  writes the limit edits, a final snapshot and the events
//
// A failed write is logged and counted, but does not stop the node, which serves checks from memory.
package persist

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/replication"
)

// The names of the record logs in the data directory.
const (
	editsLog  = "edits"  // the edits of limits at runtime
	limitsLog = "limits" // the limits file that the node loaded last
	eventsLog = "events" // the event feed
)

// logEveryNthFailure limits the error messages about the change log, which is written every second.
const logEveryNthFailure = 30

// Buckets saves and restores the buckets of a node. [replication.Keeper] implements it and documents the methods.
type Buckets interface {
	Restore(*datadir.Partition)
	Await(datadir.Head)
	SaveChanges() (snapshotDue bool, err error)
	SaveSnapshot(final bool) error
}

// Limits saves and restores the limits of a node. [limits.Registry] implements it and documents the methods.
type Limits interface {
	Restore(j limits.Journals, onError func(error)) error
	Flush()
	Save() error
}

// Events converts the event feed to and from records. The Log of package events implements it.
type Events interface {
	// Restore loads the records that the previous process has written.
	Restore(records [][]byte) error
	// Running returns the event records that should be on disk while the node runs, in case it crashes.
	Running() [][]byte
	// Outdated signals that the result of Running has to be written again.
	Outdated() <-chan struct{}
	// Save returns the event records to write at a graceful shutdown.
	Save() [][]byte
}

// Config says what a Scheduler saves, and where.
type Config struct {
	Dir              *datadir.Dir
	SnapshotInterval time.Duration
	Buckets          Buckets // nil if the buckets are stored in Redis
	Limits           Limits
	Events           Events
	Metrics          prometheus.Registerer
	Logger           *slog.Logger
}

// A Scheduler keeps the data directory of a node up to date.
type Scheduler struct {
	config    Config
	eventsLog *datadir.Log    // opened by Restore
	journals  limits.Journals // opened by Restore

	snapshotTime     prometheus.Gauge
	snapshotDuration prometheus.Gauge
	writeErrors      prometheus.Counter

	cancel  context.CancelFunc // stops the goroutines that Start has started
	running sync.WaitGroup
}

// New returns a Scheduler and registers its metrics. Call Restore before any other method.
func New(c Config) *Scheduler {
	s := &Scheduler{
		config: c,
		cancel: func() {},
		snapshotTime: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tokenring_snapshot_timestamp_seconds", Help: "Unix time at which the buckets were last written to --data.",
		}),
		snapshotDuration: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tokenring_snapshot_duration_seconds", Help: "Duration of writing the buckets to --data.",
		}),
		writeErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tokenring_data_errors_total", Help: "Writes to --data that have failed.",
		}),
	}
	c.Metrics.MustRegister(s.snapshotTime, s.snapshotDuration, s.writeErrors)
	return s
}

// ReadLimitsFile returns the limits file that a node has saved in dir, as records for [limits.FromRecords].
func ReadLimitsFile(dir *datadir.Dir) ([][]byte, error) {
	file, err := dir.Log(limitsLog)
	if err != nil {
		return nil, err
	}
	return file.Read()
}

// Restore loads the events and the buckets that the node saved before it last stopped.
func (s *Scheduler) Restore() error {
	c := &s.config
	edits, err := c.Dir.Log(editsLog)
	if err != nil {
		return err
	}
	file, err := c.Dir.Log(limitsLog)
	if err != nil {
		return err
	}
	ranBefore := file.Size() > 0
	if err := s.restoreEvents(ranBefore); err != nil {
		return err
	}
	s.journals = limits.Journals{Edits: edits, File: file}
	if c.Buckets == nil {
		return nil
	}
	head, err := c.Dir.ReadBuckets(c.Buckets.Restore)
	if err != nil {
		return fmt.Errorf("read buckets: %w", err)
	}
	c.Buckets.Await(head)
	return nil
}

// RestoreLimits loads the limit edits, and applies the changes of the limits file since the last run.
func (s *Scheduler) RestoreLimits() error {
	return s.config.Limits.Restore(s.journals, s.ReportWriteError)
}

// restoreEvents opens the events log and loads it. Unreadable events only cause a warning, so the node still starts.
func (s *Scheduler) restoreEvents(ranBefore bool) (err error) {
	s.eventsLog, err = s.config.Dir.Log(eventsLog)
	if err != nil {
		return err
	}
	if !ranBefore && s.eventsLog.Size() == 0 {
		return nil // in a new data directory, an empty events file does not mean that events were lost
	}
	records, readErr := s.eventsLog.Read()
	restoreErr := s.config.Events.Restore(records)
	if err := errors.Join(readErr, restoreErr); err != nil {
		s.config.Logger.Warn("the events in --data cannot be read, so events from before the restart are missing", "error", err)
	}
	return nil
}

// Start records on disk that the node is running, so that the next start can detect a crash. It then keeps the
// directory up to date in the background, until Stop.
func (s *Scheduler) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	snapshotDue := make(chan struct{}, 1)
	s.saveRunningEvents()
	if s.config.Buckets != nil {
		if _, err := s.config.Buckets.SaveChanges(); err != nil {
			s.ReportWriteError(err)
		}
		s.running.Go(func() { s.changeLogLoop(ctx, snapshotDue) })
	}
	s.running.Go(func() { s.snapshotLoop(ctx, snapshotDue) })
}

// Stop ends the background writes, and waits for one that is in progress. It may be called without Start.
func (s *Scheduler) Stop() {
	s.cancel()
	s.running.Wait()
}

// Save writes the final state of the node. Call it after Stop, once the node has sent its last response.
func (s *Scheduler) Save() error {
	limitsErr := s.config.Limits.Save()
	bucketsErr := s.saveSnapshot(true)
	eventsErr := s.saveFinalEvents()
	if err := errors.Join(limitsErr, bucketsErr, eventsErr); err != nil {
		return fmt.Errorf("save the last snapshot in --data: %w", err)
	}
	return nil
}

// ReportWriteError logs and counts a failed write to the data directory.
func (s *Scheduler) ReportWriteError(err error) {
	s.writeErrors.Inc()
	s.config.Logger.Error("state was not written to --data, so it would be lost if all nodes stopped now", "error", err)
}

// changeLogLoop appends changed buckets to the change log until ctx is done. It signals snapshotDue when that log has
// grown large.
func (s *Scheduler) changeLogLoop(ctx context.Context, snapshotDue chan<- struct{}) {
	tick := time.NewTicker(replication.SaveEvery)
	defer tick.Stop()
	consecutiveFailures := 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		due, err := s.config.Buckets.SaveChanges()
		consecutiveFailures++
		switch {
		case err == nil:
			consecutiveFailures = 0
		case consecutiveFailures%logEveryNthFailure == 1:
			s.ReportWriteError(err)
		default:
			s.writeErrors.Inc()
		}
		if due {
			select {
			case snapshotDue <- struct{}{}:
			default:
			}
		}
	}
}

// snapshotLoop writes a snapshot at each interval, or earlier if snapshotDue is signalled, until ctx is done. It also
// retries failed writes of limit edits, and rewrites the events when they are outdated.
func (s *Scheduler) snapshotLoop(ctx context.Context, snapshotDue <-chan struct{}) {
	tick := time.NewTicker(s.config.SnapshotInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.config.Events.Outdated():
			s.saveRunningEvents()
			continue
		case <-snapshotDue:
			tick.Reset(s.config.SnapshotInterval)
		case <-tick.C:
		}
		s.config.Limits.Flush()
		if err := s.saveSnapshot(false); err != nil {
			s.ReportWriteError(err)
		}
	}
}

func (s *Scheduler) saveSnapshot(final bool) error {
	if s.config.Buckets == nil {
		return nil
	}
	began := time.Now()
	if err := s.config.Buckets.SaveSnapshot(final); err != nil {
		return err
	}
	s.snapshotTime.SetToCurrentTime()
	s.snapshotDuration.Set(time.Since(began).Seconds())
	return nil
}

// saveRunningEvents writes the events that the next start should find if this process crashes.
func (s *Scheduler) saveRunningEvents() {
	if err := s.eventsLog.Replace(s.config.Events.Running()); err != nil {
		s.ReportWriteError(err)
	}
}

func (s *Scheduler) saveFinalEvents() error {
	if err := s.eventsLog.Replace(s.config.Events.Save()); err != nil {
		return fmt.Errorf("keep the events: %w", err)
	}
	return nil
}
