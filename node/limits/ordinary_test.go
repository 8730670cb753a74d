package limits

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func termsByID(s *Set) map[ID]Terms {
	all := map[ID]Terms{}
	for e := range s.Entries() {
		all[e.ID] = e.Terms
	}
	return all
}

// Each form gives the entries of its plain one, so nothing new is stored or sent. Older nodes get the plain one from limits apply.
func TestOrdinaryForms(t *testing.T) {
	const quota = `{"limits":[{"name":"a","quota":"5/day","overrides":[]}]}`
	const notified = `{"limits":[{"name":"a","quota":"5/day","notify_at":[80,100],"overrides":[]}]}`
	forms := map[string]string{
		"limits: [{name: a, quota: 5/day, overrides: }]":                          quota,
		"limits: [{name: a, quota: 5/day, plans: ~}]":                             quota,
		"limits: [{name: a, quota: 5/day, notify_at: }]":                          quota,
		"limits: [{name: a, quota: 5/day, notify_at: []}]":                        quota,
		`{"limits": [{"name": "a", "quota": "5/day", "overrides": null}]}`:        quota,
		`{"$schema": "limits.json", "limits": [{"name": "a", "quota": "5/day"}]}`: quota,
		"limits: [{name: a, quota: 5/day, notify_at: [100.0, 80.0]}]":             notified,
		"limits: [{name: a, quota: 5/day, notify_at: '80.0%, 100'}]":              notified,

		"limits: [{name: 404, burst: 0}]":                          `{"limits":[{"name":"404","burst":0,"overrides":[]}]}`,
		"limits: [{name: a, rate: 0.0, burst: 1}]":                 `{"limits":[{"name":"a","rate":"0","burst":1,"overrides":[]}]}`,
		"limits: [{name: a, rate: 1/s, burst: 1e+06}]":             `{"limits":[{"name":"a","rate":"1/s","burst":1000000,"overrides":[]}]}`,
		"limits: [{name: a, rate: 1/s, plans: {p: {burst: 2e3}}}]": `{"limits":[{"name":"a","rate":"1/s","plans":{"p":{"burst":2000}},"overrides":[]}]}`,
	}
	for _, key := range []string{"12345", "007", "1e3", "0x10", "1_000", "-1", "1.10", "123456789012345678901234567890", "true", "True", "2027-01-17", ".inf"} {
		plain := `{"limits":[{"name":"a","rate":"1/s","overrides":[{"key":"` + key + `","burst":5}]}]}`
		forms["limits: [{name: a, rate: 1/s, overrides: [{key: "+key+", burst: 5}]}]"] = plain
		forms[strings.Replace(plain, `"`+key+`"`, key, 1)] = plain
	}
	for file, plain := range forms {
		set := parse(t, file)
		if got, want := termsByID(set), termsByID(parse(t, plain)); !maps.Equal(got, want) || len(set.Warnings()) > 0 {
			t.Errorf("%s means %v with the warnings %v, expected %v", file, got, set.Warnings(), want)
		}
		if got := string(Portable([]byte(file))); got != plain+"\n" {
			t.Errorf("%s is sent as %s, expected %s", file, got, plain)
		}
	}
}

func TestKeysThatWerePrintedAsFloats(t *testing.T) {
	for key, warnings := range map[string]int{"12345.0": 1, "1.2345678e+07": 1, `"12345.0"`: 0} {
		set := parse(t, "limits: [{name: a, rate: 1/s, overrides: [{key: "+key+", burst: 5}]}]")
		if len(set.Warnings()) != warnings {
			t.Errorf("%s has the warnings %v, expected %d", key, set.Warnings(), warnings)
		}
	}
}

func TestNoBeginningOfAFileDeletesAllLimits(t *testing.T) {
	for _, file := range []string{
		"$schema: limits.json\nlimits:\n  # the API\n  - name: a\n    overrides:\n    plans:\n    rate: 1/s\n",
		`{"$schema": "limits.json", "limits": [{"name": "a", "overrides": null, "rate": "1/s"}]}`,
	} {
		parse(t, file)
		for end := range len(file) {
			if set, err := Parse([]byte(file[:end]), Allow); err == nil && set.Resolve("a", "") == nil {
				t.Errorf("%q is accepted", file[:end])
			}
		}
	}
}

func TestFormsThatStayRefused(t *testing.T) {
	for fields, want := range map[string]string{
		"notify_at: [80.5]":                    "is not a valid percentage",
		"notify_at: [~]":                       "is not a valid percentage",
		"plans: {pro: }":                       "plans.pro: null is not a mapping",
		"overrides: [~]":                       "overrides[0]: null is not a mapping",
		"overrides: [{key: , burst: 0}]":       "key: is not a string",
		"overrides: [{key: !env K, burst: 0}]": "key: is not a string",
		"overrides: [{key: 7, burst: 0}, {key: '7', burst: 0}]": "is given twice",
		"anchor_day: 15e-1":    "is not a day of the month",
		"$schema: limits.json": "is not a field",
	} {
		_, err := Parse(fmt.Appendf(nil, "limits: [{name: a, quota: 5/month, %s}]", fields), Allow)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, expected %s", fields, err, want)
		}
	}
}
