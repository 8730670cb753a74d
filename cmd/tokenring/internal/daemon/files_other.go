//go:build !unix

package daemon

import "math"

// openFiles returns how many files this process may have open. There is no limit on this system.
func openFiles() int { return math.MaxInt }

// isOpenToAll reports whether the mode of a file lets all users of this machine read or change it.
func isOpenToAll(string) bool { return false }

// modeDeniesReading reports whether the mode of a file keeps a user from reading it.
func modeDeniesReading(string, string, []string) bool { return false }
