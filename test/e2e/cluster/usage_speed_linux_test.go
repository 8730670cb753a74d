//go:build speed

package cluster

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A million keys on three nodes are exported in each format, while checks go on. Before each export, the same load runs
// without one. The p99 is compared over all three, since one garbage collection can decide that of a few seconds.
func TestUsageOfAMillionKeys(t *testing.T) {
	const keys, mostMemory = 1_000_000, 64e6
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits: [{name: api, quota: 1000000/876000h}]"})
	fill(t, c, "api", keys)
	c.WaitSettled(true)
	p99 := func(took []time.Duration) time.Duration {
		slices.Sort(took)
		return fixture.Quantile(took, 0.99).Round(time.Microsecond)
	}
	checksDuring := func(do func()) (took []time.Duration) {
		l := fixture.StartPacedLoad(t, 20, 10*time.Millisecond, c.Nodes(), func(client, i int) harness.Check {
			return harness.Check{Limit: "api", Key: strconv.Itoa((client*31_337 + i*7919) % keys)}
		})
		do()
		for _, s := range l.End() {
			took = append(took, s.Took)
			if s.Err != nil || s.Answer.Degraded {
				t.Fatalf("a caller of %s got %+v, %v", s.Asked, s.Answer, s.Err)
			}
		}
		return took
	}
	n := c.Nodes()[0]
	checksDuring(func() { time.Sleep(7 * time.Second) }) // what follows the fill would raise the first p99 without an export
	var allBefore, allDuring []time.Duration
	fastest := time.Hour
	for format, otherLines := range map[string]int{"text": 1, "csv": 1, "json": 2} {
		before := checksDuring(func() { time.Sleep(7 * time.Second) })
		var e measuredExport
		nodeBefore := n.Metric("process_resident_memory_bytes")
		during := checksDuring(func() { e.run(t, n, format) })
		nodeAfter := n.Metric("process_resident_memory_bytes")
		t.Logf("%s: %v, command %.0f MB, node from %.0f to %.0f MB, p99 of checks from %v to %v", format, e.took.Round(time.Millisecond),
			e.memory/1e6, nodeBefore/1e6, nodeAfter/1e6, p99(before), p99(during))
		allBefore, allDuring = append(allBefore, before...), append(allDuring, during...)
		if e.lines != keys+otherLines || e.memory > mostMemory || nodeAfter > nodeBefore+mostMemory {
			t.Errorf("%s: %d lines, or too much memory", format, e.lines)
		}
		fastest = min(fastest, e.took)
		if e.took > 10*time.Second {
			speed.Errorf(t, "%s: expected at most 10 s", format)
		}
	}
	var above measuredExport
	during := checksDuring(func() { above.run(t, n, "csv", "--above", "80") })
	t.Logf("--above 80: %v, p99 of checks %v", above.took.Round(time.Millisecond), p99(during))
	if above.took > fastest {
		speed.Errorf(t, "--above takes longer than a full report")
	}
	allDuring = append(allDuring, during...)
	t.Logf("in all: p99 of checks from %v to %v", p99(allBefore), p99(allDuring))
	if p99(allDuring) > 2*p99(allBefore) {
		speed.Errorf(t, "exports more than double the p99 of checks")
	}
}

// A measuredExport is a run of the command, and its standard output.
type measuredExport struct {
	lines  int
	took   time.Duration
	memory float64 // peak resident bytes
}

func (e *measuredExport) Write(b []byte) (int, error) {
	e.lines += bytes.Count(b, []byte("\n"))
	return len(b), nil
}

func (e *measuredExport) run(t *testing.T, n *harness.Node, format string, flags ...string) {
	cmd := exec.Command(harness.Binary(t), append([]string{"usage", "api", "-o", format, "--admin", n.Admin}, flags...)...)
	cmd.Stdout, cmd.Stderr = e, os.Stderr
	begin := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			if e.took = time.Since(begin); err != nil {
				t.Fatal(err)
			}
			return
		case <-time.After(100 * time.Millisecond):
			// The peak that Wait reports includes the memory of this process before the exec.
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
			if _, peak, found := strings.Cut(string(status), "VmHWM:"); found {
				kilobytes, _ := strconv.ParseFloat(strings.Fields(peak)[0], 64)
				e.memory = kilobytes * 1024
			}
		}
	}
}
