package main

import (
	"fmt"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

func setName(to *string, v string) error {
	if !limits.ValidName(v) {
		return fmt.Errorf("%q is not a name: expected %s", v, limits.NamesAllowed)
	}
	*to = v
	return nil
}

// checkLimitName returns an error for a text that names no limit. Those of Envoy have names such as envoy:shop.user.
func checkLimitName(v string) error {
	if strings.HasPrefix(v, "envoy:") {
		return nil
	}
	return setName(&v, v)
}
