package checkup

import (
	"strconv"
	"testing"
)

func TestOfZones(t *testing.T) {
	for _, c := range []struct {
		zones []string
		want  int
	}{
		{[]string{"a"}, 0}, {[]string{"", ""}, 0}, {[]string{"a", "a", "b", "b", "c"}, 0},
		{[]string{"a", "A"}, 1}, {[]string{"a", "a"}, 1}, {[]string{"a", "b", ""}, 1}, {[]string{"a", "a", "a", "a", "b"}, 1},
	} {
		zoneOf := map[string]string{}
		for i, zone := range c.zones {
			zoneOf[strconv.Itoa(i)] = zone
		}
		if found := OfZones(zoneOf, false); len(found) != c.want {
			t.Errorf("%q: %v", c.zones, found)
		}
	}
}

func TestOfMinNodes(t *testing.T) {
	for c, want := range map[[2]int]int{{0, 4}: 0, {1, 1}: 0, {2, 3}: 0, {3, 4}: 0, {2, 4}: 1, {1, 2}: 1} {
		if found := OfMinNodes(c[0], c[1]); len(found) != want {
			t.Errorf("%d of %d: %v", c[0], c[1], found)
		}
	}
}
