package algo

import (
	"strings"
	"testing"
)

func TestTiersKeepWhatOlderReleasesLack(t *testing.T) {
	plain := PeriodTier{End: 2000, changes: 3, Quota: 100, Plan: "pro", Named: "pro"}
	noticed, assigned := plain, plain
	noticed.Notice, assigned.Named = 1<<61, ""
	for _, earlier := range []PeriodTier{{}, {End: 1000, changes: 1, Plan: "free", Named: "free"}} {
		for _, last := range []PeriodTier{plain, noticed, assigned} {
			text := encodeTiers(last, earlier)
			if all, ok := text.decode(); !ok || all != [2]PeriodTier{last, earlier} {
				t.Errorf("%+v and %+v are read as %+v, %t", last, earlier, all, ok)
			}
			if !strings.HasPrefix(string(text), string(encodeTiers(plain, earlier))) {
				t.Errorf("%q does not begin with what v0.4.0 reads", text)
			}
			if last != plain && text[:len(text)-1].Valid() {
				t.Errorf("%q is valid without its last byte", text)
			}
			other := encodeTiers(noticed, PeriodTier{})
			if joined := text.join(other); joined != other.join(text) || joined.join(text) != joined || joined.Notice(2000) != noticed.Notice {
				t.Errorf("%q and %q join to %q, or not in either order", text, other, joined)
			}
		}
	}
	if notice := encodeTiers(noticed, PeriodTier{}).Notice(3000); notice != 0 {
		t.Errorf("the next period has the notice %d", notice)
	}
}
