package members

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Memberlist reads up to 20 MB of a connection before it finds that none of its keys fits, and without keys
// it allocates as much as a stream announces. So few streams may be long at once:
//
//	StreamCh ── too many, of all or of this address? ──> closed: a node tries again, and suspects no member
//	         └> memberlist reads ── a long one? ── waits for a slot ──> reads on
//
// The bounds for one address are enough for a test that has all its nodes on one machine.
const (
	maxStreams             = 1024
	maxStreamsPerAddr      = 256
	maxLargeStreams        = 4 // each takes up to 60 MB, with the old buffers that are left behind while one grows
	maxLargeStreamsPerAddr = 2

	// With encryption, a stream needs no slot for its first bytes. They hold the states of two hundred nodes.
	smallStreamBytes = 64 << 10
)

// streamTime is how long a stream may take to arrive, and how long it may wait for a slot.
const streamTimeout = 2 * time.Second

var errTooManyLargeStreams = errors.New("too many long streams at once")

// streams bounds the streams that other programs open to the gossip port.
type streamLimiter struct {
	memberlist.NodeAwareTransport
	smallBytes int // bytes that need no slot
	wrap       func(net.Conn) net.Conn
	out        chan net.Conn
	largeSlots chan struct{} // holds one for each long stream
	stop       chan struct{}
	stopOnce   sync.Once
	running    sync.WaitGroup

	mu     sync.Mutex // guards what follows
	open   int
	byAddr map[netip.Addr]*addrStreams
}

// A caller is an address that has opened streams.
type addrStreams struct {
	open       int           // guarded by the lock of streams
	largeSlots chan struct{} // holds one for each long stream
}

// boundStreams returns a transport with bounded streams. Each one is passed through wrap, if that is not nil.
func limitStreams(t memberlist.NodeAwareTransport, encrypted bool, wrap func(net.Conn) net.Conn) *streamLimiter {
	if wrap == nil {
		wrap = func(conn net.Conn) net.Conn { return conn }
	}
	s := &streamLimiter{
		NodeAwareTransport: t, wrap: wrap, out: make(chan net.Conn), largeSlots: make(chan struct{}, maxLargeStreams),
		stop: make(chan struct{}), byAddr: map[netip.Addr]*addrStreams{},
	}
	if encrypted {
		s.smallBytes = smallStreamBytes
	}
	s.running.Go(s.run)
	return s
}

func (s *streamLimiter) StreamCh() <-chan net.Conn { return s.out }

// Shutdown goes on handing out streams until the transport below has stopped: that waits until all are taken.
func (s *streamLimiter) Shutdown() error {
	err := s.NodeAwareTransport.Shutdown()
	s.stopOnce.Do(func() { close(s.stop) })
	s.running.Wait()
	return err
}

func (s *streamLimiter) run() {
	for {
		select {
		case <-s.stop:
			return
		case conn := <-s.NodeAwareTransport.StreamCh():
			next := s.admit(conn)
			if next == nil {
				_ = conn.Close() // it was not used
				continue
			}
			select {
			case s.out <- next:
			case <-s.stop:
				_ = next.Close() // it was not used
			}
		}
	}
}

// enter returns a connection that counts until it is closed, or nil if there are too many.
func (s *streamLimiter) admit(conn net.Conn) net.Conn {
	var addr netip.Addr
	if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		addr = tcp.AddrPort().Addr().Unmap()
	}
	if network, err := addr.Prefix(64); err == nil {
		addr = network.Addr() // a user of IPv6 has a whole /64 of addresses
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.byAddr[addr]
	if c == nil {
		c = &addrStreams{largeSlots: make(chan struct{}, maxLargeStreamsPerAddr)}
	}
	if s.open == maxStreams || c.open == maxStreamsPerAddr {
		return nil
	}
	s.open++
	c.open++
	s.byAddr[addr] = c
	next := &limitedConn{Conn: s.wrap(conn), limiter: s, source: c}
	next.release = sync.OnceFunc(func() { s.release(addr, next) })
	return next
}

func (s *streamLimiter) release(addr netip.Addr, closed *limitedConn) {
	if closed.hasSlot {
		<-s.largeSlots
		<-closed.source.largeSlots
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	closed.source.open--
	if closed.source.open == 0 {
		delete(s.byAddr, addr)
	}
}

// A stream is a counted connection. Only one goroutine uses it.
type limitedConn struct {
	net.Conn
	limiter   *streamLimiter
	source    *addrStreams
	release   func()
	bytesRead int  // bytes
	hasSlot   bool // it has a slot
	senderSniffer
}

// An asker is the program that has opened a stream. Memberlist answers an exchange of states with all members
// that it knows, and another program that uses memberlist would add them to its own. So this looks at the
// states that came first, and tells whether they are of this program.
type senderSniffer struct {
	msgType     byte   // of the stream: the kind of message
	tail        []byte // the last bytes that were read, since metaPrefix may come in two parts
	isTokenring bool   // it has sent the metadata of a node of this program
}

// Kinds of messages in memberlist, by the first byte of a stream.
const (
	pushPullMsg = 6
	compressMsg = 9 // nodes of this program do not compress
)

var errForeign = errors.New("this is another program that uses memberlist")

// hear looks for the metadata of a node in the next bytes of the stream.
func (s *senderSniffer) scan(part []byte) {
	if s.isTokenring || len(part) == 0 {
		return
	}
	if s.msgType == 0 {
		s.msgType = part[0]
	}
	s.tail = append(s.tail, part...)
	s.isTokenring = bytes.Contains(s.tail, metaPrefix)
	s.tail = bytes.Clone(s.tail[max(0, len(s.tail)-len(metaPrefix)+1):])
}

func (s *senderSniffer) isForeign() bool {
	return !s.isTokenring && (s.msgType == pushPullMsg || s.msgType == compressMsg)
}

func (s *limitedConn) Write(p []byte) (int, error) {
	if s.isForeign() {
		return 0, errForeign
	}
	return s.Conn.Write(p)
}

func (s *limitedConn) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	s.scan(p[:n])
	s.bytesRead += n
	if s.bytesRead > s.limiter.smallBytes && !s.hasSlot {
		s.hasSlot = s.acquireSlot()
		if !s.hasSlot {
			return 0, errTooManyLargeStreams
		}
	}
	return n, err
}

func (s *limitedConn) Close() error {
	defer s.release()
	return s.Conn.Close()
}

// takeSlot waits for a slot among the long streams of its address, and then for one among all. So the streams
// of one address wait for each other, however many there are.
func (s *limitedConn) acquireSlot() bool {
	timeout := time.After(streamTimeout)
	select {
	case s.source.largeSlots <- struct{}{}:
	case <-timeout:
		return false
	}
	select {
	case s.limiter.largeSlots <- struct{}{}:
		return true
	case <-timeout:
		<-s.source.largeSlots
		return false
	}
}
