//go:build !linux

package loadgen

import "context"

func newPreciseAlarm(ctx context.Context) (alarm, error) { return newRuntimeAlarm(ctx) }
