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

// Limits on incoming TCP streams, which bound their memory use. Memberlist reads up to 20 MB from a connection before
// it finds that none of its keys can decrypt the data. Without keys, it allocates whatever size a stream announces.
//
// A connection beyond the maximum number of streams is closed. The sending node retries, and does not suspect this one
// because of it. A stream that turns out to be large must also acquire one of a few slots before it is read further.
//
// The limits per address are high enough for a test that runs all its nodes on one machine.
const (
	maxStreams             = 1024
	maxStreamsPerAddr      = 256
	maxLargeStreams        = 4 // each uses up to 60 MB, counting the garbage from growing its buffer
	maxLargeStreamsPerAddr = 2

	// smallStreamBytes is how much of an encrypted stream is read before it counts against maxLargeStreams. That is
	// enough for the member list of two hundred nodes.
	smallStreamBytes = 64 << 10
)

// streamTimeout is the deadline for transferring a stream. It is also the longest that a large stream waits for its
// turn, since only maxLargeStreams are read at once.
const streamTimeout = 2 * time.Second

var errTooManyLargeStreams = errors.New("too many long streams at once")

// A streamLimiter is a transport that limits the number of incoming streams on the gossip port.
type streamLimiter struct {
	memberlist.NodeAwareTransport
	smallBytes int // how many bytes of a stream are read before it needs a slot from largeSlots
	wrap       func(net.Conn) net.Conn
	out        chan net.Conn
	largeSlots chan struct{} // semaphore for the large streams of all addresses
	stop       chan struct{}
	stopOnce   sync.Once
	running    sync.WaitGroup

	mu     sync.Mutex // guards what follows
	open   int
	byAddr map[netip.Addr]*addrStreams
}

// addrStreams tracks the open streams from one remote address.
type addrStreams struct {
	open       int           // number of open streams; guarded by streamLimiter.mu
	largeSlots chan struct{} // semaphore for the large streams of this address
}

// limitStreams returns a transport that limits the incoming streams of t. If wrap is not nil, it is applied to each
// accepted stream.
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

// Shutdown stops the inner transport first and keeps forwarding streams meanwhile, because the inner Shutdown blocks
// until its pending streams have been consumed.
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
				_ = conn.Close() // nothing was written, so the error does not matter
				continue
			}
			select {
			case s.out <- next:
			case <-s.stop:
				_ = next.Close() // nothing was written, so the error does not matter
			}
		}
	}
}

// admit wraps conn so that it counts against the stream limits until it is closed. It returns nil if a limit has been
// reached.
func (s *streamLimiter) admit(conn net.Conn) net.Conn {
	var addr netip.Addr
	if tcp, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		addr = tcp.AddrPort().Addr().Unmap()
	}
	if network, err := addr.Prefix(64); err == nil {
		addr = network.Addr() // count IPv6 addresses by /64, since one user typically controls a whole /64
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

// A limitedConn is an incoming stream that counts against the limits of a streamLimiter. Only one goroutine uses it.
type limitedConn struct {
	net.Conn
	limiter   *streamLimiter
	source    *addrStreams
	release   func()
	bytesRead int
	hasSlot   bool // the stream is large, and has acquired the largeSlots semaphores of limiter and source
	senderSniffer
}

// A senderSniffer inspects an incoming stream to find out whether Tokenring sent it. Memberlist responds to any
// push/pull with its whole member list, and an unrelated program that uses memberlist would add those members to its
// own cluster. So the response is sent only if the request contained the metadata of a Tokenring node.
type senderSniffer struct {
	msgType     byte   // first byte of the stream, which is memberlist's message type
	tail        []byte // the last bytes read, in case metaPrefix spans two reads
	isTokenring bool   // the stream has contained the metadata of a Tokenring node
}

// Message types of memberlist, as they appear in the first byte of a stream.
const (
	pushPullMsg = 6
	compressMsg = 9 // Tokenring nodes never compress
)

var errForeign = errors.New("this is another program that uses memberlist")

// scan searches the next bytes of the stream for the metadata of a Tokenring node.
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

// acquireSlot waits for a large-stream slot of the remote address, and then for a global one. It returns false on
// timeout. In this order, the streams of one address queue behind each other and cannot crowd out other addresses.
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
