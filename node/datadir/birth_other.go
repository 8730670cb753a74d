//go:build !linux

package datadir

import "os"

// birthTime is unknown on this system.
func birthTime(*os.File) uint64 { return 0 }
