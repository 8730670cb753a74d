package bucket_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/decisions"
)

func TestDecisions(t *testing.T) {
	for _, c := range decisions.Load(t, "*") {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(decisions.Start))
				s := bucket.New(bucket.Config{IdleTTL: decisions.IdleTTL})
				s.Claim(0)
				for _, step := range c.Steps {
					take, err := step.Take("api", "key")
					if err != nil {
						t.Fatalf("%s: %v", step.Source, err)
					}
					time.Sleep(step.After)
					// Drop full buckets, so that the result does not depend on when a sweep runs.
					s.Sweep(1)
					if got := decisions.RoundUp(s.Take(&take).Decision); got != step.Want {
						t.Fatalf("%s\ngot %+v", step.Source, got)
					}
				}
			})
		})
	}
}
