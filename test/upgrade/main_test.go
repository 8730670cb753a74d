// Package upgrade runs released binaries beside the working tree's, and on each other's data. Its tests need the build tag long.
package upgrade

import (
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
