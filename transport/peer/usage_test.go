package peer

import (
	"context"
	"errors"
	"math"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/usage"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

type usageFunc func(usage.Request) (usage.Response, error)

func (f usageFunc) Read(r usage.Request) (usage.Response, error) { return f(r) }

// The largest request and the response with the most rows arrive unchanged. An older node gets no request.
func TestUsage(t *testing.T) {
	req := usage.Request{
		Filter: usage.Filter{UsageQuery: bucket.UsageQuery{Name: "api", Previous: true, Keep: time.Hour}, Secret: true},
		Since:  5, After: strings.Repeat("\xff", bucket.MaxKeyBytes), Bytes: usage.MaxPageBytes,
	}
	for p := range ring.Partitions {
		req.Partitions = append(req.Partitions, p)
	}
	rows := make([]bucket.KeyUsage, usage.MaxPageBytes/100)
	for i := range rows {
		rows[i] = bucket.KeyUsage{Key: string(rune(i)), Used: math.MaxInt64, Begin: int64(i), End: math.MaxInt64}
	}
	resp := usage.Response{
		Parts:         []usage.Part{{Rows: rows[:2]}, {Rows: rows[:0], Away: true}, {Rows: rows[2:], Cut: true}},
		BelowMinNodes: true, Evicted: true, Lost: true,
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	received := make(chan usage.Request, 2)
	s := NewServer(ServerConfig{ID: "b", Boot: 7, Decider: &decider{}, Usage: usageFunc(func(r usage.Request) (usage.Response, error) {
		received <- r
		return resp, nil
	})})
	s.Start(l)
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	to := node.Peer{ID: "b", Boot: 7, Addr: l.Addr().String()}
	p := pool(t, protocol.UsageReports, to)
	if got, err := p.Usage(t.Context(), 7, req); err != nil || !reflect.DeepEqual(got, resp) || !reflect.DeepEqual(<-received, req) {
		t.Errorf("the request or the response has changed: %v", err)
	}
	if _, err := p.Usage(t.Context(), 8, req); !errors.Is(err, node.ErrDown) || p.ID(8) != "" || p.ID(7) != "b" {
		t.Errorf("for an unknown boot the error is %v", err)
	}
	if _, err := pool(t, protocol.UsageReports-1, to).Usage(t.Context(), 7, req); !errors.Is(err, usage.ErrTooOld) || len(received) > 0 {
		t.Errorf("for an old node the error is %v, and it got %d requests", err, len(received))
	}
}

func TestMalformedUsage(t *testing.T) {
	req := usage.Request{Partitions: []int{1, 2}}
	for name, damage := range map[string]func(*peerv1.UsageResponse){
		"":                    func(*peerv1.UsageResponse) {},
		"empty":               func(w *peerv1.UsageResponse) { w.Reset() },
		"a partition too few": func(w *peerv1.UsageResponse) { w.Counts, w.Away = w.Counts[:1], w.Away[:1] },
		"one too many":        func(w *peerv1.UsageResponse) { w.Counts, w.Away = append(w.Counts, 0), append(w.Away, false) },
		"short column":        func(w *peerv1.UsageResponse) { w.EndsUnixNs = nil },
		"too many rows":       func(w *peerv1.UsageResponse) { w.Counts = []uint32{2, math.MaxUint32} },
		"long key":            func(w *peerv1.UsageResponse) { w.Sizes[0]++ },
		"no progress":         func(w *peerv1.UsageResponse) { w.Reset(); w.Counts, w.Away, w.Cut = []uint32{0}, []bool{false}, true },
	} {
		w := usageToWire(&usage.Response{Parts: []usage.Part{{Rows: []bucket.KeyUsage{{Key: "k"}}}, {}}})
		damage(w)
		if _, err := usageFromWire(w, &req); (err == nil) != (name == "") {
			t.Errorf("%q: the error is %v", name, err)
		}
	}
}
