package linear

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
)

func (l Limit) model() porcupine.Model {
	m := porcupine.Model{
		Init: func() any { return l.Burst },
		Step: func(state, input, _ any) (bool, any) { return l.count(state.(int64), input.(Check)) },
		DescribeOperation: func(input, _ any) string {
			c := input.(Check)
			return fmt.Sprintf("%v (%s through %s)", c, c.Decider, c.Asker)
		},
		DescribeState: func(state any) string { return fmt.Sprintf("%d tokens", state) },
	}
	if l.Every > 0 {
		whole := time.Duration(l.Burst) * l.Every
		m.Init = func() any { return span{low: whole, high: whole} }
		m.Step = func(state, input, _ any) (bool, any) { return l.narrow(state.(span), input.(Check)) }
		m.DescribeState = func(state any) string {
			s := state.(span)
			return fmt.Sprintf("%.2f to %.2f tokens after %v", float64(s.low+s.after)/float64(l.Every), float64(s.high+s.after)/float64(l.Every), s.after)
		}
	}
	return m
}

// count decides a check of a bucket that never refills, and reports whether the caller got the same answer.
func (l Limit) count(tokens int64, c Check) (bool, any) {
	allowed := c.Cost <= tokens // a cost above the burst is always above the tokens left
	if allowed {
		tokens = min(l.Burst, tokens-c.Cost)
	}
	return c.Allowed == allowed && (c.Remaining == tokens || c.Remaining < 0), tokens
}

// A span is what the answers so far tell about a bucket that refills. The exact moment of each decision is
// unknown, so the level of the bucket is only known within bounds. Levels are durations: the time in which so
// many tokens come back, less the time that has passed. Such a level only changes when the bucket is checked
// or full.
type span struct {
	after     time.Duration // the last check was decided then, or later
	low, high time.Duration
}

// narrow reports whether a bucket within the span can have given an answer, and returns the span after it.
// The true level is always within the span, so an exact bucket is never found wrong.
func (l Limit) narrow(s span, c Check) (bool, any) {
	from, to := max(s.after, c.Asked), c.Answered
	cost, left := time.Duration(c.Cost)*l.Every, time.Duration(c.Remaining)*l.Every
	full := time.Duration(l.Burst) * l.Every
	low, high := min(s.low-l.Lost, full-to), min(s.high, full-from)
	switch {
	case c.Allowed:
		low = max(low, cost-to) // with a lower level the check would have been denied
		low, high = min(low-cost, full-to), min(high-cost, full-from)
	case c.Cost <= 0:
		return false, s
	default:
		high = min(high, cost-from-1)
	}
	low, high = max(low, left-to), min(high, left+l.Every-from-1)
	return low <= high && c.Remaining <= l.Burst, span{from, low, high}
}
