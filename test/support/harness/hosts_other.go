//go:build !linux

package harness

import (
	"errors"
	"os"
)

func (*host) openDevice(string) (*os.File, error) {
	return nil, errors.New("make device: only Linux has them")
}
