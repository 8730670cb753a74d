package resp

import (
	"errors"
	"fmt"
)

// maxTransaction bounds the commands between MULTI and EXEC, in bytes, like the body of an HTTP batch. An untrusted
// client cannot send checks, so its bound is maxCommand.
const maxTransaction = 1 << 20

// A transaction has the commands between MULTI and EXEC. Some clients put these around every pipeline. The commands
// keep their order, but those of other clients may come between them.
type transaction struct {
	raw      []byte // the commands as they were sent
	commands int
	broken   bool // a command was refused, so EXEC carries out none
}

func multi(c *conn, _ command) error {
	if c.queue != nil {
		return errors.New("ERR MULTI calls can not be nested")
	}
	c.queue = &transaction{}
	return c.say(okay)
}

func (c *conn) enqueue(raw []byte) error {
	most := maxCommand
	if c.admit() == nil && c.caller.Trusted {
		most = maxTransaction
	}
	if len(c.queue.raw)+len(raw) > most {
		c.queue.broken = true
		return fmt.Errorf("ERR the transaction is too large: expected at most %d bytes, or a pipeline without MULTI", most)
	}
	c.queue.raw = append(c.queue.raw, raw...)
	c.queue.commands++
	return c.say(status("QUEUED"))
}

// abort makes an open transaction fail because a command was refused, and returns the error for the client. A refused
// EXEC or DISCARD ends the transaction, since clients do not send them again.
func (c *conn) abort(h *handler, refusal error) error {
	switch {
	case c.queue == nil:
	case h == handlers["EXEC"] || h == handlers["DISCARD"]:
		c.queue = nil
		return fmt.Errorf("EXECABORT Transaction discarded because of: %w", refusal)
	default:
		c.queue.broken = true
	}
	return refusal
}

func discard(c *conn, _ command) error {
	if c.queue == nil {
		return errors.New("ERR DISCARD without MULTI")
	}
	c.queue = nil
	return c.say(okay)
}

func exec(c *conn, _ command) error {
	t := c.queue
	c.queue = nil
	switch {
	case t == nil:
		return errors.New("ERR EXEC without MULTI")
	case t.broken:
		return errors.New("EXECABORT Transaction discarded because of previous errors")
	}
	c.reply().array(t.commands)
	for rest := t.raw; len(rest) > 0 && !c.ended; {
		cmd, n, _ := parse(rest, c.words[:0]) // cannot fail: it was read before
		c.carryOut(cmd, rest[:n])
		rest = rest[n:]
	}
	return nil
}
