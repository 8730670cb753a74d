package httpapi

import (
	"errors"
	"os"
	"slices"
	"time"
)

// Watch closes gone when the peer disconnects, which fasthttp does not notice while a handler runs. Only a read can tell,
// so what arrives meanwhile is kept for Read. A peer that sends more than maxKept bytes is no longer watched.
//
// The handler has to call stop before it returns. The time until then does not count towards the read timeout.
func (c *conn) Watch() (gone <-chan struct{}, stop func()) {
	begin := time.Now()
	closed := make(chan struct{})
	done := make(chan struct{})
	_ = c.Conn.SetReadDeadline(time.Time{}) // like the calls below, it only fails on a closed connection, where reads fail too
	go func() {
		defer close(done)
		for len(c.ahead) < maxKept {
			c.ahead = slices.Grow(c.ahead, 128)
			n, err := c.Conn.Read(c.ahead[len(c.ahead):cap(c.ahead)])
			c.ahead = c.ahead[:len(c.ahead)+n]
			if err != nil {
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					close(closed)
				}
				return
			}
		}
	}()
	return closed, func() {
		_ = c.Conn.SetReadDeadline(time.Unix(1, 0))
		<-done
		if !c.readBy.IsZero() {
			c.readBy = c.readBy.Add(time.Since(begin))
		}
		c.armed = c.readBy
		_ = c.Conn.SetReadDeadline(c.readBy)
	}
}

// readAhead returns bytes that Watch has read.
func (c *conn) readAhead(into []byte) int {
	n := copy(into, c.ahead)
	c.ahead = c.ahead[n:]
	if len(c.ahead) == 0 {
		c.ahead = nil
	}
	return n
}
