//go:build unix

package daemon

import (
	"fmt"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// openFiles returns how many files this process may have open. Connections count as files.
func openFiles() int {
	var most unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &most) != nil {
		return math.MaxInt
	}
	return int(min(uint64(most.Cur), math.MaxInt)) // Cur is signed on some systems
}

// isOpenToAll reports whether the mode of a file lets all users of this machine read or change it.
func isOpenToAll(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Perm()&0o006 != 0
}

// modeDeniesReading reports whether the mode of a file keeps a user with these numeric IDs from reading it.
func modeDeniesReading(path, uid string, groups []string) bool {
	var st unix.Stat_t
	switch {
	case unix.Stat(path, &st) != nil:
		return false
	case fmt.Sprint(st.Uid) == uid:
		return st.Mode&unix.S_IRUSR == 0
	case slices.Contains(groups, fmt.Sprint(st.Gid)):
		return st.Mode&unix.S_IRGRP == 0
	}
	return st.Mode&unix.S_IROTH == 0
}
