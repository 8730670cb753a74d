package thresholds

import (
	"fmt"
	"testing"
)

func TestNext(t *testing.T) {
	type step struct {
		Level
		due string
	}
	take := func(before, used, quota int64, due string) step { return step{Level{before, used, quota, false}, due} }
	deny := func(used, quota int64, due string) step { return step{Level{used, used, quota, true}, due} }
	for name, steps := range map[string][]step{
		"each once":        {take(0, 79, 100, "[]"), take(79, 80, 100, "[80]"), take(80, 99, 100, "[]"), take(99, 200, 100, "[100 150]")},
		"missed crossing":  {take(90, 91, 100, "[80]"), take(91, 92, 100, "[]")},
		"denial":           {deny(70, 100, "[80 100]"), take(70, 71, 100, "[]"), take(71, 85, 100, "[]"), deny(85, 100, "[]"), take(85, 150, 100, "[150]")},
		"refund":           {take(0, 100, 100, "[80 100]"), deny(100, 100, "[]"), take(70, 70, 100, "[]"), take(70, 80, 100, "[80]")},
		"reset":            {deny(70, 100, "[80 100]"), take(0, 0, 100, "[]"), take(0, 70, 100, "[]"), deny(70, 100, "[80 100]")},
		"unseen reset":     {deny(70, 100, "[80 100]"), take(0, 85, 100, "[80]"), deny(85, 100, "[100]")},
		"lower quota":      {take(0, 850, 1000, "[80]"), deny(850, 800, "[100]"), deny(850, 800, "[]")},
		"small grant":      {take(0, 85, 100, "[80]"), take(85, 86, 101, "[]")},
		"upgrade":          {deny(90, 100, "[80 100]"), take(90, 91, 1000, "[]"), take(900, 901, 1000, "[80]"), deny(901, 1000, "[100]")},
		"upgrade and jump": {take(0, 85, 100, "[80]"), take(85, 850, 1000, "[80]"), take(850, 851, 1000, "[]")},
		"huge quota":       {take(0, 1<<60-1, 1<<60, "[80]"), deny(1<<60-1, 1<<60, "[100]"), deny(1<<60-1, 1<<60, "[]")},
	} {
		var stored int64
		for i, s := range steps {
			due, next := MarkOf(stored).Next([]int{80, 100, 150}, s.Level)
			stored = next.Value()
			if fmt.Sprint(due) != s.due || stored < 0 {
				t.Errorf("%s, step %d: %v are due and the mark is %d, expected %s", name, i, due, stored, s.due)
			}
		}
	}
}

func TestNodesWithDifferentThresholdsRepeatNothing(t *testing.T) {
	for _, l := range []Level{{Before: 100, Used: 100, Quota: 100}, {Before: 85, Used: 85, Quota: 100, Denied: true}} {
		_, mark := Mark{}.Next([]int{80, 100}, l)
		if due, next := mark.Next([]int{80}, l); len(due) > 0 || next != mark {
			t.Errorf("%+v: %v are due, and %+v becomes %+v", l, due, mark, next)
		}
	}
}

func TestReachesIsExact(t *testing.T) {
	const quota = 1 << 60
	if Reaches(quota-1, quota, 100) || !Reaches(quota, quota, 100) || Reaches(4*quota, quota, 500) || Reaches(0, 1, 1) || Reaches(2, 3, 67) {
		t.Error("a usage is compared inexactly")
	}
}
