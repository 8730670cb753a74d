package frame

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// text is a message whose encoding is its text. If it begins with an x, it cannot be decoded.
type text []byte

func (t text) SizeVT() int                                     { return len(t) }
func (t text) MarshalToSizedBufferVT(into []byte) (int, error) { return copy(into, t), nil }

func (t *text) UnmarshalVT(from []byte) error {
	if bytes.HasPrefix(from, []byte("x")) {
		return errors.New("no text")
	}
	*t = bytes.Clone(from)
	return nil
}

// pipe returns a Conn, and the other end of it as a plain connection.
func pipe(t *testing.T) (*Conn, net.Conn) {
	a, b := net.Pipe()
	t.Cleanup(func() { a.Close(); b.Close() })
	return New(a), b
}

func TestMessagesArriveWhole(t *testing.T) {
	from, conn := pipe(t)
	to := New(conn)
	sizes := []int{0, 1, 3, growStep - 1, growStep, growStep + 1, 3*growStep + 7, MaxBytes, 0, 5}
	go func() {
		for _, size := range sizes {
			if err := from.Send(text(bytes.Repeat([]byte{byte('a' + size%7)}, size))); err != nil {
				t.Error(err)
			}
		}
		from.Close()
	}()
	for _, size := range sizes {
		var got text
		if err := to.Receive(&got); err != nil || len(got) != size || bytes.Count(got, []byte{byte('a' + size%7)}) != size {
			t.Fatalf("%d bytes arrived as %d (%v)", size, len(got), err)
		}
	}
	if err := to.Receive(new(text)); err != io.EOF {
		t.Errorf("after the last message: %v, want EOF", err)
	}
	if err := to.Send(make(text, MaxBytes+1)); err == nil || !strings.Contains(err.Error(), "expected at most") {
		t.Errorf("a message that is too long to be received: %v", err)
	}
}

// If the other side does not read, sending fails and the connection ends in both directions.
func TestStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, _ := pipe(t)
		received := make(chan error)
		go func() { received <- from.Receive(new(text)) }()
		begin := time.Now()
		if err := from.Send(text("a")); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(begin) != writeTimeout {
			t.Errorf("sending ended with %v after %v, want the deadline after %v", err, time.Since(begin), writeTimeout)
		}
		if err := <-received; err == nil {
			t.Error("a message was received")
		}
	})
}

func TestWhatIsNoMessage(t *testing.T) {
	head := func(size uint32) []byte { return binary.BigEndian.AppendUint32(nil, size) }
	for _, c := range []struct {
		name string
		sent []byte
		want string
	}{
		{"half a length", head(1)[:2], "unexpected EOF"},
		{"half a message", append(head(5), "abc"...), "unexpected EOF"},
		{"a length without a message", head(MaxBytes), "EOF"},
		{"too long", append(head(MaxBytes+1), "abc"...), "expected at most"},
		{"too long for an int of 32 bits", head(1 << 31), "expected at most"},
		{"another protocol", []byte("GET / HTTP/1.1\r\n\r\n"), "expected at most"},
		{"no text", append(head(1), 'x'), "decode message: no text"},
	} {
		to, conn := pipe(t)
		go func() {
			_, _ = conn.Write(c.sent) // it may fail, because the connection may be closed before all is read
			conn.Close()
		}()
		if err := to.Receive(new(text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
		// The announced length takes no memory before the message comes.
		if cap(to.received) > 2*growStep {
			t.Errorf("%s: %d bytes were made room for", c.name, cap(to.received))
		}
	}
}
