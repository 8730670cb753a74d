//go:build !linux

package netns

import "errors"

func (Namespace) enter(func() error) error { return errors.New("only Linux has network namespaces") }
