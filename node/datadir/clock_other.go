//go:build !linux

package datadir

import "time"

// realClock reads only the wall clock on this system.
func realClock() Clock { return Clock{Wall: time.Now()} }
