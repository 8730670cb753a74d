package members

import (
	"bytes"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// A memoryNetwork carries gossip for a test on the virtual clock, where no probe or transfer times out by accident.
type memoryNetwork struct{ ports sync.Map }

// start runs members at an address of the network.
func (n *memoryNetwork) start(t *testing.T, port int, c Config) *running {
	t.Helper()
	p := &memoryPort{
		network: n, addr: &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port},
		packets: make(chan *memberlist.Packet, 1000), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	n.ports.Store(p.addr.String(), p)
	c.Bind, c.Transport = p.addr.String(), p
	t.Cleanup(func() { time.Sleep(slow) }) // until the timers of memberlist have run out
	return start(t, c)
}

type memoryPort struct {
	network *memoryNetwork
	addr    *net.UDPAddr
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
}

func (p *memoryPort) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return p.addr.IP.To4(), p.addr.Port, nil
}

func (p *memoryPort) PacketCh() <-chan *memberlist.Packet { return p.packets }
func (p *memoryPort) StreamCh() <-chan net.Conn           { return p.streams }

func (p *memoryPort) Shutdown() error {
	if p.network.ports.CompareAndDelete(p.addr.String(), p) {
		close(p.closed)
	}
	return nil
}

func (p *memoryPort) WriteTo(b []byte, addr string) (time.Time, error) {
	if to, ok := p.network.ports.Load(addr); ok {
		select {
		case to.(*memoryPort).packets <- &memberlist.Packet{Buf: bytes.Clone(b), From: p.addr, Timestamp: time.Now()}:
		default:
		}
	}
	return time.Now(), nil
}

func (p *memoryPort) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return p.WriteTo(b, to.Addr)
}

func (p *memoryPort) DialTimeout(addr string, _ time.Duration) (net.Conn, error) {
	if to, ok := p.network.ports.Load(addr); ok {
		near, far := net.Pipe()
		select {
		case to.(*memoryPort).streams <- far:
			return near, nil
		case <-to.(*memoryPort).closed:
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
}

func (p *memoryPort) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return p.DialTimeout(to.Addr, timeout)
}
