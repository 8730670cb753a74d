package secure

import (
	"net"
	"sync/atomic"
	"time"
)

// writeTimeout is how long a write may take.
const writeTimeout = 10 * time.Second

// Patient returns a connection for a server to put below TLS or HTTP/2. If a write takes longer than
// writeTimeout, or than an earlier deadline allows, the connection ends. TLS also writes while it reads, to
// answer requests of the other end, and no deadline is set for these writes. Without a timeout, a client that
// sends such requests and never reads would block the connection for ever, together with the goroutine that
// wants to close it.
func Patient(c net.Conn) net.Conn { return &patient{Conn: c} }

type patient struct {
	net.Conn
	by atomic.Pointer[time.Time] // deadline for writing; nil if none was set
}

// NetConn returns the wrapped connection.
func (p *patient) NetConn() net.Conn { return p.Conn }

func (p *patient) SetDeadline(t time.Time) error {
	if err := p.SetWriteDeadline(t); err != nil {
		return err
	}
	return p.SetReadDeadline(t)
}

func (p *patient) SetWriteDeadline(t time.Time) error {
	p.by.Store(&t)
	return p.Conn.SetWriteDeadline(t)
}

func (p *patient) Write(b []byte) (int, error) {
	end := time.Now().Add(writeTimeout)
	if by := p.by.Load(); by != nil && !by.IsZero() && by.Before(end) {
		end = *by
	}
	if err := p.Conn.SetWriteDeadline(end); err != nil {
		return 0, err
	}
	n, err := p.Conn.Write(b)
	if err != nil {
		_ = p.Close() // the error of the write is returned
	}
	return n, err
}
