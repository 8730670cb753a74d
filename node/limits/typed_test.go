package limits

import (
	"fmt"
	"strings"
	"testing"
)

// typed has values as people write them, by a file with a place for them, and the value that all releases with the field read.
var typed = []struct {
	file, canonical string
	spellings       []string
}{
	{"rate: 5/s, overrides: [{key: k, burst: 0, expires: %q}]", "2127-03-01T12:00:00Z", []string{
		"2127-03-01 12:00:00+00", "2127-03-01 17:30:00+05:30", "2127-03-01 04:00:00-08", // PostgreSQL
		"2127-03-01 12:00:00+00:00", "2127-03-01T13:00:00+0100", "2127-03-01 12:00:00.000000+00:00", // Python
		"2127-03-01 12:00:00 UTC", "2127-03-01 13:00:00 CET", "2127-03-01 06:00:00 -0600", "2127-03-01 15:00:00 +03", // the commands
		"2127-03-01 06:00:00 -0600 CST", "2127-03-01T12:00:00.000Z", "2127-03-01T12:00Z", "2127-03-01t12:00:00z", " 2127-03-01\u00a013:00 UTC+01:00 ",
		"Sat Mar  1 12:00:00 UTC 2127", "Sat, 01 Mar 2127 12:00:00 GMT", "Sat Mar 01 2127 13:00:00 GMT+0100 (Central European Standard Time)",
		"2127-03-01 14:00 GMT+2", "2127-03-01 17:30 UTC+5:30",
	}},
	{"quota: 5/month, keep_usage: %q", "31d", []string{"1 month", "1mo", "1 mon", "P1M", "31 Days", "4 weeks 3 days"}},
	{"rate: 5/s, lockout: %q", "1h30m", []string{"1h 30m", "90 minutes", "1 hour and 30 minutes", "1:30:00", "PT1H30M", "1.5 H"}},
	{"rate: 5/s, max_wait: %q", "1.5s", []string{"1 s 500 ms", "1.5 seconds"}},
	{"concurrent: 5, hold: %q", "1m30s", []string{"1 min 30 sec", "00:01:30"}},
	{"rate: %q", "5/1h30m", []string{"5/1h 30m", "5 per 1 hour 30 minutes"}},
	{"window: %q", "5/1h30m", []string{"5 / 1h 30m", "5/PT90M"}},
	{"quota: %q", "5/month", []string{"5/1 Month", "5/mon"}},
	{"rate: 5/s, on_failure: %q", "deny", []string{"DENY", "Deny", "deny "}},
	{"rate: 5/s, identify: %q", "header:X-Api-Key", []string{"header: X-Api-Key", "Header : x-api-key", "HEADER:X-API-KEY "}},
	{"rate: 5/s, identify: %q", "ip", []string{"IP"}},
	{"rate: 5/s, plans: {pro: {rate: 9/s}}, plan_from: %q", "header:X-Plan", []string{"header: X-Plan", "Header:x-plan"}},
}

func TestValuesAsPeopleTypeThem(t *testing.T) {
	terms := func(file string) (all string) {
		for e := range parse(t, file).EntriesOf("a") {
			terms := e.Terms
			terms.Extras = Extras{} // a pointer
			all += fmt.Sprintf("%+v %+v\n", terms, e.Extras.Terms())
		}
		return all
	}
	for _, c := range typed {
		file := func(value string) string { return fmt.Sprintf("limits: [{name: a, "+c.file+"}]", value) }
		for _, value := range c.spellings {
			if got, want := terms(file(value)), terms(file(c.canonical)); got != want {
				t.Errorf("%s is stored as\n%sexpected\n%s", file(value), got, want)
			}
			if sent := string(Portable([]byte(file(value)))); !strings.Contains(sent, `"`+c.canonical+`"`) {
				t.Errorf("%s is sent to older nodes as %s, expected %q in it", file(value), sent, c.canonical)
			}
		}
	}
}

func TestAmbiguousValuesNameTheCause(t *testing.T) {
	const override = "rate: 5/s, overrides: [{key: k, burst: 0, expires: %q}]"
	for fields, cause := range map[string]string{
		fmt.Sprintf(override, "2127-03-01 12:00:00"):     "has no time zone",
		fmt.Sprintf(override, "2127-03-01 12:00:00 IST"): "ambiguous time zone: expected UTC or an offset such as +01:00 in place of IST",
		fmt.Sprintf(override, "2127-03-01 11:00 PM"):     "in place of PM",
		fmt.Sprintf(override, "2127-02-30 12:00Z"):       "day out of range",
		fmt.Sprintf(override, "01/03/2127"):              "is not a time",
		"quota: 5/2 months":                              "has no fixed length",
		"quota: 5/1 month 2 days":                        "has no fixed length",
		"window: 5/P1M":                                  "has no fixed length",
		"window: 5/P1MT1H":                               "has no fixed length",
		"window: 5/P1Y":                                  "has no fixed length",
		"rate: 5/1h 30M":                                 `"M" is ambiguous`,
	} {
		if _, err := Parse([]byte("limits: [{name: a, "+fields+"}]"), Allow); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: %v, expected %q", fields, err, cause)
		}
	}
}

func TestMinuteInPlaceOfMonthIsNamed(t *testing.T) {
	for _, fields := range []string{"quota: 10000/m, keep_usage: 35d", "quota: 10000/month, keep_usage: 1m"} {
		if w := parse(t, "limits: [{name: a, "+fields+"}]").Warnings(); len(w) != 1 || !strings.Contains(w[0].Message, "m is a minute") {
			t.Errorf("%s: warnings %v", fields, w)
		}
	}
}

// Where a time may be given in place of a duration, 18:00:00 could be either.
func TestTimeOfDayIsNoLifetime(t *testing.T) {
	if d, err := ParseLifetime("18:00:00"); err == nil || !strings.Contains(err.Error(), "time of day") {
		t.Errorf("18:00:00 is %v, %v", d, err)
	}
}
