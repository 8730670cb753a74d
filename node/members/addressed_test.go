package members

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/tokenring/tokenring/internal/protocol"
)

// A message for one boot is read by no other one, also if its sender does not know that boot.
func TestAddressed(t *testing.T) {
	var r record
	r.init(meta{Boot: 1})
	mine, other := &addressed{boot: 2}, &addressed{boot: 3}
	head := func(name string) string { return string(r.headFor(name)) }
	if got := head(nameOf("b", 2)); got != "" {
		t.Errorf("a node that has heard of nobody begins a packet with %q", got)
	}
	r.others[nameOf("c", 4)] = entry{Member: Member{Boot: 4, Protocol: protocol.AddressedGossip}}
	if got := head("told"); got != "" {
		t.Errorf("a packet for no boot begins with %q", got)
	}
	packet := head(nameOf("b", 2)) + "news"
	if got := mine.opened([]byte(packet)); string(got) != "news" {
		t.Errorf("its receiver gets %q", got)
	}
	if got := other.opened([]byte(packet)); got != nil {
		t.Errorf("another boot gets %q", got)
	}
	if got := other.opened([]byte("plain")); string(got) != "plain" {
		t.Errorf("a packet for no boot is %q", got)
	}
	for _, c := range []struct {
		to   *addressed
		sent string
		want string
	}{{mine, packet, "news"}, {other, packet, ""}, {other, "plain", "plain"}, {mine, packet[:5], ""}} {
		for _, sent := range []io.Reader{strings.NewReader(c.sent), iotest.OneByteReader(strings.NewReader(c.sent))} {
			got, err := io.ReadAll(c.to.openStream(sentBytes{Reader: sent}))
			if string(got) != c.want || (err != nil) != (c.want == "") {
				t.Errorf("boot %d reads %q of %q, %v, want %q", c.to.boot, got, c.sent, err, c.want)
			}
		}
	}
	r.others[nameOf("d", 5)] = entry{Member: Member{Boot: 5, Protocol: protocol.AddressedGossip - 1}}
	for _, name := range []string{nameOf("b", 2), nameOf("d", 5)} {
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
