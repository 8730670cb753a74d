//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package datadir

import "os"

// lock does nothing on this system, so the operator must ensure that nodes do not share a directory.
func lock(*os.File) error { return nil }

// syncDir does nothing on this system, which does not open directories as files.
func syncDir(string, func(*os.File) error) error { return nil }

// inode is unknown on this system, so a copy of the lock file is not recognised.
func inode(*os.File) uint64 { return 0 }

// chownLike does nothing on this system, where a new file inherits the permissions of its directory.
func chownLike(*os.File, os.FileInfo) error { return nil }
