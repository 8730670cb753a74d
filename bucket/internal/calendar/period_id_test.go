package calendar

import (
	"testing"
	"time"
)

func TestPeriodIDs(t *testing.T) {
	now := time.Date(2027, 3, 28, 12, 0, 0, 123456789, time.UTC) // a day of 23 hours in Berlin
	for _, period := range []string{"1ms", "1.5ms", "7s", "36h0m1s", "day Europe/Berlin", "month UTC", "year UTC", "876000h"} {
		p, err := Parse(period)
		if err != nil {
			t.Fatal(err)
		}
		s := p.At(now.UnixNano())
		id, begin, end := s.ID(), time.Unix(0, s.Begin), time.Unix(0, s.End)
		if read, ok := ParsePeriodID(id.String()); !ok || read != id || int64(id) < begin.UnixNano() || int64(id) >= end.UnixNano() {
			t.Errorf("%s: the id %d of %v to %v is read as %d, %t", period, id, begin, end, read, ok)
		}
		early, onTime := id.EndedBy(end.Add(-time.Millisecond).UnixNano()), id.EndedBy(end.UnixNano())
		if rounded := period == "1.5ms" || period == "876000h"; early || !onTime && !rounded {
			t.Errorf("%s: ended early: %t, on time: %t", period, early, onTime)
		}
		if _, ok := ParsePeriodID(id.String()[:8]); ok {
			t.Errorf("%s: a cut id is accepted", period)
		}
	}
}
