package client

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// A fakeNode ignores pause_ms, as older nodes do.
func TestPauseAtAnOlderNode(t *testing.T) {
	old := &fakeNode{name: "old"}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), old)
	for name, c := range map[string]*Client{"remote": start(t, patient(addr)), "local": NewLocal(old, Config{})} {
		for _, check := range []Check{{}, {Limits: []string{"api", "quota"}}} {
			check.Pause = time.Second
			if a, err := c.Check(t.Context(), check); !hasCode(err, unimplemented) || a.Allowed || old.spent.Load() != 0 {
				t.Errorf("%s, %+v: %+v, %v, and the node took %d tokens", name, check, a, err, old.spent.Load())
			}
		}
	}
}

func TestPauseGoesToAnotherNode(t *testing.T) {
	for _, first := range []string{"too old", "stalled"} {
		synctest.Test(t, func(t *testing.T) {
			a, b := &fakeNode{name: "a", pauses: first == "stalled"}, &fakeNode{name: "b", pauses: true}
			c := startPair(t, a, b, Config{})
			synctest.Wait()
			if first == "stalled" {
				defer a.stall()()
			}
			for range 2 { // the nodes take turns
				if got, err := c.Pause(t.Context(), "quota", "k", time.Second); err != nil || got.Node != "b" || got.PausedFor != time.Second {
					t.Errorf("one node is %s: %+v, %v", first, got, err)
				}
			}
			if a.messages.Load() == 0 {
				t.Errorf("the node that is %s was not called", first)
			}
		})
	}
}

// Neither a response that was on its way when the pause began, nor a node that fails open, ends a known pause.
func TestOnlyTheOwnerEndsAKnownPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := tenPerSecond()
		open.Degraded, open.ResetAfterMs = true, 0
		c, checks := NewLocal(fixedNode{open}, Config{}), []Check{{Limit: "api", Key: "k"}}
		before := time.Now()
		time.Sleep(time.Second)
		c.pauses.learn(checks, []Answer{{Node: "a", PausedFor: time.Minute}}, time.Now())
		c.pauses.learn(checks, []Answer{{Node: "a", Allowed: true}}, before)
		if took := timeOf(t, c, "k"); took != time.Minute+400*time.Millisecond {
			t.Errorf("five waits took %v, expected the pause and then 10 per second", took)
		}
	})
}

func TestDegradedPauseIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewLocal(fixedNode{&tokenringv1.CheckResponse{Node: "a", Allowed: true, Degraded: true, CanPause: true}}, Config{})
		paused, err := c.Pause(t.Context(), "api", "k", time.Minute)
		if a, _ := c.Allow(t.Context(), "api", "k"); err != nil || paused.PausedFor != time.Minute || a.Allowed || a.RetryAfter != time.Minute {
			t.Errorf("%+v, %v, and then %+v", paused, err, a)
		}
	})
}

func TestPausesAndColocationsAreBounded(t *testing.T) {
	c := NewLocal(fixedNode{&tokenringv1.CheckResponse{Node: "a", PausedForMs: 1000}}, Config{})
	r := routes{colocations: map[string]string{}}
	for i := range mostPauses + 10 {
		if _, err := c.Allow(t.Context(), "api", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range mostColocations {
		r.colocations[fmt.Sprint(i)] = "api"
	}
	r.setColocation("new", "api")
	if len(c.pauses.known) != mostPauses || len(r.colocations) != mostColocations || r.placementOf("new") != "api" {
		t.Errorf("%d pauses and %d colocations are remembered", len(c.pauses.known), len(r.colocations))
	}
}
