package members

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/internal/protocol"
)

// addressed is a transport that marks each message with the boot it is for. The address of a member that has
// stopped may belong to a node of another cluster by now: that node would take in the news, and the two
// clusters would merge. So a packet or stream begins with a head, and a node drops what is for another boot:
//
//	mark (1 byte), boot (8 bytes, least significant first), what memberlist sends
//
// Members that only speak version 3 of the protocol do not know the head, and get their messages without. So
// does a seed that this node has not met yet, since its boot is unknown.
type addressed struct {
	memberlist.NodeAwareTransport
	record  *record
	boot    uint64 // of this node
	packets chan *memberlist.Packet
	stop    chan struct{}
	ending  sync.Once
	running sync.WaitGroup
}

const (
	mark      = 0xd7 // no message of memberlist begins with it
	headBytes = 1 + 8
)

var errMisdirected = errors.New("this is meant for a node that had the address before")

func newAddressed(t memberlist.NodeAwareTransport, r *record) *addressed {
	a := &addressed{
		NodeAwareTransport: t, record: r, boot: r.self.Boot,
		packets: make(chan *memberlist.Packet), stop: make(chan struct{}),
	}
	a.running.Go(a.run)
	return a
}

func (a *addressed) PacketCh() <-chan *memberlist.Packet { return a.packets }

func (a *addressed) run() {
	for {
		select {
		case <-a.stop:
			return
		case p := <-a.NodeAwareTransport.PacketCh():
			p.Buf = a.opened(p.Buf)
			if p.Buf == nil {
				continue
			}
			select {
			case a.packets <- p:
			case <-a.stop:
			}
		}
	}
}

// Shutdown goes on handing out packets until the transport below has stopped: that waits until all are taken.
func (a *addressed) Shutdown() error {
	err := a.NodeAwareTransport.Shutdown()
	a.ending.Do(func() { close(a.stop) })
	a.running.Wait()
	return err
}

func (a *addressed) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	return a.NodeAwareTransport.WriteToAddress(append(a.record.headFor(to.Name), message...), to)
}

func (a *addressed) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := a.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(a.record.headFor(to.Name)); err != nil {
		_ = conn.Close() // the first error is returned
		return nil, fmt.Errorf("write stream head: %w", err)
	}
	return conn, nil
}

// headFor returns the head of messages for a member, by its name in memberlist, or nil if it gets none. Other
// nodes may ask this one to probe a member that it does not know. That one gets a head if all living ones do.
func (r *record) headFor(name string) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.others[name]
	known := ok && e.Protocol >= protocol.AddressedGossip
	if !ok {
		e.Boot = bootIn(name)
		known = e.Boot != 0 && len(r.others) > 0
		for _, other := range r.others {
			known = known && (other.State == Dead || other.Protocol >= protocol.AddressedGossip)
		}
	}
	if !known {
		return nil
	}
	return binary.LittleEndian.AppendUint64([]byte{mark}, e.Boot)
}

// opened returns a packet without its head, or nil if it is for another boot.
func (a *addressed) opened(packet []byte) []byte {
	if len(packet) == 0 || packet[0] != mark {
		return packet
	}
	if len(packet) < headBytes || binary.LittleEndian.Uint64(packet[1:]) != a.boot {
		return nil
	}
	return packet[headBytes:]
}

// openStream returns a stream without its head. If it is for another boot, reading from it fails.
func (a *addressed) openStream(conn net.Conn) net.Conn { return &opening{Conn: conn, boot: a.boot} }

type opening struct {
	net.Conn
	boot  uint64
	begun bool
}

// Read first takes all that has arrived, and not the head alone: TCP resets a connection that is closed with
// unread bytes, and an answer that is on its way may then be lost.
func (o *opening) Read(into []byte) (int, error) {
	n, err := o.Conn.Read(into)
	if o.begun || n == 0 {
		return n, err
	}
	o.begun = true
	if into[0] != mark {
		return n, err
	}
	var head [headBytes]byte
	got := copy(head[:], into[:n])
	if _, err := io.ReadFull(o.Conn, head[got:]); err != nil {
		return 0, fmt.Errorf("read stream head: %w", err)
	}
	if binary.LittleEndian.Uint64(head[1:]) != o.boot {
		return 0, errMisdirected
	}
	n = copy(into, into[got:n])
	if n == 0 {
		return o.Conn.Read(into)
	}
	return n, err
}
