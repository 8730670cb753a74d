package limits

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"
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
	for typed, want := range map[string]string{
		"100/M":            `the unit "M" is ambiguous: write minute or month`,
		"100/15M":          `the unit "M" is ambiguous`,
		"1m/day":           `the count "1m" is ambiguous: write 1M for millions`,
		"1,5/s":            `the count "1,5" is ambiguous`,
		"0,500/s":          `the count "0,500" is ambiguous`,
		"1,500k/day":       `the count "1,500k" is ambiguous`,
		"10.000/day":       `the count "10.000" is ambiguous`,
		"1.500k/day":       `the count "1.500k" is ambiguous`,
		"1.5/s":            `the count "1.5" is not a whole number`,
		"1.0005k/s":        `the count "1.0005k" is not a whole number`,
		"ten/s":            `the count "ten" is invalid`,
		"-1/s":             `the count "-1" is invalid`,
		"1 0/s":            `the count "1 0" is invalid`,
		"/s":               "the count is missing",
		"9999999999999M/s": "the count is too large",
		"100/fortnight":    `the unit "fortnight" is unknown: expected second, minute`,
		"100/15":           `the period "15" has no unit: write 15s for seconds or 15m for minutes`,
		"100/":             "the period is missing",
		"100":              "the period is missing: expected a slash and a unit, such as 100/minute",
		"100/3 months":     `the period "3 months" has no fixed length`,
		"100/0 days":       `the period "0 days" must be longer than zero`,
		"100/1.000 days":   `the period "1.000 days" is invalid`,
		"100/999999 days":  `the period "999999 days" is too long`,
		"100:minute":       "the separator is missing",
		`100\m`:            "the separator is missing",
		"100//m":           `the separator "/" occurs more than once`,
	} {
		for _, a := range []Amount{{Rate: &typed}, {Quota: &typed}} {
			if _, err := a.Limit(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: error %v, want %s", typed, err, want)
			}
		}
	}
	for text, want := range map[string]string{
		"rate: 1k/month":    "a month has no fixed length: use quota: 1000/month",
		"quota: 10,000/day": `"000/day" is not a field: a comma ends a value inside { }`,
	} {
		if _, err := Parse([]byte("limits: [{name: a, "+text+"}]"), Allow); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %s", text, err, want)
		}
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
		return text == "0" || digits(count) && (err == nil || regexp.MustCompile("^("+units+")$").MatchString(per))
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
