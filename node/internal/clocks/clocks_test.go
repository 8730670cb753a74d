package clocks

import (
	"testing"
	"time"
)

const hour = time.Hour

func uncorrected(machine time.Duration, trust Trust) Reading { return Reading{machine, machine, trust} }

func TestChoose(t *testing.T) {
	right, confirmed := uncorrected(0, Unproven), uncorrected(0, Confirmed)
	for name, c := range map[string]struct {
		readings []Reading // the own one first
		nodes    int
		time     time.Duration
		trust    Trust
	}{
		"one clock confirms nothing":        {[]Reading{uncorrected(hour, InUse)}, 1, hour, InUse},
		"two that agree do":                 {[]Reading{uncorrected(Tolerance, Unproven), right}, 2, 0, Confirmed},
		"the majority beats any trust":      {[]Reading{uncorrected(hour, Confirmed), right, right}, 3, 0, Confirmed},
		"two of five are no majority":       {[]Reading{uncorrected(hour, InUse), right, right}, 5, hour, InUse},
		"nor is a half":                     {[]Reading{uncorrected(hour, InUse), uncorrected(hour, InUse), right, right}, 4, hour, InUse},
		"a newcomer that is behind follows": {[]Reading{uncorrected(-hour, Unproven), uncorrected(0, InUse)}, 2, 0, InUse},
		"and is not followed":               {[]Reading{uncorrected(0, InUse), uncorrected(-hour, Unproven)}, 1, 0, InUse},
		"confirmed beats in use":            {[]Reading{uncorrected(-hour, InUse), confirmed}, 2, 0, Confirmed},
		"the corrected time of a peer":      {[]Reading{uncorrected(-hour, Unproven), {hour, 0, Confirmed}}, 3, 0, Confirmed},
		"the earlier of two equal claims":   {[]Reading{uncorrected(hour, InUse), uncorrected(0, InUse)}, 2, 0, InUse},
		"a late message causes no drift":    {[]Reading{{hour, 0, Confirmed}, uncorrected(-time.Second, Confirmed)}, 2, 0, Confirmed},
		"three clocks that disagree":        {[]Reading{confirmed, uncorrected(hour, InUse), uncorrected(2*hour, InUse)}, 3, 0, Confirmed},
	} {
		if got, trust := Choose(c.readings[0], c.readings[1:], c.nodes); got != c.time || trust != c.trust {
			t.Errorf("%s: %v with trust %d, want %v with %d", name, got, trust, c.time, c.trust)
		}
	}
}

func TestOutvoted(t *testing.T) {
	for name, c := range map[string]struct {
		from time.Duration // it goes to 0
		peer Reading
		want bool
	}{
		"it was ahead by itself":   {hour, uncorrected(0, InUse), true},
		"all clocks were set back": {hour, Reading{0, hour, Confirmed}, false},
		"it was behind":            {-hour, uncorrected(0, InUse), false},
		"within the tolerance":     {Tolerance, uncorrected(0, InUse), false},
	} {
		if got := Outvoted(c.from, 0, []Reading{c.peer}); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}
