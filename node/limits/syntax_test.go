package limits

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/golden"
)

// spellings has what people type, and the canonical rate and quota. An empty one means that the field refuses it.
var spellings = []struct{ typed, rate, quota string }{
	{"100/minute", "100/m", "100/minute"},
	{"100/min", "100/m", "100/minute"},
	{"100/MINUTES", "100/m", "100/minute"},
	{"5/second", "5/s", "5/second"},
	{"5/sec", "5/s", "5/second"},
	{"5/S", "5/s", "5/second"},
	{"5/hr", "5/h", "5/hour"},
	{"10000/Day", "10000/d", "10000/day"},
	{"10_000 / day", "10000/d", "10000/day"},
	{"10,000/day", "10000/d", "10000/day"},
	{" 10\u00a0000/1 day ", "10000/d", "10000/day"},
	{"10'000/d", "10000/d", "10000/day"},
	{"1.5k/hour", "1500/h", "1500/hour"},
	{"0.125k/s", "125/s", "125/second"},
	{"2M/s", "2000000/s", "2000000/second"},
	{"5.0/s", "5/s", "5/second"},
	{"10r/s", "10/s", "10/second"},
	{"100 requests per minute", "100/m", "100/minute"},
	{"5/15min", "5/15m", "5/15m"},
	{"5/1.5 hours", "5/1h30m", "5/1h30m"},
	{"5/100 ms", "5/100ms", "5/100ms"},
	{"1000/30 days", "1000/720h", "1000/720h"},
	{"5/week", "5/168h", "5/week"},
	{"1K/month", "", "1000/month"},
	{"1000/mo", "", "1000/month"},
	{"1000/yr", "", "1000/year"},

	// What releases have stored for these stays the same.
	{"007/s", "007/s", "7/second"},
	{"5/60s", "5/60s", "5/1m"},
	{"5/1m", "5/1m", "5/minute"},
	{"5/1d", "5/24h", "5/day"},
	{"5/01d", "5/24h", "5/24h"},
	{"5/24h", "5/24h", "5/24h"},
	{"5/1w", "5/168h", "5/week"},
	{"5/1.000h", "5/1.000h", "5/1h"},
	{"5/1d5m", "5/24h5m0s", "5/24h5m"},

	// The second release stores this rate as 5/24h1, which denies everything.
	{"5/1d10m", "5/24h10m0s", "5/24h10m"},
}

func TestSpellings(t *testing.T) {
	for _, c := range spellings {
		for field, want := range map[string]string{"rate": c.rate, "quota": c.quota} {
			n := newNode(t, "a", "limits: []")
			err := n.PutLimit("", "api", fmt.Appendf(nil, "{%s: %q}", field, c.typed))
			if want == "" || err != nil {
				if (want == "") != (err != nil) {
					t.Errorf("%s %q: error %v, want %q", field, c.typed, err, want)
				}
				continue
			}
			if sent := string(n.told[0]); !strings.Contains(sent, fmt.Sprintf("%q:%q", field, want)) {
				t.Errorf("%s %q is sent as %s, want %q", field, c.typed, sent, want)
			}
			inline := Amount{Rate: &c.typed}
			if field == "quota" {
				inline = Amount{Quota: &c.typed}
			}
			if got, err := inline.Limit(); err != nil || got != n.Set().Resolve("api", "k").Limit {
				t.Errorf("the inline %s %q is %+v, %v, and differs from the named limit", field, c.typed, got, err)
			}
		}
	}
}

func TestErrorsNameThePart(t *testing.T) {
	for _, typed := range []string{
		"100/M",
		"100/15M",
		"1m/day",
		"1,5/s",
		"0,500/s",
		"1,500k/day",
		"10.000/day",
		"1.500k/day",
		"1.5/s",
		"1.0005k/s",
		"ten/s",
		"-1/s",
		"1 0/s",
		"/s",
		"9999999999999M/s",
		"100/fortnight",
		"100/15",
		"100/",
		"100",
		"100/3 months",
		"100/0 days",
		"100/1.000 days",
		"100/999999 days",
		"100:minute",
		`100\m`,
		"100//m",
	} {
		for field, a := range map[string]Amount{"rate": {Rate: &typed}, "quota": {Quota: &typed}} {
			_, err := a.Limit()
			golden.Error(t, typed+" as a "+field, err)
		}
	}
	for _, fields := range []string{"rate: 1k/month", "quota: 10,000/day"} {
		_, err := Parse([]byte("limits: [{name: a, "+fields+"}]"), Allow)
		golden.Error(t, fields, err)
	}
}

// Each accepted spelling has a canonical form with the same meaning, in the grammar of the first release that has the field.
func FuzzCanonical(f *testing.F) {
	for _, c := range spellings {
		f.Add(c.typed)
	}
	released := func(text, units string) bool {
		count, per, _ := strings.Cut(text, "/")
		_, err := time.ParseDuration(per)
		return text == "0" || isDigits(count) && (err == nil || regexp.MustCompile("^("+units+")$").MatchString(per))
	}
	f.Fuzz(func(t *testing.T, typed string) {
		for units, s := range map[string]Spec{
			"s|m|h|d":                                {Amount: Amount{Rate: &typed}},
			"second|minute|hour|day|week|month|year": {Amount: Amount{Quota: &typed}},
		} {
			want, err := s.Limit()
			if err != nil {
				continue
			}
			c, err := s.Canonical()
			must(t, err)
			text := Value{Text: &c.Rate}.String() + Value{Text: &c.Quota}.String()
			if got, err := c.Limit(); got != want || err != nil || !released(text, units) {
				t.Errorf("%q becomes %q, which is %+v (%v), want %+v", typed, text, got, err, want)
			}
		}
	})
}

func TestPortable(t *testing.T) {
	const typed = `x-week: &week 100/week
limits:
  - {name: a, rate: *week, burst: 1k, on_failure: deny, overrides: [{key: "100/week", burst: 0}, {key: "<ü>", rate: 5/Sec}]}

  - name: b
    quota: *week
    timezone: Asia/Tokyo
  - {<<: {hold: 10 min}, name: c, concurrent: 4, shadow: true}
`
	const want = `{"limits":[

{"name":"a","rate":"100/168h","burst":1000,"on_failure":"deny","overrides":[{"key":"100/week","burst":0},{"key":"\u003cü\u003e","rate":"5/s"}]},

{"name":"b","quota":"100/week","timezone":"Asia/Tokyo","overrides":[]},


{"name":"c","concurrent":4,"hold":"10m","shadow":true,"overrides":[]}]}
`
	got := string(Portable([]byte(typed)))
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	terms := func(file string) map[ID]Terms { return termsByID(parse(t, file)) }
	if !maps.Equal(terms(got), terms(typed)) {
		t.Errorf("the file means %v, and its portable form %v", terms(typed), terms(got))
	}
	for _, same := range []string{oneLimit, "", "limits: [", "limits: [7]", "limits: [{name: a, rate: 1/min, colour: red}]", "limits: [{name: a, rate: 1/M}]"} {
		if got := string(Portable([]byte(same))); got != same {
			t.Errorf("%q becomes %q", same, got)
		}
	}
}

func TestParseRate(t *testing.T) {
	for _, c := range []struct {
		rate   string
		tokens int64
		per    time.Duration
	}{
		{"0", 0, 0},
		{"1/s", 1, time.Second},
		{"100/m", 100, time.Minute},
		{"7/h", 7, time.Hour},
		{"3/d", 3, 24 * time.Hour},
		{"5/15m", 5, 15 * time.Minute},
		{"5/1h30m", 5, 90 * time.Minute},
		{"1/1ns", 1, 1},
		{"2/0.5s", 2, time.Second / 2},
		{"007/s", 7, time.Second},
		{"9223372036854775807/s", math.MaxInt64, time.Second},
		{"1/9223372036854775807ns", 1, math.MaxInt64},
	} {
		tokens, per, err := ParseRate(c.rate)
		if tokens != c.tokens || per != c.per || err != nil {
			t.Errorf("ParseRate(%q) = %d, %v, %v, want %d, %v", c.rate, tokens, per, err, c.tokens, c.per)
		}
	}
}

func TestParseRateErrors(t *testing.T) {
	for _, rate := range []string{
		"", "/", "1", "00", "1/", "/s", "0/s", "-1/s", "+1/s", "1.5/s", "1e3/s", "0x10/s", "_1/s", "1__0/s",
		"1/0s", "1/-1s", "1/+1s", "1/0.1ns", "1/s/s", "1//s", "1/15", "100", "٣/s", "1/\x00",
		"1/9223372036854775808ns", "1\xff/s",
	} {
		if _, _, err := ParseRate(rate); err == nil || !strings.HasPrefix(err.Error(), quote(rate)+" is not a rate: ") {
			t.Errorf("ParseRate(%q): error %v, want one that quotes the rate", rate, err)
		}
	}
	_, _, err := ParseRate("9223372036854775808/s")
	golden.Error(t, "count beyond int64", err)
	_, _, err = ParseRate(strings.Repeat("x", 1<<16))
	if err == nil || len(err.Error()) > 300 {
		t.Errorf("the error repeats the whole input: %.400v", err)
	}
}

func TestInline(t *testing.T) {
	for _, c := range []struct {
		rate  string
		burst *int64
		want  bucket.Limit
	}{
		{"10/s", new(int64(20)), newLimit(t, 10, time.Second, 20)},
		{"10/s", nil, newLimit(t, 10, time.Second, 10)},
		{"10/s", new(int64(0)), newLimit(t, 10, time.Second, 0)},
		{"0", new(int64(20)), newLimit(t, 0, 0, 20)},
	} {
		if got, err := Inline(c.rate, c.burst); got != c.want || err != nil {
			t.Errorf("Inline(%q, %v) = %v, %v, want %v", c.rate, c.burst, got, err, c.want)
		}
	}
}

func TestInlineErrors(t *testing.T) {
	for _, c := range []struct {
		name, rate string
		burst      *int64
		field      string
	}{
		{"no rate", "", nil, "rate"},
		{"unknown unit", "10/x", new(int64(20)), "rate"},
		{"no burst", "0", nil, "burst"},
		{"negative burst", "1/s", new(int64(-1)), "burst"},
		{"huge burst", "1/s", new(int64(math.MaxInt64)), "burst"},
		{"huge rate", "9223372036854775807/s", nil, "rate"},
	} {
		got, err := Inline(c.rate, c.burst)
		if !strings.HasPrefix(fmt.Sprint(err), c.field+": ") || got != (bucket.Limit{}) {
			t.Errorf("%s: %v, %v, want an error in %s", c.name, got, err, c.field)
		}
		golden.Error(t, c.name, err)
	}
	if _, err := Inline("1/s", new(int64(math.MaxInt64))); !errors.Is(err, bucket.ErrLimit) {
		t.Errorf("error %v does not wrap ErrLimit", err)
	}
}

func newLimit(t *testing.T, tokens int64, per time.Duration, burst int64) bucket.Limit {
	t.Helper()
	l, err := bucket.NewLimit(tokens, per, burst)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func FuzzParseRate(f *testing.F) {
	for _, seed := range []string{"0", "100/m", "5/15m", "1/1ns", "1/", "-1/s", "9223372036854775807/d"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rate string) {
		tokens, per, err := ParseRate(rate)
		switch {
		case err != nil:
			if tokens != 0 || per != 0 {
				t.Errorf("ParseRate(%q) = %d, %v with error %v", rate, tokens, per, err)
			}
		case rate == "0":
			if tokens != 0 || per != 0 {
				t.Errorf("ParseRate(%q) = %d, %v", rate, tokens, per)
			}
		case tokens <= 0 || per <= 0:
			t.Errorf("ParseRate(%q) = %d, %v", rate, tokens, per)
		}
		if l, err := Inline(rate, nil); err == nil && l.Burst() != tokens {
			t.Errorf("Inline(%q) holds %d tokens, want %d", rate, l.Burst(), tokens)
		}
	})
}

// A program may write 20 as 20.000 in JSON. In a text that a person wrote, it may mean 20000.
func TestDotsOfPrograms(t *testing.T) {
	n := newNode(t, "a", oneLimit)
	must(t, n.PutLimit("", "api", []byte(`{"rate":"1/s","burst":20.000}`)))
	must(t, n.Apply("", []byte(`{"limits":[{"name":"web","rate":"1/s","burst":30.000}]}`), false))
	if api, web := n.Set().Resolve("api", "k").Limit.Burst(), n.Set().Resolve("web", "k").Limit.Burst(); api != 20 || web != 30 {
		t.Errorf("the bursts are %d and %d, want 20 and 30", api, web)
	}
	if err := n.PutLimit("", "api", []byte("{rate: 1/s, burst: 20.000}")); err == nil || !strings.Contains(err.Error(), "expected 20000 or 20") {
		t.Errorf("a person's 20.000: %v", err)
	}
}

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
	for fields, field := range map[string]string{
		fmt.Sprintf(override, "2127-03-01 12:00:00"):     "overrides[0].expires",
		fmt.Sprintf(override, "2127-03-01 12:00:00 IST"): "overrides[0].expires",
		fmt.Sprintf(override, "2127-03-01 11:00 PM"):     "overrides[0].expires",
		fmt.Sprintf(override, "2127-02-30 12:00Z"):       "overrides[0].expires",
		fmt.Sprintf(override, "01/03/2127"):              "overrides[0].expires",
		"quota: 5/2 months":                              "quota",
		"quota: 5/1 month 2 days":                        "quota",
		"window: 5/P1M":                                  "window",
		"window: 5/P1MT1H":                               "window",
		"window: 5/P1Y":                                  "window",
		"rate: 5/1h 30M":                                 "rate",
	} {
		wantFault(t, fields, field)
	}
}

func TestMinuteInPlaceOfMonthIsNamed(t *testing.T) {
	for _, fields := range []string{"quota: 10000/m, keep_usage: 35d", "quota: 10000/month, keep_usage: 1m"} {
		w := parse(t, "limits: [{name: a, "+fields+"}]").Warnings()
		if len(w) != 1 {
			t.Fatalf("%s: warnings %v", fields, w)
		}
		golden.Text(t, fields, w[0].Message)
	}
}

// Where a time may be given in place of a duration, 18:00:00 could be either.
func TestTimeOfDayIsNoLifetime(t *testing.T) {
	_, err := ParseLifetime("18:00:00")
	golden.Error(t, "", err)
}
