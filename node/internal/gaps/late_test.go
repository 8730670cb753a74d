package gaps

import (
	"testing"
	"time"
)

func TestGapsOfLateUsage(t *testing.T) {
	const old = 20 * time.Second
	// deliver lets c pay a debt to b, and send that to a.
	deliver := func(n *trio, at float64, age time.Duration) {
		n.beat(at, n.a, n.b, n.c)
		n.c.Delivered(bootB, age)
		n.beat(at, n.a, n.c)
	}
	crashAfter := func(n *trio, lastStatus float64) {
		n.beat(lastStatus, n.a, n.b, n.c)
		n.crash(bootB)
	}
	expectStories(t, map[string]story{
		"no failure":                 {func(n *trio) { deliver(n, 101, old) }, ""},
		"a crash at once":            {func(n *trio) { deliver(n, 101, old); n.crash(bootB) }, "b lost 79-102"},
		"a recent debt":              {func(n *trio) { deliver(n, 101, time.Second); n.crash(bootB) }, "b crash 99-102"},
		"within the replication lag": {func(n *trio) { deliver(n, 101, old); crashAfter(n, 101.9) }, "b lost 79-102.9"},
		"after the replication lag":  {func(n *trio) { deliver(n, 101, old); crashAfter(n, 102.1) }, "b crash 100.1-103.1"},
		"silence":                    {func(n *trio) { deliver(n, 101, old); n.cut(bootB) }, "b silent 79-0"},
		"a handover":                 {func(n *trio) { deliver(n, 101, old); n.send(n.b, Status{Stopped: true}, n.a) }, ""},
		"a disk from before": {func(n *trio) {
			deliver(n, 101, old)
			n.crash(bootB)
			n.restart(notes(saved(n.b)), n.a, n.c)
		}, "b lost 79-102"},
		"a disk from afterwards": {func(n *trio) {
			deliver(n, 101, old)
			crashAfter(n, 101.1)
			n.restart(notes(saved(n.b)), n.a, n.c)
		}, "b crash 99.1-102.1"},
		"a recent debt soon after an old one": {func(n *trio) {
			deliver(n, 101, old)
			deliver(n, 101.5, time.Second)
			n.crash(bootB)
		}, "b lost 79-102.5"},
		"a recent debt long after an old one": {func(n *trio) {
			deliver(n, 101, old)
			deliver(n, 110, time.Second)
			n.crash(bootB)
		}, "b crash 108-111"},
		"the debtor's clock is behind": {func(n *trio) {
			n.ahead[bootC] = -5 * second
			deliver(n, 101, old)
			n.crash(bootB)
		}, "b lost 79-102"},
		"a receiver of 72a1f5d": {func(n *trio) {
			if err := n.a.Receive([]byte(`{"from":11,"runs":[{"b":11,"i":"old","a":1,"t":100000000000,"p":1,"k":[1]}]}`)); err != nil {
				n.t.Fatal(err)
			}
			n.a.Delivered(11, old)
			n.crash(11)
		}, "old lost 78-101"},
	})
}
