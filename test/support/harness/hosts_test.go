package harness_test

import (
	"context"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// Packets to another host arrive after the delay that was set, and without it after Heal.
func TestDelay(t *testing.T) {
	harness.NeedHosts(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Hosts: true, Flags: []string{"--forward-timeout", "5s"}})
	c.WaitSettled(false)
	nodes := c.Nodes()
	forwarded := func() time.Duration {
		for i := 0; ; i++ {
			begin, burst := time.Now(), int64(9)
			a, err := nodes[0].Check(context.Background(), harness.Check{Key: string(rune('a' + i%26)), Rate: "1/s", Burst: &burst})
			if err != nil || a.Degraded {
				t.Fatalf("%+v, %v", a, err)
			}
			if a.Node == nodes[1].ID {
				return time.Since(begin)
			}
		}
	}
	const by = 100 * time.Millisecond
	c.Delay(by, nodes[:1], nodes[1:])
	if took := forwarded(); took < by {
		t.Errorf("an answer took %v, want %v at least", took, by)
	}
	c.Heal()
	for start := time.Now(); forwarded() >= by; {
		if time.Since(start) > harness.Slow {
			t.Fatal("answers are still late")
		}
	}
}
