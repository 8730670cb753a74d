package envoy

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// terms is a rule converted to a Tokenring limit, with its names and counters.
type terms struct {
	limit  bucket.Limit
	bucket string     // the bucket name; it includes the unit, so a new unit starts new buckets
	name   string     // the display name; "" for a limit override in a request
	counts *hitCounts // nil if name is ""
}

// lengths has the fixed duration of each unit. Periods are aligned to 1970-01-01 UTC.
var lengths = map[rules.Unit]time.Duration{
	rules.Second: time.Second, rules.Minute: time.Minute, rules.Hour: time.Hour, rules.Day: 24 * time.Hour,
	rules.Week: 7 * 24 * time.Hour, rules.Month: 30 * 24 * time.Hour, rules.Year: 365 * 24 * time.Hour,
}

// mostYears bounds the period of a limit override in a request.
const mostYears = 100

// termsOf converts a rule to terms without a name or counters. multiple is the unit multiplier, or 0.
func (s *Service) termsOf(r *rules.Rule, multiple uint32) *terms {
	t := &terms{bucket: "envoy " + r.Unit.String()}
	if r.Unlimited {
		return t
	}
	if multiple > 1 {
		t.bucket = fmt.Sprintf("envoy %d %vs", multiple, r.Unit)
	}
	// NewQuota can fail only for 0 requests, since the unit is valid. The zero Limit is right for such a rule, which denies all.
	t.limit, _ = bucket.NewQuota(int64(r.Requests), s.periodOf(r, multiple))
	return t
}

func (s *Service) periodOf(r *rules.Rule, multiple uint32) bucket.Period {
	if r.Unit == rules.Month && multiple <= 1 && s.config.CalendarMonth {
		p, _ := bucket.Calendar("month", "")
		return p
	}
	p, _ := bucket.Every(lengths[r.Unit] * time.Duration(max(multiple, 1)))
	return p
}
