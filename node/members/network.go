package members

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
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
			port = t.GetAutoBindPort()
			a := newAddressed(withRelay(t, m.config.Relay, &m.record), &m.record)
			if m.config.Keyring == nil || !m.config.AcceptPlain {
				return network{boundStreams(a, settings.EncryptionEnabled(), a.openStream), &m.record}, port, nil
			}
			both := mixed{keys: m.config.Keyring.ring, record: &m.record}
			answered := both.answered // a copy with the keys alone: streams may come while the next line writes to both
			both.NodeAwareTransport = boundStreams(a, false, func(conn net.Conn) net.Conn { return answered(a.openStream(conn)) })
			return network{both, &m.record}, port, nil
		}
		if port != 0 || i == attempts {
			return network{}, 0, err
		}
	}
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
