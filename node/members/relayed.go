package members

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// A Relay carries gossip to members whose gossip port this node cannot reach.
type Relay interface {
	// DialGossip connects to a boot directly or through other members.
	DialGossip(ctx context.Context, boot uint64, addr string) (net.Conn, error)
	// RelayPacket sends a copy of a packet through other members if that is needed, and reports whether it has.
	RelayPacket(boot uint64, packet []byte) bool
	// Gossip returns what has been relayed to this node.
	Gossip() (packets <-chan []byte, streams <-chan net.Conn)
	// Rerouted gets the gossip address of each member to which RelayPacket begins to relay.
	Rerouted() <-chan string
}

// greetRerouted exchanges states with each member whose packets were lost until now. It may have missed that it is
// suspected, and has to refute that before it is declared dead.
func (m *Members) greetRerouted(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-m.config.Relay.Rerouted():
			m.running.Go(func() { _ = m.exchange(ctx, addr) }) // if it fails, rejoin asks the member once it is dead
		}
	}
}

// relayed is a transport that also uses a Relay. It is the lowest one, so relayed gossip is encrypted, addressed and bounded
// like any other.
type relayed struct {
	memberlist.NodeAwareTransport
	relay   Relay
	record  *record
	packets chan *memberlist.Packet
	streams chan net.Conn
	stop    chan struct{}
	ending  sync.Once
	running sync.WaitGroup
}

func withRelay(t memberlist.NodeAwareTransport, relay Relay, record *record) memberlist.NodeAwareTransport {
	if relay == nil {
		return t
	}
	r := &relayed{
		NodeAwareTransport: t, relay: relay, record: record,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), stop: make(chan struct{}),
	}
	r.running.Go(r.run)
	return r
}

func (r *relayed) PacketCh() <-chan *memberlist.Packet { return r.packets }
func (r *relayed) StreamCh() <-chan net.Conn           { return r.streams }

func (r *relayed) run() {
	packets, streams := r.relay.Gossip()
	for {
		// The transports above take everything until Shutdown has returned.
		select {
		case <-r.stop:
			return
		case p := <-r.NodeAwareTransport.PacketCh():
			r.packets <- p
		case data := <-packets: // memberlist answers to the address inside a packet
			r.packets <- &memberlist.Packet{Buf: data, From: &net.UDPAddr{IP: net.IPv4zero}, Timestamp: time.Now()}
		case conn := <-r.NodeAwareTransport.StreamCh():
			r.streams <- conn
		case conn := <-streams:
			r.streams <- conn
		}
	}
}

func (r *relayed) Shutdown() error {
	err := r.NodeAwareTransport.Shutdown()
	r.ending.Do(func() { close(r.stop) })
	r.running.Wait()
	return err
}

func (r *relayed) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	sent, err := r.NodeAwareTransport.WriteToAddress(message, to)
	if r.relay.RelayPacket(bootIn(to.Name), message) {
		return sent, nil // a local firewall makes the direct way fail
	}
	return sent, err
}

func (r *relayed) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	boot := bootIn(to.Name)
	if boot == 0 {
		last, _, _ := r.record.lastAt(to.Addr)
		boot = last.Boot
	}
	if boot == 0 { // a seed that no member has named yet
		return r.NodeAwareTransport.DialAddressTimeout(to, timeout)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.relay.DialGossip(ctx, boot, to.Addr)
}
