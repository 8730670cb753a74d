package main

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

// A node is ready a moment before its buckets have replicas, so doctor waits for replication instead of failing right
// after a start.
const (
	replicationWait = 10 * time.Second
	replicationPoll = 250 * time.Millisecond
)

// awaitReplication repeats ask while replication is the only failed check, for at most replicationWait.
func awaitReplication(ctx context.Context, ask func() (adminapi.Diagnosis, error)) (adminapi.Diagnosis, error) {
	deadline := time.Now().Add(replicationWait)
	for {
		d, err := ask()
		if err != nil || !failsOnly(d, "replication") || time.Now().After(deadline) {
			return d, err
		}
		select {
		case <-ctx.Done():
			return d, nil
		case <-time.After(replicationPoll):
		}
	}
}

func failsOnly(d adminapi.Diagnosis, name string) bool {
	for _, check := range d.Checks {
		if check.Status == "failed" && check.Name != name {
			return false
		}
	}
	return !d.OK
}
