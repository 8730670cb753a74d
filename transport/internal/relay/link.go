package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/frame"
)

const (
	heartbeatEvery = 250 * time.Millisecond
	// silence is how long a heartbeat connection may be silent before it times out. It is short, so that traffic is
	// relayed before gossip can declare the member dead, which takes at least 1.2 s.
	silence = 750 * time.Millisecond
	// A link that has been silent for overdue is left out of new routes. So when one link times out, all links that broke
	// at the same moment are already excluded.
	overdue = silence - heartbeatEvery - 50*time.Millisecond
	// stallBeforeCrash is how long a silent link is kept open after its last message, to see whether the member crashes.
	stallBeforeCrash = 2 * time.Second

	maxMessage  = 16 << 10 // in bytes; a message that lists a node's neighbors needs 8 for each
	queueLength = 256      // how many messages can be queued; further ones are dropped
)

// ErrProtocol is wrapped by errors about a message that no correct node sends.
var ErrProtocol = errors.New("relay message is not valid")

// A link is a direct connection between two nodes for heartbeats and routing messages. Nodes with a link are neighbors.
type link struct {
	life   context.Context
	end    context.CancelFunc
	relays bool // whether the other node supports relaying; an older release may be sent only heartbeats
	queue  chan *peerv1.Relay
	writer worker    // sends the queue
	heard  time.Time // when the last message arrived; guarded by Mesh.mu
}

// post queues a message, and does not block. The message must not be changed afterwards. The caller holds Mesh.mu.
func (m *Mesh) post(l *link, message *peerv1.Relay) {
	select {
	case l.queue <- message:
		m.wake(&l.writer)
	default:
	}
}

// link returns the link over which a member is reached, or nil. The caller holds Mesh.mu.
func (x *member) link() *link {
	if x == nil {
		return nil
	}
	for _, l := range []*link{x.dialed, x.accepted} {
		if l.works() {
			return l
		}
	}
	return nil
}

// works reports whether a link, which may be nil, is open and has recently received a heartbeat or another message. The
// caller holds Mesh.mu.
func (l *link) works() bool { return l != nil && l.life.Err() == nil && time.Since(l.heard) < overdue }

func framed(conn net.Conn) *frame.Conn {
	c := frame.New(conn)
	c.Limit(maxMessage)
	return c
}

// Serve serves a connection that another node has opened with Config.Greet, and returns when it has ended. For a node
// that is not a member it returns nil at once, since gossip may not have announced that node yet.
func (m *Mesh) Serve(boot uint64, conn net.Conn) error {
	x := m.member(boot)
	if x == nil {
		return nil
	}
	c := framed(conn)
	first, err := receiveFirst(conn, c)
	switch {
	case err != nil:
		return err
	case first.Kind == peerv1.Relay_LINK:
		return m.runLink(x, &x.accepted, conn, c, true)
	case first.Kind == peerv1.Relay_CALLBACK:
		m.calledBack(x, first.Id, conn)
		return nil
	}
	return m.serveTunnel(x, first, conn, c)
}

func receiveFirst(conn net.Conn, c *frame.Conn) (*peerv1.Relay, error) {
	first := new(peerv1.Relay)
	return first, errors.Join(conn.SetReadDeadline(time.Now().Add(openTime)), c.Receive(first), conn.SetReadDeadline(time.Time{}))
}

// runLink serves a link until it ends, and returns the cause. Meanwhile the link is stored in field, which is &x.dialed
// or &x.accepted.
func (m *Mesh) runLink(x *member, field **link, conn net.Conn, c *frame.Conn, relays bool) error {
	l, dialed := &link{relays: relays, queue: make(chan *peerv1.Relay, queueLength), heard: time.Now()}, field == &x.dialed
	l.life, l.end = context.WithCancel(x.life)
	l.writer.job = func() {
		for len(l.queue) > 0 {
			if c.Send(<-l.queue) != nil {
				l.end()
			}
		}
	}
	m.mu.Lock()
	if dialed && relays {
		m.post(l, &peerv1.Relay{Kind: peerv1.Relay_LINK})
	}
	if *field != nil {
		(*field).end()
	}
	*field = l
	m.survey.forget()
	m.mu.Unlock()

	keepOpen := context.AfterFunc(l.life, func() { _ = conn.Close() }) // reading and writing then fail
	err := m.read(x, l, conn, c, dialed)
	if errors.Is(err, io.EOF) {
		m.config.Witness.Closed(x.Boot)
	}
	mayStall := !dialed && errors.Is(err, os.ErrDeadlineExceeded) && keepOpen()

	m.mu.Lock()
	if *field == l {
		*field = nil
		m.survey.forget()
	}
	m.mu.Unlock()
	l.end()
	if mayStall {
		m.awaitClose(x, conn)
	}
	return err
}

// awaitClose keeps a timed-out inbound link open briefly, to detect a member that stalls and then crashes. The sign of the crash is
// a TCP FIN. Unread data would turn that into a reset, but this node mostly just echoes heartbeats on this link.
func (m *Mesh) awaitClose(x *member, conn net.Conn) {
	ctx, cancel := context.WithTimeout(m.life, stallBeforeCrash-silence)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	_ = conn.SetReadDeadline(time.Time{}) // if that fails, so does reading
	if _, err := io.Copy(io.Discard, conn); err == nil {
		m.config.Witness.Closed(x.Boot)
	}
}

// beat sends heartbeats on the links that this node has opened, for as long as it has members. All links beat at the same
// moment, so that an idle node wakes up once for them.
func (m *Mesh) beat() {
	tick := time.NewTicker(heartbeatEvery)
	defer tick.Stop()
	for alone := false; !alone; {
		select {
		case <-m.life.Done():
			return
		case <-tick.C:
		}
		m.mu.Lock()
		for _, x := range m.members {
			if x.dialed != nil {
				m.post(x.dialed, &peerv1.Relay{})
			}
		}
		alone = len(m.members) == 0
		m.mu.Unlock()
	}
}

func (m *Mesh) read(from *member, l *link, conn net.Conn, c *frame.Conn, dialed bool) error {
	for {
		message := new(peerv1.Relay)
		if err := errors.Join(conn.SetReadDeadline(time.Now().Add(silence)), c.Receive(message)); err != nil {
			return err
		}
		if err := m.receive(from, l, dialed, message); err != nil {
			return err
		}
	}
}

// routed are the kinds of messages that are forwarded from node to node until they reach their destination.
var routed = []peerv1.Relay_Kind{peerv1.Relay_QUERY, peerv1.Relay_NEIGHBORS, peerv1.Relay_PACKET}

// receive handles a message of a link, or passes it on.
func (m *Mesh) receive(from *member, l *link, dialed bool, message *peerv1.Relay) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.heard = time.Now()
	switch message.Kind {
	case peerv1.Relay_HEARTBEAT:
		if !dialed {
			m.post(l, message)
		}
		return nil
	case peerv1.Relay_CALL:
		select {
		case from.callbacks <- struct{}{}:
			m.background(func() { m.callBack(from, message.Id) })
		default: // too many dials for this neighbor are in progress: drop its request, which it retries after a timeout
		}
		return nil
	}
	switch next, err := route(message.Route).next(from.Boot, m.config.Boot); {
	case err != nil:
		return err
	case !slices.Contains(routed, message.Kind):
		return fmt.Errorf("%w: %v on a link", ErrProtocol, message.Kind)
	case next != 0:
		m.send(next, message)
	case message.Kind == peerv1.Relay_QUERY:
		answer := m.neighbors()
		answer.Id, answer.Route = message.Id, route(message.Route).reversed()
		m.send(from.Boot, answer)
	case message.Kind == peerv1.Relay_NEIGHBORS:
		m.surveyed(message)
	default:
		select {
		case m.packets <- message.Packet:
		default: // drop the packet, as UDP would
		}
	}
	return nil
}

// send queues a message for a directly connected node. It drops the message if the link is down, or if that node is too
// old to support relaying. The caller holds Mesh.mu.
func (m *Mesh) send(to uint64, message *peerv1.Relay) {
	if l := m.members[to].link(); l != nil && l.relays {
		m.post(l, message)
	}
}
