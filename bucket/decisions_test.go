package bucket_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
)

func TestDecisions(t *testing.T) {
	for _, c := range decisions.Load(t, "*") {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(decisions.Start))
				s := bucket.New(bucket.Config{IdleTTL: decisions.IdleTTL})
				s.Claim(0)
				for steps := c.Steps; len(steps) > 0; {
					linked := 1 + slices.IndexFunc(steps, func(step decisions.Step) bool { return !step.Linked })
					runSteps(t, s, steps[:linked])
					steps = steps[linked:]
				}
			})
		})
	}
}

// runSteps decides one step, or several linked ones.
func runSteps(t *testing.T, s *bucket.Store, steps []decisions.Step) {
	var takes []bucket.Take
	for _, step := range steps {
		take, err := step.Take("api", "key")
		if err != nil {
			t.Fatalf("%s: %v", step.Source, err)
		}
		takes = append(takes, take)
	}
	time.Sleep(steps[0].After)
	s.Sweep(1) // drops full buckets, so that the result does not depend on when a sweep runs
	outs := make([]bucket.Outcome, len(takes))
	if len(takes) == 1 {
		outs[0] = s.Take(&takes[0])
	} else {
		s.TakeAll(takes, outs)
	}
	for i, step := range steps {
		if got := decisions.RoundUp(outs[i].Decision); got != step.Want || outs[i].Withheld != step.Withheld {
			t.Fatalf("%s\ngot %+v, withheld %v", step.Source, got, outs[i].Withheld)
		}
	}
}
