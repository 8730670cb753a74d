package client

import (
	"testing"

	"go.uber.org/goleak"
)

// No goroutine is left when the tests have ended, except for two of fasthttp, which the HTTP port of a node starts.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.updateServerDate.func1"),
		goleak.IgnoreAnyFunction("github.com/valyala/fasthttp.(*workerPool).Start.func2"),
	)
}
