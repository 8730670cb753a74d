package bucket

import (
	"testing"
	"time"
)

func TestSweepErasesTheStash(t *testing.T) {
	period, err := Every(876000 * time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	quota, err := NewQuota(10, period)
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Shards: 1, MaxKeys: 10})
	stash := s.NewStash()
	for _, name := range []string{"discarded", "kept"} {
		stash.Record(&Take{Name: name, Key: "k", Limit: quota, Cost: 3})
	}
	s.FollowErasures(func(name string, _ Limit) (int64, bool) {
		return map[string]int64{"discarded": time.Now().Add(time.Hour).UnixNano()}[name], true
	})
	s.Sweep(1)
	if left, _ := stash.Export(0, -1, 1<<20, nil); len(left) != 1 || left[0].Name != "kept" {
		t.Errorf("the stash has %+v", left)
	}
}
