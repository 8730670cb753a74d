//go:build !linux

package harness

import (
	"errors"
	"syscall"
)

func childAttr() *syscall.SysProcAttr { return nil }

func limitFiles(int, uint64) error {
	return errors.New("limit files: only Linux does that to another process")
}
