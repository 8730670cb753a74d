package resp

import (
	"sync"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
)

// A batch has the checks of commands that follow each other, until they are decided together. Batches come from a pool,
// so that idle connections need no memory for them.
type batch struct {
	client   identity.Client // the identity when these commands arrived; a later AUTH does not change it
	checks   []node.Check
	answers  []node.Answer
	commands []waiting
}

var batches = sync.Pool{New: func() any { return new(batch) }}

// A waiting is a command that waits for the answers to its checks.
type waiting struct {
	checks int
	form   form
}

// A form encodes the reply to a command from the results of its checks, none of which has an error.
type form func(*reply, []node.Answer)

const (
	// maxBatch is the number of checks at which a batch is flushed. That many fit into one message to another node.
	maxBatch = 512
	// checkBytes is the size that one check counts as in the fair queue. That queue measures work in bytes of an HTTP batch body.
	checkBytes = 40
)

// ask adds the checks of one command to the batch.
func (c *conn) ask(f form, checks ...node.Check) {
	if c.batch == nil {
		c.batch = batches.Get().(*batch)
		c.batch.client = c.caller.Client
	}
	b := c.batch
	b.checks, b.commands = append(b.checks, checks...), append(b.commands, waiting{len(checks), f})
	if len(b.checks) >= maxBatch {
		c.decide()
	}
}

// reply returns the output buffer for a command without checks. It first decides the pending batch, so that replies stay in order.
func (c *conn) reply() *reply {
	c.decide()
	return &c.out
}

// decide decides the batch and writes the answers to its commands.
func (c *conn) decide() {
	b, s := c.batch, c.server
	if b == nil {
		return
	}
	c.batch = nil
	turn, err := s.gate.Wait(s.ctx, b.client.Addr, checkBytes*len(b.checks))
	if err != nil { // the server has closed the connection
		c.ended = true
		return
	}
	defer turn.End()
	b.answers = append(b.answers, make([]node.Answer, len(b.checks))...)
	s.gate.Decide(s.ctx, b.client, turn.Waited, b.checks, b.answers)
	rest := b.answers
	for _, w := range b.commands {
		w.write(&c.out, rest[:w.checks])
		rest = rest[w.checks:]
	}
	clear(b.checks)
	clear(b.answers)
	*b = batch{checks: b.checks[:0], answers: b.answers[:0], commands: b.commands[:0]}
	batches.Put(b)
}

func (w waiting) write(r *reply, answers []node.Answer) {
	for i := range answers {
		if err := answers[i].Err; err != nil {
			r.fail(coded(err))
			return
		}
	}
	w.form(r, answers)
}
