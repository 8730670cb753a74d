package harness

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// childAttr makes the kernel kill a child process when the test process ends, however that ends.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// limitFiles sets how large a file may become by what a process writes.
func limitFiles(pid int, size uint64) error {
	return unix.Prlimit(pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: size, Max: unix.RLIM_INFINITY}, nil)
}
