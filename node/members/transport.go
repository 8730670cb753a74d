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
type gossipTransport struct {
	memberlist.NodeAwareTransport
	table *memberTable
}

var errGone = errors.New("the member is gone")

func (g gossipTransport) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	if g.table.isGone(to.Name) {
		return time.Now(), nil // like a network that has lost the message
	}
	return g.NodeAwareTransport.WriteToAddress(message, to)
}

// openNetwork listens on a port of this machine, and returns its number: 0 takes any free one.
func (m *Members) openTransport(host string, port int, settings *memberlist.Config) (gossipTransport, int, error) {
	const attempts = 10
	c := &memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: settings.Logger}
	for i := 1; ; i++ {
		t, err := memberlist.NewNetTransport(c)
		// With port 0 the system chooses one that is free for TCP. If it is taken for UDP, try another.
		if err == nil {
			return m.wrapTransport(t, settings.EncryptionEnabled()), t.GetAutoBindPort(), nil
		}
		if port != 0 || i == attempts {
			return gossipTransport{}, 0, err
		}
	}
}

// wrapTransport stacks this package's transport layers on top of memberlist's own transport.
func (m *Members) wrapTransport(base memberlist.NodeAwareTransport, encrypted bool) gossipTransport {
	a := newAddressedTransport(withRelay(base, m.config.Relay, &m.table), &m.table)
	if m.config.Keyring == nil || !m.config.AcceptPlain {
		return gossipTransport{limitStreams(a, encrypted, a.wrapInbound), &m.table}
	}
	optional := mixedEncryptionTransport{keys: m.config.Keyring.ring, table: &m.table}
	// The method value copies the struct. That avoids a data race: streams may arrive while the next statement is still
	// assigning the struct's inner transport.
	wrapInbound := optional.wrapInbound
	optional.NodeAwareTransport = limitStreams(a, false, func(conn net.Conn) net.Conn {
		return wrapInbound(a.wrapInbound(conn))
	})
	return gossipTransport{optional, &m.table}
}

func (g gossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return g.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (g gossipTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if g.table.isGone(a.Name) {
		return nil, errGone
	}
	conn, err := g.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		_ = conn.Close() // the first error is returned
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	if a.Name == syncReceiverName {
		return closeAckConn{conn}, nil
	}
	return conn, nil
}

// newsName is the name of the receiver when tell sends a message. Memberlist passes it on to the transport.
const syncReceiverName = "told"

// awaitingClose is a connection for one message. Its Write returns once the receiver has closed the
// connection, which it does when it has dealt with the message. A message that only lies in its buffers might
// be overtaken by a later request.
type closeAckConn struct{ net.Conn }

func (c closeAckConn) Write(message []byte) (int, error) {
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
type mixedEncryptionTransport struct {
	memberlist.NodeAwareTransport
	keys  *memberlist.Keyring
	table *memberTable
}

func (m mixedEncryptionTransport) WriteTo(message []byte, addr string) (time.Time, error) {
	return m.WriteToAddress(message, memberlist.Address{Addr: addr})
}

func (m mixedEncryptionTransport) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	if m.table.hasKeys(to.Addr) {
		var err error
		message, err = encrypt(m.keys, nil, message)
		if err != nil {
			return time.Time{}, err
		}
	}
	return m.NodeAwareTransport.WriteToAddress(message, to)
}

func (m mixedEncryptionTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return m.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (m mixedEncryptionTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := m.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil || !m.table.hasKeys(to.Addr) {
		return conn, err
	}
	return &encryptingConn{Conn: conn, keys: m.keys, encrypt: true, modeKnown: true}, nil
}

// answered wraps a stream that another node has opened, so that answers are encrypted if the request is.
func (m mixedEncryptionTransport) wrapInbound(conn net.Conn) net.Conn {
	return &encryptingConn{Conn: conn, keys: m.keys}
}

// sealing encrypts each message on a stream if sealed is set. Memberlist writes each message in one piece.
type encryptingConn struct {
	net.Conn
	keys      *memberlist.Keyring
	encrypt   bool
	modeKnown bool // sealed is known
}

// encryptMsg is the first byte of an encrypted message on a stream, as memberlist defines it.
const encryptMsg = 10

func (c *encryptingConn) Read(buf []byte) (int, error) {
	n, err := c.Conn.Read(buf)
	if n > 0 && !c.modeKnown {
		c.modeKnown = true
		c.encrypt = buf[0] == encryptMsg
	}
	return n, err
}

func (c *encryptingConn) Write(message []byte) (int, error) {
	if !c.encrypt {
		return c.Conn.Write(message)
	}
	header := binary.BigEndian.AppendUint32([]byte{encryptMsg}, uint32(encryptionOverhead+len(message)))
	ciphertext, err := encrypt(c.keys, header, message)
	if err != nil {
		return 0, err
	}
	if _, err := c.Conn.Write(ciphertext); err != nil {
		return 0, err
	}
	return len(message), nil
}

// sealedBytes is how much longer an encrypted message is: by a version, a nonce and an authentication tag.
const encryptionOverhead = 1 + 12 + 16

// encrypt encrypts a message as memberlist does (AES-GCM, its version 1). It authenticates the head as well.
func encrypt(keys *memberlist.Keyring, header, message []byte) ([]byte, error) {
	block, err := aes.NewCipher(keys.GetPrimaryKey())
	if err != nil {
		return nil, fmt.Errorf("encrypt gossip: %w", err)
	}
	gcm, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, fmt.Errorf("encrypt gossip: %w", err)
	}
	return gcm.Seal(append(header[:len(header):len(header)], 1), nil, message, header), nil
}

// hasKeys reports whether the node at a gossip address has gossip keys. For an unknown node it guesses.
func (t *memberTable) hasKeys(addr string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Several incarnations may have had the address. Prefer a live one, and among live ones one without keys. A dead one
	// is still better than a guess, since it may be back.
	var last entry
	for _, e := range t.others {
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
type addressedTransport struct {
	memberlist.NodeAwareTransport
	table       *memberTable
	incarnation uint64 // of this node
	packets     chan *memberlist.Packet
	stop        chan struct{}
	stopOnce    sync.Once
	running     sync.WaitGroup
}

const (
	headerMagic = 0xd7 // no message of memberlist begins with it
	headerBytes = 1 + 8
)

var errMisdirected = errors.New("this is meant for a node that had the address before")

func newAddressedTransport(t memberlist.NodeAwareTransport, table *memberTable) *addressedTransport {
	a := &addressedTransport{
		NodeAwareTransport: t, table: table, incarnation: table.self.Incarnation,
		packets: make(chan *memberlist.Packet), stop: make(chan struct{}),
	}
	a.running.Go(a.run)
	return a
}

func (a *addressedTransport) PacketCh() <-chan *memberlist.Packet { return a.packets }

func (a *addressedTransport) run() {
	for {
		select {
		case <-a.stop:
			return
		case p := <-a.NodeAwareTransport.PacketCh():
			p.Buf = a.stripHeader(p.Buf)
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
func (a *addressedTransport) Shutdown() error {
	err := a.NodeAwareTransport.Shutdown()
	a.stopOnce.Do(func() { close(a.stop) })
	a.running.Wait()
	return err
}

func (a *addressedTransport) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	return a.NodeAwareTransport.WriteToAddress(append(a.table.headerFor(to.Name), message...), to)
}

func (a *addressedTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := a.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(a.table.headerFor(to.Name)); err != nil {
		_ = conn.Close() // the first error is returned
		return nil, fmt.Errorf("write stream head: %w", err)
	}
	return conn, nil
}

// headFor returns the head of messages for a member, by its name in memberlist, or nil if it gets none. Other
// nodes may ask this one to probe a member that it does not know. That one gets a head if all living ones do.
func (t *memberTable) headerFor(name string) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, ok := t.others[name]; ok {
		if e.Protocol < protocol.AddressedGossip {
			return nil
		}
		return encodeHeader(e.Boot)
	}
	incarnation := incarnationIn(name)
	if incarnation == 0 || len(t.others) == 0 {
		return nil
	}
	for _, other := range t.others {
		if other.State != Dead && other.Protocol < protocol.AddressedGossip {
			return nil
		}
	}
	return encodeHeader(incarnation)
}

func encodeHeader(incarnation uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{headerMagic}, incarnation)
}

// opened returns a packet without its head, or nil if it is for another boot.
func (a *addressedTransport) stripHeader(packet []byte) []byte {
	if len(packet) == 0 || packet[0] != headerMagic {
		return packet
	}
	if len(packet) < headerBytes || binary.LittleEndian.Uint64(packet[1:]) != a.incarnation {
		return nil
	}
	return packet[headerBytes:]
}

// openStream returns a stream without its head. If it is for another boot, reading from it fails.
func (a *addressedTransport) wrapInbound(conn net.Conn) net.Conn {
	return &addressedConn{Conn: conn, incarnation: a.incarnation}
}

type addressedConn struct {
	net.Conn
	incarnation   uint64
	headerChecked bool
}

// Read first takes all that has arrived, and not the head alone: TCP resets a connection that is closed with
// unread bytes, and an answer that is on its way may then be lost.
func (c *addressedConn) Read(buf []byte) (int, error) {
	n, err := c.Conn.Read(buf)
	if c.headerChecked || n == 0 {
		return n, err
	}
	c.headerChecked = true
	if buf[0] != headerMagic {
		return n, err
	}
	var header [headerBytes]byte
	got := copy(header[:], buf[:n])
	if _, err := io.ReadFull(c.Conn, header[got:]); err != nil {
		return 0, fmt.Errorf("read stream head: %w", err)
	}
	if binary.LittleEndian.Uint64(header[1:]) != c.incarnation {
		return 0, errMisdirected
	}
	n = copy(buf, buf[got:n])
	if n == 0 {
		return c.Conn.Read(buf)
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
func (m *Members) pushPullWithRerouted(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-m.config.Relay.Rerouted():
			m.workers.Go(func() { _ = m.pushPull(ctx, addr) }) // if it fails, rejoin asks the member once it is dead
		}
	}
}

// relayed is a transport that also uses a Relay. It is the lowest one, so relayed gossip is encrypted, addressed and bounded
// like any other.
type relayTransport struct {
	memberlist.NodeAwareTransport
	relay    Relay
	table    *memberTable
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	stop     chan struct{}
	stopOnce sync.Once
	running  sync.WaitGroup
}

func withRelay(t memberlist.NodeAwareTransport, relay Relay, table *memberTable) memberlist.NodeAwareTransport {
	if relay == nil {
		return t
	}
	r := &relayTransport{
		NodeAwareTransport: t, relay: relay, table: table,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), stop: make(chan struct{}),
	}
	r.running.Go(r.run)
	return r
}

func (r *relayTransport) PacketCh() <-chan *memberlist.Packet { return r.packets }
func (r *relayTransport) StreamCh() <-chan net.Conn           { return r.streams }

func (r *relayTransport) run() {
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

func (r *relayTransport) Shutdown() error {
	err := r.NodeAwareTransport.Shutdown()
	r.stopOnce.Do(func() { close(r.stop) })
	r.running.Wait()
	return err
}

func (r *relayTransport) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	sent, err := r.NodeAwareTransport.WriteToAddress(message, to)
	wasRelayed := r.relay.RelayPacket(incarnationIn(to.Name), message)
	if wasRelayed {
		return sent, nil // a local firewall makes the direct way fail
	}
	return sent, err
}

func (r *relayTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	incarnation := incarnationIn(to.Name)
	if incarnation == 0 {
		last, _, _ := r.table.lastMemberAt(to.Addr)
		incarnation = last.Boot
	}
	if incarnation == 0 { // a seed that no member has named yet
		return r.NodeAwareTransport.DialAddressTimeout(to, timeout)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.relay.DialGossip(ctx, incarnation, to.Addr)
}
