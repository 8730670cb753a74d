package scale

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// inbox is how many packets can wait for a node, about as many as fit into the buffer of a socket. Further
// packets are lost, as with a socket.
const inbox = 1024

// A network carries gossip between the nodes of one process.
type network struct {
	over  chan struct{} // closed at the end of the simulation, which ends all waiting
	mu    sync.RWMutex  // guards what follows
	ports map[string]*port
}

func newNetwork() *network { return &network{over: make(chan struct{}), ports: map[string]*port{}} }

// open returns the port at an address.
func (n *network) open(addr string) *port {
	p := &port{
		network: n, addr: addr, from: net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr)),
		packets: make(chan *memberlist.Packet, inbox), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ports[addr] = p
	return p
}

func (n *network) at(addr string) *port {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.ports[addr]
}

// A port is the transport of one node. To send a packet never blocks, and to connect blocks only until the
// other node accepts. So a node that has ended holds up no other one.
type port struct {
	network *network
	addr    string
	from    net.Addr
	packets chan *memberlist.Packet
	streams chan net.Conn
	lost    atomic.Bool // the machine has vanished: packets are lost without an error
	closed  chan struct{}
	ending  sync.Once

	sent    atomic.Int64 // bytes, in packets and on connections
	dropped atomic.Int64 // packets that found the inbox full
}

var _ memberlist.NodeAwareTransport = (*port)(nil)

func (p *port) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	addr := netip.MustParseAddrPort(p.addr)
	return addr.Addr().AsSlice(), int(addr.Port()), nil
}

func (p *port) PacketCh() <-chan *memberlist.Packet { return p.packets }
func (p *port) StreamCh() <-chan net.Conn           { return p.streams }

func (p *port) Shutdown() error {
	p.ending.Do(func() { close(p.closed) })
	return nil
}

func (p *port) isClosed() bool {
	select {
	case <-p.closed:
		return true
	default:
		return false
	}
}

func (p *port) WriteTo(b []byte, addr string) (time.Time, error) {
	return p.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (p *port) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	now := time.Now()
	p.sent.Add(int64(len(b)))
	other := p.network.at(to.Addr)
	if other == nil || p.lost.Load() || other.lost.Load() || other.isClosed() {
		return now, nil
	}
	select {
	case other.packets <- &memberlist.Packet{Buf: bytes.Clone(b), From: p.from, Timestamp: now}:
	default:
		other.dropped.Add(1)
	}
	return now, nil
}

func (p *port) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return p.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (p *port) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	failed := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	other := p.network.at(to.Addr)
	switch {
	case other == nil:
		return nil, failed(syscall.ECONNREFUSED)
	case p.lost.Load() || other.lost.Load():
		select {
		case <-time.After(timeout):
			return nil, failed(os.ErrDeadlineExceeded)
		case <-p.network.over:
			return nil, failed(net.ErrClosed)
		}
	}
	here, there := net.Pipe()
	select {
	case other.streams <- counted{there, other}:
		return counted{here, p}, nil
	case <-other.closed:
		return nil, errors.Join(failed(syscall.ECONNREFUSED), here.Close(), there.Close())
	case <-time.After(timeout):
		return nil, errors.Join(failed(os.ErrDeadlineExceeded), here.Close(), there.Close())
	}
}

// counted is one end of a connection. It counts the bytes that its node sends.
type counted struct {
	net.Conn
	port *port
}

func (c counted) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.port.sent.Add(int64(n))
	return n, err
}
