// Package memnet is a network in memory, for tests on the virtual clock of testing/synctest. That clock does not advance
// while a goroutine waits for a real socket.
package memnet

import (
	"context"
	"net"
	"sync"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
)

// Network connects clients to listeners by address. All of them appear to be on 127.0.0.1. The zero value is ready for use.
type Network struct {
	ports sync.Map // *listener by address
}

// Listen returns a listener on a port.
func (n *Network) Listen(port int) net.Listener {
	l := &listener{Listener: bufconn.Listen(1 << 20), network: n, addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}}
	n.ports.Store(l.addr.String(), l)
	return l
}

// Dialer returns the option with which a gRPC client uses the network.
func (n *Network) Dialer() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		l, ok := n.ports.Load(addr)
		if !ok {
			return nil, syscall.ECONNREFUSED
		}
		return l.(*listener).DialContext(ctx)
	})
}

type listener struct {
	*bufconn.Listener
	network *Network
	addr    net.Addr
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, net.ErrClosed
	}
	return conn{c, l.addr}, nil
}

func (l *listener) Close() error {
	l.network.ports.CompareAndDelete(l.addr.String(), l)
	return l.Listener.Close()
}

type conn struct {
	net.Conn
	addr net.Addr
}

func (c conn) RemoteAddr() net.Addr { return c.addr }
