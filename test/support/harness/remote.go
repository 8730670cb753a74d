package harness

import "net"

// A RemoteListener makes connections over loopback look like those of another machine.
type RemoteListener struct{ net.Listener }

type remoteConn struct{ net.Conn }

func (l RemoteListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return remoteConn{c}, err
}

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 1} }
