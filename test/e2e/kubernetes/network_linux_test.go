package kubernetes

import (
	"net"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/tokenring/tokenring/test/internal/netns"
)

// outside is the address of clients and of the DNS server. Pods have others of the same network.
const outside = "10.78.0.254"

// serveDNS answers with the addresses of pods for the full name of their Service, and knows no other name.
func serveDNS(t *testing.T, network netns.Namespace, service string, pods func() []string) {
	t.Helper()
	var socket net.PacketConn
	if err := network.Do(func() (err error) {
		socket, err = net.ListenPacket("udp", outside+":53")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	go func() {
		query := make([]byte, 512)
		for {
			n, from, err := socket.ReadFrom(query)
			if err != nil {
				return // the test has ended
			}
			if reply := answer(query[:n], service, pods()); reply != nil {
				_, _ = socket.WriteTo(reply, from) // a lost answer is asked for again
			}
		}
	}()
}

func answer(query []byte, service string, pods []string) []byte {
	var m dnsmessage.Message
	if m.Unpack(query) != nil || len(m.Questions) != 1 {
		return nil
	}
	q := m.Questions[0]
	m.Response, m.Additionals = true, nil
	if !strings.EqualFold(q.Name.String(), service) || len(pods) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	} else if q.Type == dnsmessage.TypeA {
		for _, addr := range pods {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 5},
				Body:   &dnsmessage.AResource{A: [4]byte(net.ParseIP(addr).To4())},
			})
		}
	}
	reply, err := m.Pack()
	if err != nil {
		return nil
	}
	return reply
}
