package harness

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/transport/frame"
)

// relayHost is the address that nodes behind relays advertise. Their relays listen there, on the same ports
// as the nodes on 127.0.0.1.
const relayHost = "127.0.0.2"

// A Fate is what happens to a note on its way. Notes are the messages in which one node tells another about
// partitions, for example a handover.
type Fate int

const (
	// Pass delivers the note.
	Pass Fate = iota
	// Twice delivers the note two times in a row.
	Twice
	// Break loses the note and ends the connection, since a stream cannot go on after a gap.
	Break
)

// A Hook decides what happens to a note from a node, given by its id, to the node behind a relay. It may
// block: later notes on the stream then wait. Each stream calls it from one goroutine.
type Hook func(from string, n *peerv1.Note) Fate

// A Relay stands before the peer port of a node. All messages of other nodes pass through it, and a hook can
// lose or repeat notes. While the node does not run, the relay closes new connections without an answer, as
// the port of a dead process does.
type Relay struct {
	to       string // host:port of the node
	listener net.Listener
	hook     atomic.Pointer[Hook]
	running  sync.WaitGroup

	mu       sync.Mutex // guards what follows
	links    map[*link]bool
	tellings map[string]*link // links on which a node sends notes, by its id
	closed   bool
}

// startRelay starts the relay of a peer port. It ends with the test.
func startRelay(tb testing.TB, to string) *Relay {
	tb.Helper()
	_, port, err := net.SplitHostPort(to)
	if err != nil {
		tb.Fatal(err)
	}
	l, err := net.Listen("tcp", net.JoinHostPort(relayHost, port))
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		testneed.Missing(tb, "the loopback address %s", relayHost)
	} else if err != nil {
		tb.Fatal(err)
	}
	r := &Relay{to: to, listener: l, links: map[*link]bool{}, tellings: map[string]*link{}}
	r.SetHook(nil)
	r.running.Go(r.accept)
	tb.Cleanup(r.close)
	return r
}

// SetHook sets the hook that is asked about each note from now on. With nil all notes pass.
func (r *Relay) SetHook(h Hook) {
	if h == nil {
		h = func(string, *peerv1.Note) Fate { return Pass }
	}
	r.hook.Store(&h)
}

// Repeat delivers a note once more, as if the node with this id had sent it again. It returns false if that
// node has no stream open.
func (r *Relay) Repeat(from string, n *peerv1.Note) bool {
	r.mu.Lock()
	l := r.tellings[from]
	r.mu.Unlock()
	return l != nil && l.deliver(n, true) == nil
}

func (r *Relay) close() {
	r.mu.Lock()
	r.closed = true
	links := make([]*link, 0, len(r.links))
	for l := range r.links {
		links = append(links, l)
	}
	r.mu.Unlock()
	r.listener.Close()
	for _, l := range links {
		l.end()
	}
	r.running.Wait()
}

// open registers a link on which a node sends notes.
func (r *Relay) open(l *link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tellings[l.from] = l
}

func (r *Relay) accept() {
	for {
		conn, err := r.listener.Accept()
		if err != nil {
			return // closed
		}
		r.running.Go(func() {
			defer conn.Close()
			var d net.Dialer
			node, err := d.DialContext(context.Background(), "tcp", r.to)
			if err != nil {
				return // the node does not run
			}
			defer node.Close()
			first, conn := frame.First(conn, len(overHTTP2))
			l := &link{relay: r, caller: frame.New(conn), node: frame.New(node)}
			if !r.admit(l) {
				return
			}
			defer r.dismiss(l)
			if first == overHTTP2 {
				l.copy(conn, node)
			} else {
				l.serve(conn, node)
			}
		})
	}
}

func (r *Relay) admit(l *link) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.closed {
		r.links[l] = true
	}
	return !r.closed
}

func (r *Relay) dismiss(l *link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.links, l)
	if r.tellings[l.from] == l {
		delete(r.tellings, l.from)
	}
}

// overHTTP2 is the begin of a connection on which one node asks another over gRPC.
const overHTTP2 = "PRI "

// A link is a connection from another node to the relay, and the one from the relay to the node behind it.
// When one ends, so does the other.
type link struct {
	relay        *Relay
	caller, node *frame.Conn
	from         string // id of the node that has connected

	mu    sync.Mutex // guards what follows; held while sending to the node
	sent  uint64     // notes
	added []uint64   // numbers of the notes that the relay has added
}

// copy relays all bytes until one of the connections has ended.
func (l *link) copy(caller, node net.Conn) {
	var copying sync.WaitGroup
	copying.Go(func() {
		_, _ = io.Copy(node, caller)
		l.end()
	})
	_, _ = io.Copy(caller, node)
	l.end()
	copying.Wait()
}

// serve relays message by message until one of the connections has ended.
func (l *link) serve(caller, node net.Conn) {
	var hello, answer peerv1.Hello
	if l.caller.Receive(&hello) != nil || l.node.Send(&hello) != nil || l.node.Receive(&answer) != nil || l.caller.Send(&answer) != nil {
		return
	}
	if answer.Relay { // neither side has sent more than its hello, so no bytes are buffered
		l.copy(caller, node)
		return
	}
	there, back := l.pass, l.passBack
	if l.from = hello.Id; hello.Purpose == peerv1.Purpose_TELL {
		there, back = l.tell, l.heard
		l.relay.open(l)
	}
	var passing sync.WaitGroup
	passing.Go(func() {
		for there() == nil {
		}
		l.end()
	})
	for back() == nil {
	}
	l.end()
	passing.Wait()
}

// end ends both connections at once.
func (l *link) end() {
	l.caller.Close()
	l.node.Close()
}

// pass and passBack relay the checks that one node sends to another, and the answers.
func (l *link) pass() error     { return pass(l.caller, l.node, new(peerv1.Checks)) }
func (l *link) passBack() error { return pass(l.node, l.caller, new(peerv1.Outcomes)) }

func pass(from, to *frame.Conn, m interface {
	frame.Incoming
	frame.Outgoing
}) error {
	if err := from.Receive(m); err != nil {
		return err
	}
	return to.Send(m)
}

// tell relays a note as the hook decides.
func (l *link) tell() error {
	n := new(peerv1.Note)
	if err := l.caller.Receive(n); err != nil {
		return err
	}
	fate := (*l.relay.hook.Load())(l.from, n)
	if fate == Break {
		return errBroken
	}
	err := l.deliver(n, false)
	if err == nil && fate == Twice {
		err = l.deliver(n, true)
	}
	return err
}

var errBroken = errors.New("the connection was broken")

func (l *link) deliver(n *peerv1.Note, added bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent++
	if added {
		l.added = append(l.added, l.sent)
	}
	return l.node.Send(n)
}

// heard relays how many notes the node has dealt with, without those that the relay has added.
func (l *link) heard() error {
	heard := new(peerv1.Heard)
	if err := l.node.Receive(heard); err != nil {
		return err
	}
	l.mu.Lock()
	own := heard.Count
	for _, number := range l.added {
		if number <= heard.Count {
			own--
		}
	}
	l.mu.Unlock()
	heard.Count = own
	return l.caller.Send(heard)
}
