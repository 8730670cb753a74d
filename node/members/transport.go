package members

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/internal/protocol"
)

// network is the transport that memberlist uses. A message to one member has a deadline: a process that is
// suspended accepts what fits into the buffers of the system, and would then block the sender. And members
// that are gone are sent nothing, since their address may belong to another program by now. Below it are
//
//	mixed, if plain members are accepted ── streams ── addressed ── relayed ── memberlist's own transport
type network struct {
	memberlist.NodeAwareTransport
	record *record
}

var errGone = errors.New("the member is gone")

func (n network) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	if n.record.isGone(to.Name) {
		return time.Now(), nil // like a network that has lost the message
	}
	return n.NodeAwareTransport.WriteToAddress(message, to)
}

// openNetwork listens on a port of this machine, and returns its number: 0 takes any free one.
func (m *Members) openNetwork(host string, port int, settings *memberlist.Config) (network, int, error) {
	const attempts = 10
	c := &memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: settings.Logger}
	for i := 1; ; i++ {
		t, err := memberlist.NewNetTransport(c)
		// With port 0 the system chooses one that is free for TCP. If it is taken for UDP, try another.
		if err == nil {
			return m.wrapTransport(t, settings.EncryptionEnabled()), t.GetAutoBindPort(), nil
		}
		if port != 0 || i == attempts {
			return network{}, 0, err
		}
	}
}

// wrapTransport stacks this package's transport layers on top of memberlist's own transport.
func (m *Members) wrapTransport(base memberlist.NodeAwareTransport, encrypted bool) network {
	a := newAddressed(withRelay(base, m.config.Relay, &m.record), &m.record)
	if m.config.Keyring == nil || !m.config.AcceptPlain {
		return network{boundStreams(a, encrypted, a.openStream), &m.record}
	}
	optional := mixed{keys: m.config.Keyring.ring, record: &m.record}
	// The method value copies the struct. That avoids a data race: streams may arrive while the next statement is still
	// assigning the struct's inner transport.
	wrapInbound := optional.answered
	optional.NodeAwareTransport = boundStreams(a, false, func(conn net.Conn) net.Conn {
		return wrapInbound(a.openStream(conn))
	})
	return network{optional, &m.record}
}

func (n network) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return n.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (n network) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if n.record.isGone(a.Name) {
		return nil, errGone
	}
	conn, err := n.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		_ = conn.Close() // the first error is returned
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	if a.Name == newsName {
		return awaitingClose{conn}, nil
	}
	return conn, nil
}

// newsName is the name of the receiver when tell sends a message. Memberlist passes it on to the transport.
const newsName = "told"

// awaitingClose is a connection for one message. Its Write returns once the receiver has closed the
// connection, which it does when it has dealt with the message. A message that only lies in its buffers might
// be overtaken by a later request.
type awaitingClose struct{ net.Conn }

func (c awaitingClose) Write(message []byte) (int, error) {
	n, err := c.Conn.Write(message)
	if err == nil {
		_, err = io.Copy(io.Discard, c.Conn)
	}
	return n, err
}

// mixed is a transport for a cluster in which some members have gossip keys and others have none. Memberlist
// reads both kinds of messages, but encrypts all or none. So it is told to encrypt none, and mixed encrypts
// for members with keys:
//
//	memberlist ── message ──> mixed ── is the receiver Plain? ──> as it is
//	                                └─ does it have keys? ──────> encrypted
//
// The answer on a stream is encrypted if the request was. Whether a seed has keys that this node has not met
// yet is guessed at random: seeds are asked again and again, so one of the guesses is right.
type mixed struct {
	memberlist.NodeAwareTransport
	keys   *memberlist.Keyring
	record *record
}

func (m mixed) WriteTo(message []byte, addr string) (time.Time, error) {
	return m.WriteToAddress(message, memberlist.Address{Addr: addr})
}

func (m mixed) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	if m.record.hasKeys(to.Addr) {
		var err error
		message, err = encrypt(m.keys, nil, message)
		if err != nil {
			return time.Time{}, err
		}
	}
	return m.NodeAwareTransport.WriteToAddress(message, to)
}

func (m mixed) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return m.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (m mixed) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := m.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil || !m.record.hasKeys(to.Addr) {
		return conn, err
	}
	return &sealing{Conn: conn, keys: m.keys, sealed: true, begun: true}, nil
}

// answered wraps a stream that another node has opened, so that answers are encrypted if the request is.
func (m mixed) answered(conn net.Conn) net.Conn { return &sealing{Conn: conn, keys: m.keys} }

// sealing encrypts each message on a stream if sealed is set. Memberlist writes each message in one piece.
type sealing struct {
	net.Conn
	keys   *memberlist.Keyring
	sealed bool
	begun  bool // sealed is known
}

// encryptMsg is the first byte of an encrypted message on a stream, as memberlist defines it.
const encryptMsg = 10

func (s *sealing) Read(into []byte) (int, error) {
	n, err := s.Conn.Read(into)
	if n > 0 && !s.begun {
		s.begun = true
		s.sealed = into[0] == encryptMsg
	}
	return n, err
}

func (s *sealing) Write(message []byte) (int, error) {
	if !s.sealed {
		return s.Conn.Write(message)
	}
	head := binary.BigEndian.AppendUint32([]byte{encryptMsg}, uint32(sealedBytes+len(message)))
	sealed, err := encrypt(s.keys, head, message)
	if err != nil {
		return 0, err
	}
	if _, err := s.Conn.Write(sealed); err != nil {
		return 0, err
	}
	return len(message), nil
}

// sealedBytes is how much longer an encrypted message is: by a version, a nonce and an authentication tag.
const sealedBytes = 1 + 12 + 16

// encrypt encrypts a message as memberlist does (AES-GCM, its version 1). It authenticates the head as well.
func encrypt(keys *memberlist.Keyring, head, message []byte) ([]byte, error) {
	block, err := aes.NewCipher(keys.GetPrimaryKey())
	if err != nil {
		return nil, fmt.Errorf("encrypt gossip: %w", err)
	}
	gcm, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, fmt.Errorf("encrypt gossip: %w", err)
	}
	return gcm.Seal(append(head[:len(head):len(head)], 1), nil, message, head), nil
}

// hasKeys reports whether the node at a gossip address has gossip keys. For an unknown node it guesses.
func (r *record) hasKeys(addr string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	// Several incarnations may have had the address. Prefer a live one, and among live ones one without keys. A dead one
	// is still better than a guess, since it may be back.
	var last entry
	for _, e := range r.others {
		if e.Gossip != addr {
			continue
		}
		noLiveMatch := last.ID == "" || last.State == Dead
		liveWithoutKeys := e.State != Dead && e.Plain
		if noLiveMatch || liveWithoutKeys {
			last = e
		}
	}
	if last.ID == "" {
		return rand.IntN(2) == 0
	}
	return !last.Plain
}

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
	if e, ok := r.others[name]; ok {
		if e.Protocol < protocol.AddressedGossip {
			return nil
		}
		return encodeHeader(e.Boot)
	}
	boot := bootIn(name)
	if boot == 0 || len(r.others) == 0 {
		return nil
	}
	for _, other := range r.others {
		if other.State != Dead && other.Protocol < protocol.AddressedGossip {
			return nil
		}
	}
	return encodeHeader(boot)
}

func encodeHeader(boot uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{mark}, boot)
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
	wasRelayed := r.relay.RelayPacket(bootIn(to.Name), message)
	if wasRelayed {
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
