//go:build linux

package clients

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A wire passes TCP connections to the port of a node that a driver uses. It can hold back either direction.
type wire struct {
	addr                string
	requests, responses sync.RWMutex // locked while they are held back
	delay               atomic.Int64 // of each response
	conns               atomic.Int64 // that it has accepted
	cut                 func()       // ends its connections, and refuses new ones
}

func startWire(t *testing.T, d *driver, n *harness.Node, addr string) *wire {
	l, err := net.Listen("tcp", addr)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	w, port := &wire{addr: l.Addr().String()}, strings.TrimPrefix(d.urls(n)[0], "http://")
	life, end := context.WithCancel(t.Context())
	w.cut = func() { l.Close(); end() }
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			far, err := net.Dial("tcp", port)
			if err != nil {
				near.Close()
				continue
			}
			w.conns.Add(1)
			context.AfterFunc(life, func() { near.Close(); far.Close() })
			go pass(near, far, &w.requests, new(atomic.Int64))
			go pass(far, near, &w.responses, &w.delay)
		}
	}()
	return w
}

func pass(from, to net.Conn, gate *sync.RWMutex, delay *atomic.Int64) {
	defer func() { _ = to.(*net.TCPConn).CloseWrite() }() // it may be closed
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		time.Sleep(time.Duration(delay.Load()))
		gate.RLock()
		_, failed := to.Write(buffer[:n])
		gate.RUnlock()
		if err != nil || failed != nil {
			return
		}
	}
}

// hold holds back one direction of a wire until the returned function is called, or the test ends.
func hold(t *testing.T, direction *sync.RWMutex) (resume func()) {
	direction.Lock()
	resume = sync.OnceFunc(direction.Unlock)
	t.Cleanup(resume)
	return resume
}

// connectAt returns a client of some addresses, each a host and a port.
func (d *driver) connectAt(policy string, timeout time.Duration, addrs ...string) client {
	for i := range addrs {
		if d.name != "go" {
			addrs[i] = "http://" + addrs[i]
		}
	}
	return d.connectWith(command{Policy: policy, TimeoutMS: timeout.Milliseconds(), URLs: addrs})
}

// startLosing returns the address of a load balancer that never responds to a check of a key that ends with "lost".
func startLosing(t *testing.T, d *driver, n *harness.Node) string {
	if d.name != "go" {
		return startBalancer(t, n).Listener.Addr().String()
	}
	conn, err := grpc.NewClient(n.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := grpc.NewServer()
	tokenringv1.RegisterRateLimitServiceServer(s, losingStream{node: tokenringv1.NewRateLimitServiceClient(conn)})
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { s.Stop(); conn.Close() })
	return l.Addr().String()
}

type losingStream struct {
	tokenringv1.UnimplementedRateLimitServiceServer
	node tokenringv1.RateLimitServiceClient
}

func (l losingStream) CheckStream(s grpc.BidiStreamingServer[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse]) error {
	for {
		batch, err := s.Recv()
		if err != nil {
			return err
		}
		var passed tokenringv1.CheckBatchRequest
		for _, c := range batch.Checks {
			if !strings.HasSuffix(c.GetKey(), "lost") {
				passed.Checks = append(passed.Checks, c)
			}
		}
		responses, err := l.node.CheckBatch(s.Context(), &passed)
		if err == nil && len(responses.Results) > 0 {
			err = s.Send(responses)
		}
		if err != nil {
			return err
		}
	}
}

// The drivers resolve this name to these addresses.
const severalNodes = "nodes.test"

var severalAddresses = []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}

// resolveInProcess does that for the Go driver.
func resolveInProcess(t *testing.T) {
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_ = answerQuery(far) // the lookup then fails
		}()
		return near, nil
	}}
}

// answerQuery speaks DNS as over TCP, where a message follows its length.
func answerQuery(conn net.Conn) error {
	var size uint16
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return err
	}
	query, m := make([]byte, size), new(dnsmessage.Message)
	if _, err := io.ReadFull(conn, query); err != nil {
		return err
	}
	if err := m.Unpack(query); err != nil {
		return err
	}
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	if q := m.Questions[0]; q.Type == dnsmessage.TypeA && q.Name.String() == severalNodes+"." {
		for _, ip := range severalAddresses {
			header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: netip.MustParseAddr(ip).As4()}})
		}
	}
	response, err := m.Pack()
	if err == nil {
		_, err = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
	}
	return err
}
