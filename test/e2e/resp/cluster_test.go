package resp

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// forKeys repeats lines for so many keys that each node holds some. KEY stands for the key.
func forKeys(lines ...string) (all []string) {
	for i := range 50 {
		for _, line := range lines {
			all = append(all, strings.ReplaceAll(line, "KEY", fmt.Sprint("key-", i)))
		}
	}
	return all
}

func TestTwentyOfAHundred(t *testing.T) {
	nodes := harness.Start(t, config(3)).Nodes()
	var allowed, denied atomic.Int64
	var callers sync.WaitGroup
	start := make(chan struct{})
	for i := range 100 {
		w := dial(t, nodes[i%len(nodes)])
		callers.Go(func() {
			<-start
			if got := w.Do("CL.THROTTLE k 19 1 3600")[0]; strings.HasPrefix(got, "[0 20 ") {
				allowed.Add(1)
			} else if strings.HasPrefix(got, "[1 20 0 ") {
				denied.Add(1)
			}
		})
	}
	close(start)
	if callers.Wait(); allowed.Load() != 20 || denied.Load() != 80 {
		t.Errorf("%d were allowed and %d denied", allowed.Load(), denied.Load())
	}
}

func TestOneMessageToEachNode(t *testing.T) {
	c := harness.Start(t, config(3))
	c.WaitSettled(true)
	n := c.Nodes()[0]
	dial(t, n).Expect(forKeys("CL.THROTTLE KEY 0 1 3600 -> [0 …", "CL.THROTTLE KEY 0 1 3600 -> [1 …", "DEL KEY -> 1", "CL.THROTTLE KEY 0 1 3600 -> [0 …")...)
	for _, other := range c.Nodes()[1:] {
		if got := n.Metric(fmt.Sprintf(`tokenring_forwards_total{peer=%q,result="answered"}`, other.ID)); got != 1 {
			t.Errorf("%s was asked %v times for a pipeline of 200 commands", other.ID, got)
		}
	}
}
