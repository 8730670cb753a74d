package members

import (
	"crypto/rand"
	"encoding/base64"
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A message for one boot is read by no other one, also if its sender does not know that boot.
func TestAddressed(t *testing.T) {
	var r memberTable
	r.init(meta{Incarnation: 1})
	mine, other := &addressedTransport{incarnation: 2}, &addressedTransport{incarnation: 3}
	head := func(name string) string { return string(r.headerFor(name)) }
	if got := head(memberlistName("b", 2)); got != "" {
		t.Errorf("a node that has heard of nobody begins a packet with %q", got)
	}
	r.others[memberlistName("c", 4)] = entry{Member: Member{Boot: 4, Protocol: protocol.AddressedGossip}}
	if got := head("told"); got != "" {
		t.Errorf("a packet for no boot begins with %q", got)
	}
	packet := head(memberlistName("b", 2)) + "news"
	if got := mine.stripHeader([]byte(packet)); string(got) != "news" {
		t.Errorf("its receiver gets %q", got)
	}
	if got := other.stripHeader([]byte(packet)); got != nil {
		t.Errorf("another boot gets %q", got)
	}
	if got := other.stripHeader([]byte("plain")); string(got) != "plain" {
		t.Errorf("a packet for no boot is %q", got)
	}
	for _, c := range []struct {
		to   *addressedTransport
		sent string
		want string
	}{{mine, packet, "news"}, {other, packet, ""}, {other, "plain", "plain"}, {mine, packet[:5], ""}} {
		for _, sent := range []io.Reader{strings.NewReader(c.sent), iotest.OneByteReader(strings.NewReader(c.sent))} {
			got, err := io.ReadAll(c.to.wrapInbound(sentBytes{Reader: sent}))
			if string(got) != c.want || (err != nil) != (c.want == "") {
				t.Errorf("boot %d reads %q of %q, %v, want %q", c.to.incarnation, got, c.sent, err, c.want)
			}
		}
	}
	r.others[memberlistName("d", 5)] = entry{Member: Member{Boot: 5, Protocol: protocol.AddressedGossip - 1}}
	for _, name := range []string{memberlistName("b", 2), memberlistName("d", 5)} {
		if got := head(name); got != "" {
			t.Errorf("beside an old member, a packet for %s begins with %q", name, got)
		}
	}
}

type sentBytes struct {
	net.Conn
	io.Reader
}

func (s sentBytes) Read(into []byte) (int, error) { return s.Reader.Read(into) }

func newKeyring(t *testing.T) *Keyring {
	t.Helper()
	key := make([]byte, 32)
	rand.Read(key)
	k, err := ParseKeyring([]byte(base64.StdEncoding.EncodeToString(key)))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// A node that accepts plain text is in one cluster with nodes that have keys and with nodes that have none.
// Each of them can be the seed of another one.
func TestMixedGossip(t *testing.T) {
	keys := newKeyring(t)
	both := start(t, Config{ID: "both", Keyring: keys, AcceptPlain: true})
	plain := start(t, Config{ID: "plain", Seeds: []string{both.Gossip()}})
	wait.For(t, slow, "a node without keys to join", func() bool { return plain.sees("both", Active) && both.sees("plain", Active) })
	later := start(t, Config{ID: "later", Keyring: keys, AcceptPlain: true, Seeds: []string{plain.Gossip()}})
	wait.For(t, slow, "a node with keys to join by one that has none", func() bool {
		return later.sees("both", Active) && later.sees("plain", Active) && both.sees("later", Active) && plain.sees("later", Active)
	})
	if err := plain.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	strict := start(t, Config{ID: "strict", Keyring: keys, Seeds: []string{both.Gossip()}})
	wait.For(t, slow, "a node that refuses plain text to join", func() bool {
		return strict.sees("both", Active) && strict.sees("later", Active) && both.sees("strict", Active) && later.sees("strict", Active)
	})
}
