package input

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

func TestNumbers(t *testing.T) {
	for in, want := range map[string]int64{"20": 20, "020": 20, "20.0": 20, "-3": -3} {
		if got, err := Int(in); err != nil || got != want {
			t.Errorf("Int(%q) is %d, %v, want %d", in, got, err, want)
		}
	}
	for _, in := range []string{"", "0x10", "1_000", "1.5", " 1", "9223372036854775808"} {
		if got, err := Int(in); err == nil {
			t.Errorf("Int(%q) is %d, want an error", in, got)
		}
	}
	for in, want := range map[string]string{
		"20.000": "expected 20000 or 20", "-1.000": "expected -1000 or -1", "20.500": "expected 20500", "1.000.000": "expected 1000000",
	} {
		if got, err := Int(in); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("Int(%q) is %d, %v, %s", in, got, err, want)
		}
	}
	for in, want := range map[string]bool{
		"1": true, "20.000": true, "1.0": true, "2e3": true, "1.5": false, "01": false, "1e300": false, "9007199254740993.0": false, "x": false,
	} {
		if n, ok := Whole(in); ok != want {
			t.Errorf("Whole(%q) is %d, %t, want %t", in, n, ok, want)
		}
	}
}

func TestDurations(t *testing.T) {
	const day = 24 * time.Hour
	for in, want := range map[string]time.Duration{
		"90s": 90 * time.Second, "7d": 7 * day, "1.5d": 36 * time.Hour, "2w": 14 * day, "1d12h": 36 * time.Hour,
		"7 d": 7 * day, "1h 30m": 90 * time.Minute, "1 Hour and 30 min": 90 * time.Minute, "1\u00a0hour, 30\u00a0minutes": 90 * time.Minute,
		" 5S ": 5 * time.Second, "1.500s": 1500 * time.Millisecond, "1 month": 31 * day, "2mo": 62 * day, "1y": 366 * day, "5µs": 5 * time.Microsecond,
		"0:30:00": 30 * time.Minute, "2 days, 1:00:00.5": 49*time.Hour + time.Second/2, // Python
		"1 mon 1 day 02:00:00": 32*day + 2*time.Hour, // PostgreSQL
		"7.12:00:00":           7*day + 12*time.Hour, // .NET
		"0.7 days":             1008 * time.Minute, "0.35 Weeks": 3528 * time.Minute,
		"PT15M": 15 * time.Minute, "P1M": 31 * day, "P1DT1H30M": day + 90*time.Minute,
	} {
		if got, err := Duration(in); err != nil || got != want {
			t.Errorf("Duration(%q) is %v, %v, want %v", in, got, err, want)
		}
	}
	for _, in := range []string{"", "d", "7", "999999w", "1M", "1H30M", "1h 30", "1 2h", "1,5h", "1.000 days", "1h -30m", "15:00", "1:75:00", "1.5.1:00:00", "P", "PT", "1 moon"} {
		_, err := Duration(in)
		golden.Error(t, in, err)
	}
}

// An error names the line of the fault, and says how to mend it.
func TestUnreadableDocuments(t *testing.T) {
	for in, line := range map[string]int{
		"a: 1\n```yaml\nb: [\n":        2,
		"a: 1\nb:\u00a02\nc: 3\n d: 4": 2,
		"a: 1\nb: *c\n":                2,
		"a: 1\nb: [::1]:80\n":          2,
		"a: 1\n---\nb: 2\n":            2,
		"a: \xff\n":                    1,
	} {
		wantLineError(t, in, in, line)
	}
}

// wantLineError asserts the line at which a file is rejected, and compares the message with the recorded one.
func wantLineError(t *testing.T, label, file string, line int) {
	t.Helper()
	_, err := Document([]byte(file))
	wrong, ok := errors.AsType[*LineError](err)
	if !ok || wrong.Line != line {
		t.Errorf("%q: %v, want an error on line %d", file, err, line)
	}
	golden.Error(t, label, err)
}

func TestCut(t *testing.T) {
	for _, c := range []struct {
		text string
		most int
		want string
	}{{"", 3, ""}, {"abc", 3, "abc"}, {"abcd", 3, "abc"}, {"üü", 3, "ü"}, {"üü", 1, ""}} {
		if got := Cut(c.text, c.most); got != c.want {
			t.Errorf("%q cut to %d bytes is %q, want %q", c.text, c.most, got, c.want)
		}
	}
}
