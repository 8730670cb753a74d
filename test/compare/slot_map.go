package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// leastRanges tells the map of owners from the short one, which has a range for each node.
const leastRanges = 1000

// slotMaps measures CLUSTER SLOTS for F27. The systems are by program, are settled, and place keys by slot.
func (r *run) slotMaps(ctx context.Context, systems map[string]*system) error {
	c := contest{name: "CLUSTER SLOTS", callers: 1, batch: 1}
	for _, program := range []string{today, beforeColocation} {
		a, err := dialSlotMap(ctx, systems[program].resp[0])
		if err != nil {
			return fmt.Errorf("read the slot map of %s: %w", program, err)
		}
		open := func(int) (loadgen.Asker, error) { return a, nil }
		c.of = append(c.of, contestant{program, systems[program], open, loadgen.KeysOf(users(1))})
	}
	s, err := r.contest(ctx, c)
	if err != nil {
		return err
	}
	r.atMost("F27", "CLUSTER SLOTS, 3 nodes by slot: CPU to v0.4.0", s.ratio(today, beforeColocation, cpu), 0.2)
	r.note("F27", "the same: CPU per command, µs", s.median(today, cpu)/1e3)
	r.note("F27", "the same, v0.4.0", s.median(beforeColocation, cpu)/1e3)
	return nil
}

// A slotMapAsker sends CLUSTER SLOTS, and expects the same reply each time.
type slotMapAsker struct {
	conn      net.Conn
	want, got []byte
}

var clusterSlots = appendCommand(nil, "CLUSTER", "SLOTS")

// dialSlotMap reads the first reply, whose end it finds by a PING. The connection stays open until ctx ends.
func dialSlotMap(ctx context.Context, addr string) (*slotMapAsker, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // nothing is open on it
	a := &slotMapAsker{conn: conn}
	if err := a.send(appendCommand(bytes.Clone(clusterSlots), "PING")); err != nil {
		return nil, err
	}
	for part, complete := make([]byte, 64<<10), false; !complete; {
		n, err := conn.Read(part)
		if err != nil {
			return nil, err
		}
		a.want, complete = bytes.CutSuffix(append(a.want, part[:n]...), []byte(ping.allowed))
	}
	var ranges int
	if _, err := fmt.Sscanf(string(a.want), "*%d", &ranges); err != nil || ranges < leastRanges {
		return nil, fmt.Errorf("the reply begins with %.40q, want at least %d ranges", a.want, leastRanges)
	}
	a.got = make([]byte, len(a.want))
	return a, nil
}

// send also sets the deadline for the replies.
func (a *slotMapAsker) send(commands []byte) error {
	if err := a.conn.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	_, err := a.conn.Write(commands)
	return err
}

func (a *slotMapAsker) Ask(_ context.Context, _ []string, t *loadgen.Tally) error {
	if err := a.send(clusterSlots); err != nil {
		return fmt.Errorf("send CLUSTER SLOTS: %w", err)
	}
	if _, err := io.ReadFull(a.conn, a.got); err != nil {
		return fmt.Errorf("read the slot map: %w", err)
	}
	if !bytes.Equal(a.got, a.want) {
		return errors.New("the slot map has changed in a settled cluster")
	}
	t.Count(true, false)
	return nil
}
