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

	"github.com/tokenring/tokenring/node/protocol"
)

// gossipTransport is the top of the stack of transports that memberlist uses. It sets a deadline on outgoing
// connections, because a stalled receiver would block the sender once the kernel's buffers are full. It also sends
// nothing to members that are known to have stopped, since another program may have their address. The layers below it
// are, from the top:
//
//	mixedEncryptionTransport  encrypts only for members with keys (with Config.AcceptPlain)
//	streamLimiter             limits incoming TCP streams
//	addressedTransport        drops messages that are meant for another incarnation
//	relayTransport            routes around broken links (with Config.Relay)
//	memberlist.NetTransport   the TCP and UDP sockets
type gossipTransport struct {
	memberlist.NodeAwareTransport
	table *memberTable
}

var errGone = errors.New("the member is gone")

func (g gossipTransport) WriteToAddress(message []byte, to memberlist.Address) (time.Time, error) {
	if g.table.isGone(to.Name) {
		return time.Now(), nil // drop the packet silently, as the network might
	}
	return g.NodeAwareTransport.WriteToAddress(message, to)
}

// openTransport opens the gossip port, and returns the transport and the port number. Port 0 picks a free port.
func (m *Members) openTransport(host string, port int, settings *memberlist.Config) (gossipTransport, int, error) {
	const attempts = 10
	c := &memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: settings.Logger}
	for i := 1; ; i++ {
		t, err := memberlist.NewNetTransport(c)
		// With port 0, the kernel picks a port that is free for TCP. Retry if that port is taken for UDP.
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
		_ = conn.Close() // the SetDeadline error is the one to report
		return nil, fmt.Errorf("set deadline: %w", err)
	}
	if a.Name == syncReceiverName {
		return closeAckConn{conn}, nil
	}
	return conn, nil
}

// syncReceiverName is the placeholder node name with which Members.sendTo sends messages. Memberlist passes the name to
// the transport, which recognizes such connections by it.
const syncReceiverName = "told"

// A closeAckConn is a connection for a single message. Write returns only after the receiver has closed the connection,
// which it does after processing the message. Without that wait, a later request could overtake a message that is still
// in the receiver's buffers.
//
// A receiver that cannot decrypt the message closes the connection too, but sends an error first, and Write fails. A
// close without any response is no proof of delivery, though: an overloaded receiver, or a member that forwards the
// connection, may drop it silently. The next periodic state exchange repairs such a loss.
type closeAckConn struct{ net.Conn }

var errRejected = errors.New("the member rejected the message, probably because its gossip keys differ")

func (c closeAckConn) Write(message []byte) (int, error) {
	n, err := c.Conn.Write(message)
	if err != nil {
		return n, err
	}
	// Memberlist responds to such a message only to report an error.
	responseBytes, err := io.Copy(io.Discard, c.Conn)
	if responseBytes > 0 {
		return n, errRejected
	}
	return n, err
}

// mixedEncryptionTransport serves a cluster in which only some members have gossip keys. Memberlist can read both
// encrypted and plaintext messages, but encrypts either all outgoing messages or none. So it is configured to encrypt
// none, and this transport encrypts the messages for members that have keys.
//
// A response on a stream is encrypted if the request was. For a seed that is not yet a known member, the transport
// guesses at random whether it has keys. Seeds are retried, so a guess is eventually right.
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

// wrapInbound wraps a stream that another node has opened, so that the response is encrypted if the request is.
func (m mixedEncryptionTransport) wrapInbound(conn net.Conn) net.Conn {
	return &encryptingConn{Conn: conn, keys: m.keys}
}

// An encryptingConn encrypts each Write as one message if encrypt is set. This relies on memberlist writing each
// message with a single call.
type encryptingConn struct {
	net.Conn
	keys      *memberlist.Keyring
	encrypt   bool
	modeKnown bool // encrypt has been set; on an inbound stream, the first byte read determines it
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

// encryptionOverhead is the number of bytes that encryption adds: a version, a nonce and an authentication tag.
const encryptionOverhead = 1 + 12 + 16

// encrypt encrypts a message in memberlist's format (AES-GCM, encryption version 1). The header is authenticated but
// not encrypted, and the result begins with it.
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

// hasKeys reports whether the node at a gossip address has gossip keys. For an unknown node, it guesses at random.
func (t *memberTable) hasKeys(addr string) bool {
	has, known := t.lookUpKeys(addr)
	if !known {
		return rand.IntN(2) == 0
	}
	return has
}

// encryptsFor reports whether messages to a gossip address are certain to be encrypted. Only those may carry the keyring.
func (m *Members) encryptsFor(addr string) bool {
	if !m.config.AcceptPlain {
		return m.config.Keyring != nil
	}
	has, _ := m.table.lookUpKeys(addr)
	return has
}

// lookUpKeys reports whether the member at a gossip address has gossip keys, and whether any member had that address.
func (t *memberTable) lookUpKeys(addr string) (has, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Several incarnations (runs of a node) may have had the address. Prefer a live one. If several are live, prefer one
	// without keys, which could not read encrypted messages. A dead one is still better than a guess, since it may be back.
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
	known = last.ID != ""
	return known && !last.Plain, known
}

// addressedTransport labels each message with the incarnation that it is meant for. The address of a stopped member may
// have passed to a node of another cluster. If that node accepted the gossip, the two clusters would merge. So each
// packet and stream begins with a header, and a node drops those for another incarnation:
//
//	headerMagic (1 byte), incarnation (8 bytes, little-endian), memberlist's message
//
// The header is omitted for members that only support protocol version 3, which do not understand it, and for seeds
// whose incarnation is not known yet.
type addressedTransport struct {
	memberlist.NodeAwareTransport
	table       *memberTable
	incarnation uint64 // this node's incarnation number
	packets     chan *memberlist.Packet
	stop        chan struct{}
	stopOnce    sync.Once
	running     sync.WaitGroup
}

const (
	headerMagic = 0xd7 // first byte of the header; no memberlist message begins with this byte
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

// Shutdown stops the inner transport first and keeps forwarding packets meanwhile, because the inner Shutdown blocks
// until its pending packets have been consumed.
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
		_ = conn.Close() // the Write error is the one to report
		return nil, fmt.Errorf("write stream head: %w", err)
	}
	return conn, nil
}

// headerFor returns the header for messages to a member, given by its name in memberlist, or nil if the member would
// not understand it. The member may be unknown, since other nodes can request an indirect probe of any node. It then
// gets a header only if all live members support headers.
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

// stripHeader returns a packet without its header, or nil if the packet is for another incarnation.
func (a *addressedTransport) stripHeader(packet []byte) []byte {
	if len(packet) == 0 || packet[0] != headerMagic {
		return packet
	}
	if len(packet) < headerBytes || binary.LittleEndian.Uint64(packet[1:]) != a.incarnation {
		return nil
	}
	return packet[headerBytes:]
}

// wrapInbound wraps an incoming stream to strip its header. If the stream is for another incarnation, Read fails.
func (a *addressedTransport) wrapInbound(conn net.Conn) net.Conn {
	return &addressedConn{Conn: conn, incarnation: a.incarnation}
}

type addressedConn struct {
	net.Conn
	incarnation   uint64
	headerChecked bool
}

// Read checks and strips the header on the first call. It reads all available data, not just the header, because TCP
// resets a connection that is closed with unread data, and the reset can discard a response that is in flight.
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

// A Relay forwards gossip through other members to those whose gossip port this node cannot reach directly.
type Relay interface {
	// DialGossip connects to the gossip port of an incarnation (boot), directly or through other members.
	DialGossip(ctx context.Context, boot uint64, addr string) (net.Conn, error)
	// RelayPacket sends a copy of a packet through other members if the direct link may be broken, and reports whether
	// it did.
	RelayPacket(boot uint64, packet []byte) bool
	// Gossip returns the packets and streams that other members have relayed to this node.
	Gossip() (packets <-chan []byte, streams <-chan net.Conn)
	// Rerouted returns a channel that receives a member's gossip address when RelayPacket starts sending its packets
	// through other members.
	Rerouted() <-chan string
}

// pushPullWithRerouted exchanges member lists with a member as soon as packets to it start going through other members.
// Earlier packets to it were lost, so it may not know that it is suspected of having failed, and it must refute that
// before it is declared dead.
func (m *Members) pushPullWithRerouted(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-m.config.Relay.Rerouted():
			// If this fails and the member is declared dead, rejoinLoop contacts it.
			m.workers.Go(func() { _ = m.pushPull(ctx, addr) })
		}
	}
}

// relayTransport sends and receives gossip through other members (see [Relay]) as well as directly. It sits directly
// above the sockets, so relayed gossip gets the same encryption, headers and stream limits as direct gossip.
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
		// The sends below cannot block forever: the upper layers keep receiving until Shutdown has returned.
		select {
		case <-r.stop:
			return
		case p := <-r.NodeAwareTransport.PacketCh():
			r.packets <- p
		case data := <-packets: // From is a placeholder: memberlist responds to the address inside the packet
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
		return sent, nil // ignore the error of the direct send, which a local firewall may have rejected
	}
	return sent, err
}

func (r *relayTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	incarnation := incarnationIn(to.Name)
	if incarnation == 0 {
		last, _, _ := r.table.lastMemberAt(to.Addr)
		incarnation = last.Boot
	}
	if incarnation == 0 { // an unknown seed: other members can forward only to a known incarnation, so dial directly
		return r.NodeAwareTransport.DialAddressTimeout(to, timeout)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.relay.DialGossip(ctx, incarnation, to.Addr)
}
