package checkup

import "testing"

func TestPercent(t *testing.T) {
	for ratio, want := range map[float64]string{0.29: "29%", 0.996: "99%", 1: "100%", 1.5: "150%"} {
		if got := Percent(ratio); got != want {
			t.Errorf("%v is %s, want %s", ratio, got, want)
		}
	}
}
