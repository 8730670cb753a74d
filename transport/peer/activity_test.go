package peer

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

func TestInquire(t *testing.T) {
	want := report.Report{
		Version: "v1.2.3", Partitions: 7,
		Limits:  []report.Limit{{Name: "api", Allowed: []int{1, 2}, Denied: []int{0, 3}, Degraded: []int{0, 0}}},
		Latency: [][]int{nil, {1, 2}},
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(ServerConfig{ID: "b", Boot: 7, Report: func(limit string) report.Report {
		if limit != "" {
			return report.Report{Denied: []node.DeniedKey{{Limit: limit, Key: "\x00<b>", Denied: 4}}}
		}
		return want
	}})
	s.Start(l)
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	p := pool(t, 4)
	of := members.Member{ID: "b", Boot: 7, Peer: l.Addr().String(), Protocol: 4}
	if got, err := p.Inquire(t.Context(), of, ""); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the report is %+v, %v, want %+v", got, err, want)
	}
	got, err := p.Inquire(t.Context(), of, "api")
	if err != nil || len(got.Denied) != 1 || got.Denied[0] != (node.DeniedKey{Limit: "api", Key: "\x00<b>", Denied: 4}) {
		t.Errorf("the keys that api has denied are %+v, %v", got.Denied, err)
	}
	other, old := of, of
	other.Boot = 8
	if _, err := p.Inquire(t.Context(), other, ""); !errors.Is(err, errOtherIncarnation) {
		t.Errorf("for another boot the error is %v, want %v", err, errOtherIncarnation)
	}
	old.Protocol = 3
	if _, err := p.Inquire(t.Context(), old, ""); !errors.Is(err, report.ErrTooOld) {
		t.Errorf("for an old node the error is %v, want %v", err, report.ErrTooOld)
	}
}

// A node without reports ends the connection, and one that sends nonsense gets an error.
func TestInquireOfAStranger(t *testing.T) {
	_, silent := serve(t, 7, "127.0.0.1:0", &decider{})
	p := pool(t, 4)
	if _, err := p.Inquire(t.Context(), members.Member{ID: "b", Boot: 7, Peer: silent.Addr, Protocol: 4}, ""); err == nil {
		t.Error("a node without reports has told something")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		c := newFramedConn(conn, nil)
		var hello peerv1.Hello
		var asked peerv1.Inquiry
		if c.receive(&hello) == nil && c.Send(&peerv1.Hello{Id: "b", Boot: 7}) == nil && c.receive(&asked) == nil {
			_ = c.Send(&peerv1.Report{Json: []byte(`{"limits":7}`)})
		}
	}()
	_, err = p.Inquire(t.Context(), members.Member{ID: "b", Boot: 7, Peer: l.Addr().String(), Protocol: 4}, "")
	if err == nil || !strings.Contains(err.Error(), "read report") {
		t.Errorf("the error is %v, want one about the report", err)
	}
}

// A stalled node accepts connections, but does not respond.
func TestInquireWithoutAnAnswer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = pool(t, 4).Inquire(t.Context(), members.Member{ID: "b", Boot: 7, Peer: l.Addr().String(), Protocol: 4}, "")
	if !errors.Is(err, errNoAnswer) {
		t.Errorf("the error is %v, want %v", err, errNoAnswer)
	}
}
