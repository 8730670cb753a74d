package peer

import (
	"errors"
	"io"
	"net"
	"os"

	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/frame"
)

// A framedConn is a peer connection that carries length-prefixed messages. It counts and logs invalid ones.
type framedConn struct {
	*frame.Conn
	remote
}

// A remote is the other end of a connection.
type remote struct {
	from    string        // its address
	refused *refusals.Log // counts and logs its invalid messages
}

func newFramedConn(conn net.Conn, refused *refusals.Log) *framedConn {
	return &framedConn{frame.New(conn), remote{conn.RemoteAddr().String(), refused}}
}

// receive waits for the next message. It rejects one whose decoded form would be far larger than its encoding.
func (l *framedConn) receive(m codec.Message) error {
	err := l.Receive(bounded{m})
	switch {
	case errors.Is(err, frame.ErrTooLong):
		l.refused.Add(l.from, refusals.Oversized, err)
	case errors.Is(err, frame.ErrMalformed):
		l.refused.Add(l.from, refusals.Malformed, err)
	case errors.Is(err, io.ErrUnexpectedEOF):
		l.refused.Add(l.from, refusals.Truncated, err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		l.refused.Add(l.from, refusals.Silent, err)
	}
	return err
}

// countMalformed returns err, the result of decoding a received message. If it is not nil, it is counted and logged.
func (r remote) countMalformed(err error) error {
	if err != nil {
		r.refused.Add(r.from, refusals.Malformed, err)
	}
	return err
}

// bounded decodes a message with codec.Decode, which bounds the memory that it takes.
type bounded struct{ codec.Message }

func (b bounded) UnmarshalVT(data []byte) error { return codec.Decode(data, b.Message) }
