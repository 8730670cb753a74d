//go:build !linux

package harness

import (
	"errors"
	"os"
)

func (*host) enter(func()) error { return errors.New("enter host: only Linux has network namespaces") }

func (*host) openDevice(string) (*os.File, error) {
	return nil, errors.New("make device: only Linux has them")
}
