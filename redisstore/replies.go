package redisstore

import (
	"errors"
	"net"
	"strconv"
	"syscall"
)

// These bound the lengths that one Redis reply may declare. The longest valid reply is the list of slots of a large cluster.
const (
	mostValues = 1 << 18
	mostText   = 1 << 20 // bytes of one string
)

var errReply = errors.New("the server is not Redis, or its reply is too long")

// checkReplies returns a connection that fails if a reply announces more than the bounds allow. go-redis
// allocates the announced size before the data arrives. So if the port belongs to another program, a few bytes
// from it could use up all memory.
func checkReplies(conn net.Conn) net.Conn {
	r := &checkedConn{Conn: conn}
	if system, ok := conn.(syscall.Conn); ok {
		return &checkedSocket{r, system}
	}
	return r
}

// A checkedSocket is a checkedConn with access to its socket, which go-redis needs to see whether the
// connection was closed.
type checkedSocket struct {
	*checkedConn
	syscall.Conn
}

// A checkedConn parses all replies as they are read, to check the lengths of strings and arrays that they declare.
type checkedConn struct {
	net.Conn
	line   []byte // beginning of the present line
	text   int    // bytes left of the present string
	open   int    // values left in the present reply
	values int    // values that the present reply has announced
}

func (r *checkedConn) Read(p []byte) (int, error) {
	n, err := r.Conn.Read(p)
	if !r.follow(p[:n]) {
		return 0, errReply
	}
	return n, err
}

// follow parses the next bytes and reports whether they are within the bounds.
func (r *checkedConn) follow(p []byte) bool {
	for len(p) > 0 {
		if r.text > 0 {
			n := min(r.text, len(p))
			r.text, p = r.text-n, p[n:]
			continue
		}
		c := p[0]
		p = p[1:]
		if c != '\n' {
			if len(r.line) < 32 { // keep only the start of a line, which is enough for any valid length
				r.line = append(r.line, c)
			}
			continue
		}
		if !r.value() {
			return false
		}
		r.line = r.line[:0]
	}
	return true
}

// value parses one line of a reply, a simple value or the header of a string or array, and reports whether it is within the bounds.
func (r *checkedConn) value() bool {
	if r.open == 0 {
		r.open, r.values = 1, 0
	}
	r.open--
	if len(r.line) < 2 {
		return true // go-redis will report the fault
	}
	size, err := strconv.Atoi(string(r.line[1 : len(r.line)-1]))
	values := min(max(0, size), mostValues+1)
	switch r.line[0] {
	case '$', '=', '!':
		if size >= 0 {
			r.text = size + len("\r\n")
		}
		return err == nil && size <= mostText
	case '%', '|':
		values *= 2 // a map declares its number of pairs, each a key and a value
		fallthrough
	case '*', '~', '>':
		r.open += values
		r.values += values
		return err == nil && r.values <= mostValues
	}
	return true
}
