package members

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/wait"
)

// In a small cluster, all nodes ask for a missing member. In a large one, a few do.
func TestFewAskTheMissing(t *testing.T) {
	for _, nodes := range []int{1, 3, 10, 100, 1000} {
		asked := 0
		for range nodes {
			var missing []string
			for i := range 20 {
				missing = append(missing, fmt.Sprint(i))
			}
			asked += len(sampleTargets(missing, nodes))
		}
		want := min(nodes, fanout)
		if each := float64(asked) / 20; nodes <= fanout && each != float64(want) || each < float64(want)/2 || each > 2*float64(want) {
			t.Errorf("%d nodes: each missing one is asked by %.1f, want about %d", nodes, each, want)
		}
	}
}

// The address of a service may lead back to the only node behind it. Then that node has not met its cluster.
func TestSeedThatLeadsBack(t *testing.T) {
	t.Parallel()
	service, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()
	addr := addressOf(t)
	go func() {
		for {
			from, err := service.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", addr)
			if err != nil {
				from.Close()
				continue
			}
			for _, c := range [][2]net.Conn{{from, to}, {to, from}} {
				go func() {
					io.Copy(c[0], c[1])
					c[0].Close()
				}()
			}
		}
	}()
	a := start(t, Config{ID: "a", Bind: addr, Seeds: []string{service.Addr().String()}})
	wait.For(t, slow, "an active node", a.active)
	// Only the latest attempt is reported, and on a busy machine one may time out.
	wait.For(t, slow, "the node to report that its seed leads back to it", func() bool {
		return strings.Contains(a.SeedFailures(), errSelfAddress.Error())
	})
	if !a.Alone() {
		t.Error("the node counts an exchange with itself as having met its cluster")
	}
}
