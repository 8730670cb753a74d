package nonblock

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// mostBytes caps the bytes that one raw system call reads or writes. The garbage collector cannot stop a thread during
// one, so it has to be short.
const mostBytes = 64 << 10

// Wrap returns a connection that replaces c. Connections other than *net.TCPConn are returned as they are.
func Wrap(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	w := &conn{TCPConn: tcp, raw: raw}
	w.in.try, w.out.try = w.in.receive, w.out.send
	return w
}

type conn struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
}

// A transfer is the state of the Read or Write in progress. It avoids allocating a closure for each call.
type transfer struct {
	mu    sync.Mutex // held for the whole call, as package net does
	data  []byte
	done  int // how many bytes of data have been transferred
	errno syscall.Errno
	try   func(fd uintptr) (ended bool) // returns false to be called again when the socket is ready
}

func (c *conn) Read(into []byte) (int, error) {
	if len(into) == 0 {
		return c.TCPConn.Read(into)
	}
	t := &c.in
	t.mu.Lock()
	defer t.mu.Unlock()
	t.data = into
	t.done = 0
	t.errno = 0
	n, err := c.result("read", t, c.raw.Read(t.try))
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

func (c *conn) Write(data []byte) (int, error) {
	if len(data) == 0 || len(data) > mostBytes {
		return c.TCPConn.Write(data)
	}
	t := &c.out
	t.mu.Lock()
	defer t.mu.Unlock()
	t.data = data
	t.done = 0
	t.errno = 0
	return c.result("write", t, c.raw.Write(t.try))
}

// result ends a transfer, and returns its error in the form of package net.
func (c *conn) result(op string, t *transfer, err error) (int, error) {
	t.data = nil
	switch {
	case err != nil:
		err = errors.Unwrap(err) // strip the "raw-read" or "raw-write" wrapper from a timeout or closed-connection error
	case t.errno != 0:
		err = os.NewSyscallError(op, t.errno)
	default:
		return t.done, nil
	}
	return t.done, &net.OpError{Op: op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (t *transfer) receive(fd uintptr) bool { return t.call(unix.SYS_RECVFROM, fd, 0) }

func (t *transfer) send(fd uintptr) bool {
	for t.done < len(t.data) && t.errno == 0 {
		if !t.call(unix.SYS_SENDTO, fd, unix.MSG_NOSIGNAL) {
			return false
		}
	}
	return true
}

// call transfers some of the remaining bytes. It returns false if the socket is not ready.
func (t *transfer) call(trap, fd, flags uintptr) bool {
	rest := t.data[t.done:]
	for {
		n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(min(len(rest), mostBytes)), flags|unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case syscall.EINTR:
			continue
		case syscall.EAGAIN:
			return false
		case 0:
			t.done += int(n)
		}
		t.errno = errno
		return true
	}
}
