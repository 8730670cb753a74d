package node

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// Some keys are denied often, among a flood of others that are denied once. They are found, and the
// flood takes no more memory.
func TestTopDeniedFindsKeysInAFlood(t *testing.T) {
	var top topKeyTracker
	for i := range 100_000 {
		top.add(fmt.Sprint("once-", i))
		if i%10 == 0 {
			top.add("often")
		}
		if i%20 == 0 {
			top.add("half as often")
		}
	}
	got := MostDenied(top.list("api", nil), 2)
	if got[0].Key != "often" || got[1].Key != "half as often" {
		t.Fatalf("the keys denied most are %v", got)
	}
	if got[0].Denied > 10_000 || got[0].Denied < 9000 || got[1].Denied > 5000 || got[1].Denied < 4000 {
		t.Errorf("the counts are %v, want up to 10000 and 5000, and not much less", got)
	}
	if len(top.current.entries) != maxTopKeys || len(top.current.index) != maxTopKeys {
		t.Errorf("%d and %d keys are kept, want %d", len(top.current.entries), len(top.current.index), maxTopKeys)
	}
}

func TestTopDeniedForgets(t *testing.T) {
	var top topKeyTracker
	top.add("a")
	top.add("a")
	top.rotate()
	top.add("a")
	top.add("b")
	if got, want := MostDenied(top.list("api", nil), 9), []DeniedKey{{"api", "a", 3}, {"api", "b", 1}}; !reflect.DeepEqual(got, want) {
		t.Errorf("in two turns: %v, want %v", got, want)
	}
	top.rotate()
	top.rotate()
	if got := top.list("api", nil); len(got) > 0 {
		t.Errorf("after two more turns: %v, want none", got)
	}
}

// A limit keeps its counts when others change, and loses them with its deletion.
func TestTopDeniedOfANode(t *testing.T) {
	set := func(text string) *limits.Set {
		t.Helper()
		s, err := limits.Parse([]byte("limits: ["+text+"]"), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	n := New(Config{ID: "node-1", Boot: 1, Limits: set("{name: api, rate: 0, burst: 0}, {name: other, rate: 0, burst: 0}")})
	deny := func(limit, key string, times int) {
		checks, answers := make([]Check, times), make([]Answer, times)
		for i := range checks {
			checks[i] = Check{Limit: limit, Key: key, Cost: 1}
		}
		n.Check(context.Background(), 0, checks, answers)
	}
	deny("api", "x", 2)
	deny("other", "y", 3)
	n.SetLimits(set("{name: api, rate: 0, burst: 0}"))
	deny("api", "x", 1)
	for _, limit := range []string{"", "api"} {
		if got, want := n.TopDenied(limit), []DeniedKey{{"api", "x", 3}}; !reflect.DeepEqual(got, want) {
			t.Errorf("of limit %q: %v, want %v", limit, got, want)
		}
	}
	if got := n.TopDenied("other"); len(got) > 0 {
		t.Errorf("of a deleted limit: %v", got)
	}
}

// Each limit in shadow mode lists the keys that it would have denied, apart from real denials.
func TestTopShadowDenied(t *testing.T) {
	set, err := limits.Parse([]byte(`limits:
- {name: rate, rate: 1/h, shadow: true}
- {name: quota, quota: 1/month, shadow: true}
- {name: slots, concurrent: 1, shadow: true}
- {name: secret, rate: 1/h, shadow: true, secret: true}
- {name: real, rate: 0, burst: 3}`), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	names := []string{"quota", "rate", "secret", "slots", "real"}
	for _, joint := range []bool{false, true} {
		n := cluster(t, Config{})
		n.SetLimits(set)
		for range 4 {
			var checks []Check
			for _, name := range names {
				checks = append(checks, Check{Limit: name, Key: "x", Cost: 1, Joint: joint && name != "real"})
			}
			n.Check(t.Context(), 0, checks, make([]Answer, len(checks)))
		}
		times := int64(3)
		if joint {
			times = 2 // the fourth check is denied anyway
		}
		want := []DeniedKey{{"quota", "x", times}, {"rate", "x", times}, {"secret", bucket.Digest("x"), times}, {"slots", "x", times}}
		if got := n.TopShadowDenied(""); !reflect.DeepEqual(got, want) {
			t.Errorf("joint %t: shadow denials are %v, want %v", joint, got, want)
		}
		if got, want := n.TopDenied(""), []DeniedKey{{"real", "x", 1}}; !reflect.DeepEqual(got, want) {
			t.Errorf("joint %t: denials are %v, want %v", joint, got, want)
		}
		n.rotateTopKeys()
		n.rotateTopKeys()
		if got := n.TopShadowDenied(""); len(got) > 0 {
			t.Errorf("after two turns: %v, want none", got)
		}
	}
}

func TestUndefinedLimits(t *testing.T) {
	n, long := cluster(t, Config{}), strings.Repeat("x", 1000)
	for _, name := range []string{"lgin", DefaultLimit, "lgin", long} {
		n.one(t.Context(), Check{Limit: name, Key: "k", Cost: 1})
		n.SetLimits(limits.Default(limits.Allow))
	}
	if got, want := n.UndefinedLimits(), map[string]int{"lgin": 2, long[:maxUndefinedNameBytes]: 1}; !maps.Equal(got, want) {
		t.Errorf("undefined are %v, want %v", got, want)
	}
	n.rotateTopKeys()
	n.rotateTopKeys()
	if got := n.UndefinedLimits(); len(got) > 0 {
		t.Errorf("after two turns: %v, want none", got)
	}
}

func BenchmarkTopDenied(b *testing.B) {
	var top topKeyTracker
	keys := make([]string, 1000)
	for i := range keys {
		keys[i] = fmt.Sprint("client-", i) // far more than are counted: the slowest case
	}
	for i := range b.N {
		top.add(keys[i%len(keys)])
	}
}
