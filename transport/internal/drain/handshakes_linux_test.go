package drain

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

func TestStopHandshakesKeepsTheQueue(t *testing.T) {
	var plain net.ListenConfig
	plain.SetMultipathTCP(false)
	l, err := plain.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	queued, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	StopHandshakes(l)
	_, err = net.DialTimeout("tcp", l.Addr().String(), 200*time.Millisecond)
	if late, ok := errors.AsType[net.Error](err); !ok || !late.Timeout() {
		t.Errorf("a later connection got %v, expected no response", err)
	}
	_, _ = io.WriteString(queued, "request")
	_ = queued.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if got, err := io.ReadAll(accepted); string(got) != "request" {
		t.Errorf("the queued connection has %q, error %v", got, err)
	}
}
