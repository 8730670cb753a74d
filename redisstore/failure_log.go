package redisstore

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// A failureLog logs why checks are not decided, at most every ten seconds. Callers do not see the reason, since the failure
// policy responds to them.
type failureLog struct {
	log  *slog.Logger
	last atomic.Int64 // when a failure was last logged, in Unix seconds
}

func (c *failureLog) due() bool {
	const quiet = 10 // seconds
	now, last := time.Now().Unix(), c.last.Load()
	return now-last >= quiet && c.last.CompareAndSwap(last, now)
}

func (c *failureLog) report(err error) {
	if !c.due() {
		return
	}
	what := "Redis is unavailable, so checks that need it are degraded"
	switch text := err.Error(); {
	case redis.IsAuthError(err):
		what += ": authentication failed. Check the user and the password in the Redis URL"
	case redis.IsPermissionError(err), strings.Contains(text, "user executing the script"), strings.Contains(text, "ACL failure"):
		what += ": its user lacks a permission, which ACL LOG names. docs/redis.md has the complete ACL"
	}
	c.log.Error(what, "error", err)
}

func (c *failureLog) reportRefusal(cause string, err error) {
	if c.due() {
		c.log.Error("Redis refuses writes, so exhausted keys stay denied, and the failure policy decides for the others "+
			"(on_failure: allow enforces a per-node share, as local does): "+refusals[cause], "error", err)
	}
}
