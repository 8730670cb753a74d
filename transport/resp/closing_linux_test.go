package resp

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
)

func TestCloseAnswersTheNextTransaction(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w := r.dial(trusted)
		synctest.Wait()
		go r.Close(context.Background())
		time.Sleep(lastCommand / 2)
		begin, got := time.Now(), ""
		for _, command := range []string{"MULTI", "DISCARD"} {
			w.Send(command + "\n")
			got += w.Next()
		}
		got += w.Next()
		if got != "+OK+OKEOF" || time.Since(begin) != pipelineGap {
			t.Errorf("got %s after %v", got, time.Since(begin))
		}
	})
}

// A pipeline arrives in pieces, which may end between two commands or within one.
func TestCloseAnswersTheWholePipeline(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w := r.dial(trusted)
		synctest.Wait()
		go r.Close(context.Background())
		time.Sleep(lastCommand / 2)
		go func() {
			for _, piece := range []string{"PING\n", "PING\nPI", "NG\n", "PING\n"} {
				w.Send(piece)
				time.Sleep(pipelineGap / 2)
			}
		}()
		for i, want := range []string{"+PONG", "+PONG", "+PONG", "+PONG", "EOF"} {
			if got := w.Next(); got != want {
				t.Fatalf("reply %d is %s, want %s", i+1, got, want)
			}
		}
	})
}

// A client that has read the last reply finds its connection closed, however soon it looks.
func TestEndArrivesWithTheLastReply(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for range 200 {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		socket, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		c, sent := &conn{net: socket}, make(chan struct{})
		c.out.bytes = []byte("+PONG\r\n")
		go func() { c.sendLast(socket); close(sent) }()
		got, closed := redistest.NewWire(t, client).Next(), nonblock.PeerClosed(client)
		<-sent
		client.Close()
		socket.Close()
		if got != "+PONG" || !closed {
			t.Fatalf("got %s, and the connection is closed: %t", got, closed)
		}
	}
}
