package members

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

// callers is a transport on which no streams arrive.
type callers struct{ memberlist.NodeAwareTransport }

func (callers) StreamCh() <-chan net.Conn { return nil }
func (callers) Shutdown() error           { return nil }

// endless is a connection with an endless flow of bytes.
type endless struct {
	net.Conn
	from byte
}

func (e endless) RemoteAddr() net.Addr     { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, e.from), Port: 1} }
func (endless) Read(p []byte) (int, error) { return len(p), nil }
func (endless) Close() error               { return nil }

// The number of open streams is bounded, for each address and in total. Closed streams do not count.
func TestCrowdOfStreams(t *testing.T) {
	s := limitStreams(callers{}, true, nil)
	defer func() { _ = s.Shutdown() }() // it cannot fail
	var open []net.Conn
	for from := range byte(5) {
		want := min(maxStreamsPerAddr, maxStreams-len(open))
		for i := range maxStreamsPerAddr + 1 {
			conn := s.admit(endless{from: from})
			if (conn != nil) != (i < want) {
				t.Fatalf("address %d: stream %d is let in: %t, want %d", from, i, conn != nil, want)
			}
			if conn != nil {
				open = append(open, conn)
			}
		}
	}
	for _, conn := range open {
		_ = conn.Close()
		_ = conn.Close() // a second time, which does not count
	}
	if s.open != 0 || len(s.byAddr) != 0 {
		t.Errorf("%d streams of %d addresses are left", s.open, len(s.byAddr))
	}
}

// Few streams can be long at once. Further ones of the same address wait, but not for ever.
func TestLongStreams(t *testing.T) {
	for _, c := range []struct {
		name      string
		encrypted bool
		short     int // bytes that need no slot
	}{{"encrypted", true, smallStreamBytes}, {"plain", false, 0}} {
		synctest.Test(t, func(t *testing.T) {
			s := limitStreams(callers{}, c.encrypted, nil)
			defer func() { _ = s.Shutdown() }() // it cannot fail
			read := func(from byte, bytes int) (net.Conn, time.Duration, error) {
				conn, begin := s.admit(endless{from: from}), time.Now()
				_, err := conn.Read(make([]byte, bytes))
				return conn, time.Since(begin), err
			}
			var long []net.Conn
			for i := range 2 * maxLargeStreamsPerAddr {
				conn, took, err := read(1, c.short+1)
				if i < maxLargeStreamsPerAddr && (err != nil || took > 0) || i >= maxLargeStreamsPerAddr && (!errors.Is(err, errTooManyLargeStreams) || took != streamTimeout) {
					t.Errorf("%s: long stream %d of an address: %v after %v", c.name, i, err, took)
				}
				long = append(long, conn)
			}
			if _, took, err := read(1, c.short); err != nil || took > 0 {
				t.Errorf("%s: a short one: %v after %v", c.name, err, took)
			}
			if _, took, err := read(2, c.short+1); err != nil || took > 0 {
				t.Errorf("%s: a long one of another address: %v after %v", c.name, err, took)
			}
			for _, conn := range long {
				_ = conn.Close()
			}
			if _, took, err := read(1, c.short+1); err != nil || took > 0 {
				t.Errorf("%s: a long one after the others: %v after %v", c.name, err, took)
			}
		})
	}
}
