package nonblock

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

// pair returns both ends of a connection over loopback.
func pair(wrap func(net.Conn) net.Conn) (near, far net.Conn, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, nil, err
	}
	defer l.Close()
	if near, err = net.Dial("tcp", l.Addr().String()); err != nil {
		return nil, nil, nil, err
	}
	if far, err = l.Accept(); err != nil {
		return nil, nil, nil, errors.Join(err, near.Close())
	}
	near, far = wrap(near), wrap(far)
	return near, far, func() { near.Close(); far.Close() }, nil
}

func mustPair(t *testing.T, wrap func(net.Conn) net.Conn) (near, far net.Conn) {
	t.Helper()
	near, far, stop, err := pair(wrap)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	return near, far
}

func TestConformance(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) { return pair(Wrap) })
}

// Servers tell a timeout, a reset and their own Close apart by these errors, and fasthttp even by their text.
func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	read := func(c net.Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c net.Conn) error { _, err := c.Write([]byte{1}); return err }
	reset := func(near, far net.Conn) error {
		return errors.Join(far.(interface{ SetLinger(int) error }).SetLinger(0), far.Close())
	}
	for name, c := range map[string]struct {
		prepare func(near, far net.Conn) error
		try     func(net.Conn) error
	}{
		"end":               {func(_, far net.Conn) error { return far.(interface{ CloseWrite() error }).CloseWrite() }, read},
		"read deadline":     {func(near, _ net.Conn) error { return near.SetDeadline(time.Now().Add(time.Millisecond)) }, read},
		"write deadline":    {func(near, _ net.Conn) error { return near.SetDeadline(time.Unix(1, 0)) }, write},
		"read when closed":  {func(near, _ net.Conn) error { return near.Close() }, read},
		"write when closed": {func(near, _ net.Conn) error { return near.Close() }, write},
		"read after reset":  {reset, read},
		"write after reset": {reset, func(c net.Conn) error { _ = read(c); return write(c) }},
	} {
		var got [2]error
		for i, wrap := range []func(net.Conn) net.Conn{func(c net.Conn) net.Conn { return c }, Wrap} {
			near, far := mustPair(t, wrap)
			if err := c.prepare(near, far); err != nil {
				t.Fatal(err)
			}
			got[i] = c.try(near)
			if op, ok := errors.AsType[*net.OpError](got[i]); ok {
				op.Source, op.Addr = nil, nil // the ports differ
			}
		}
		if got[0] == nil || got[1] == nil || got[0].Error() != got[1].Error() {
			t.Errorf("%s: %v, expected %v", name, got[1], got[0])
		}
	}
}

// Writes that exceed the socket's buffer arrive whole, and do not interleave.
func TestConcurrentWrites(t *testing.T) {
	near, far := mustPair(t, Wrap)
	if err := near.(interface{ SetWriteBuffer(int) error }).SetWriteBuffer(16 << 10); err != nil {
		t.Fatal(err)
	}
	messages := map[byte][]byte{}
	var writers sync.WaitGroup
	for i, size := range []int{1, 1000, 60_000, 64 << 10, 64<<10 + 1, 300_000} {
		m := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(m)
		m[0] = byte(i)
		messages[m[0]] = m
		writers.Go(func() {
			if n, err := near.Write(m); n != size || err != nil {
				t.Errorf("wrote %d of %d bytes: %v", n, size, err)
			}
		})
	}
	go func() { writers.Wait(); near.Close() }()
	all, err := io.ReadAll(far)
	for len(all) > 0 && messages[all[0]] != nil && bytes.HasPrefix(all, messages[all[0]]) {
		id := all[0]
		all = all[len(messages[id]):]
		delete(messages, id)
	}
	if err != nil || len(all) > 0 || len(messages) > 0 {
		t.Errorf("%d messages are missing, and %d bytes belong to none: %v", len(messages), len(all), err)
	}
}

func TestNoAllocations(t *testing.T) {
	near, far := mustPair(t, Wrap)
	data := make([]byte, 1)
	if n := testing.AllocsPerRun(100, func() { _, _ = near.Write(data); _, _ = far.Read(data) }); n > 0 {
		t.Errorf("a write and a read allocate %v times", n)
	}
}
