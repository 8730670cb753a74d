package limits

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
)

// documented is the limits file in the documentation.
const documented = `limits:
  - name: default            # used when a check names no limit
    rate: 1/s
    burst: 10
  - name: api
    rate: 100/m
    burst: 20
    on_failure: allow
    identify: header:x-api-key
    overrides:
      - key: "user:123"
        rate: 1000/m
        burst: 100
  - name: partners
    unlimited: true
  - name: banned
    burst: 0
`

func TestParseDocumentedFile(t *testing.T) {
	s, err := Parse([]byte(documented), Local)
	if err != nil {
		t.Fatal(err)
	}
	api := Rule{Name: "api", Limit: newLimit(t, 100, time.Minute, 20), Identify: "X-Api-Key"}
	vip := api
	vip.Limit = newLimit(t, 1000, time.Minute, 100)
	for _, c := range []struct {
		key  string
		want Rule
	}{
		{"k", Rule{Name: "default", Limit: newLimit(t, 1, time.Second, 10), OnFailure: Local}},
		{"user:124", api},
		{"user:123", vip},
		{"k", Rule{Name: "partners", Unlimited: true, OnFailure: Local}},
		{"k", Rule{Name: "banned", Limit: newLimit(t, 0, 0, 0), OnFailure: Local}},
	} {
		if r := s.Resolve(c.want.Name, c.key); r == nil || *r != c.want {
			t.Errorf("%s of %s is %+v, want %+v", c.want.Name, c.key, r, c.want)
		}
	}
	if names := slices.Collect(s.Names()); !slices.Equal(names, []string{"api", "banned", "default", "partners"}) {
		t.Errorf("names %q", names)
	}
}

func TestParseLimits(t *testing.T) {
	never := newLimit(t, 0, 0, 20)
	for _, c := range []struct {
		name, file string
		key        string // whose rule is looked up
		want       Rule   // for this key, by the limit a
	}{
		{"rate 0", `limits: [{name: a, rate: 0, burst: 20}]`, "k", Rule{Limit: never}},
		{"rate 0 in quotes", `limits: [{name: a, rate: "0", burst: 20}]`, "k", Rule{Limit: never}},
		{"burst left out", `limits: [{name: a, rate: 7/h}]`, "k", Rule{Limit: newLimit(t, 7, time.Hour, 7)}},
		{"burst 0 with a rate", `limits: [{name: a, rate: 7/h, burst: 0}]`, "k", Rule{Limit: newLimit(t, 7, time.Hour, 0)}},
		{"JSON", `{"limits":[{"name":"a","rate":"5/15m","burst":9,"unlimited":false}]}`, "k", Rule{Limit: newLimit(t, 5, 15*time.Minute, 9)}},
		{"policy", `limits: [{name: a, rate: 0, burst: 20, on_failure: redis}]`, "k", Rule{Limit: never, OnFailure: Redis}},
		{"identify ip", `limits: [{name: a, rate: 0, burst: 20, identify: ip}]`, "k", Rule{Limit: never}},
		{"reserved in another case", `limits: [{name: a, rate: 0, burst: 20}, {name: Inline, unlimited: true}]`, "k", Rule{Limit: never}},
		{"document mark", "---\nlimits: [{name: a, rate: 0, burst: 20}]\n...\n", "k", Rule{Limit: never}},
		{"byte order mark", "\ufefflimits: [{name: a, rate: 0, burst: 20}]", "k", Rule{Limit: never}},
		{"Windows lines", "limits:\r\n  - name: a\r\n    rate: 0\r\n    burst: 20\r\n", "k", Rule{Limit: never}},

		{"override of the rate alone", `limits: [{name: a, rate: 1/s, burst: 5, overrides: [{key: k, rate: 9/h}]}]`, "k",
			Rule{Limit: newLimit(t, 9, time.Hour, 9)}},
		{"override of the burst alone", `limits: [{name: a, rate: 1/s, burst: 5, overrides: [{key: k, burst: 9}]}]`, "k",
			Rule{Limit: newLimit(t, 1, time.Second, 9)}},
		{"override bans", `limits: [{name: a, unlimited: true, overrides: [{key: k, burst: 0}]}]`, "k", Rule{Limit: newLimit(t, 0, 0, 0)}},
		{"override of unlimited", `limits: [{name: a, unlimited: true, overrides: [{key: k, rate: 1/s}]}]`, "k",
			Rule{Limit: newLimit(t, 1, time.Second, 1)}},
		{"override is unlimited", `limits: [{name: a, rate: 1/s, overrides: [{key: k, unlimited: true}]}]`, "k", Rule{Unlimited: true}},
		{"override inherits the rest", `limits: [{name: a, rate: 1/s, on_failure: deny, identify: "header:A", overrides: [{key: k, burst: 2}]}]`, "k",
			Rule{Limit: newLimit(t, 1, time.Second, 2), OnFailure: Deny, Identify: "A"}},
		{"override of another key", `limits: [{name: a, rate: 1/s, overrides: [{key: k, burst: 2}]}]`, "K",
			Rule{Limit: newLimit(t, 1, time.Second, 1)}},
		{"override of an address", `limits: [{name: a, rate: 1/s, overrides: [{key: "2001:db8::/64", burst: 2}]}]`, "2001:db8::/64",
			Rule{Limit: newLimit(t, 1, time.Second, 2)}},

		{"alias", `limits: [{name: b, rate: &r 1/s, burst: &b 3}, {name: a, rate: *r, burst: *b}]`, "k",
			Rule{Limit: newLimit(t, 1, time.Second, 3)}},
		{"merge", "limits:\n- &b {name: b, rate: 1/s, burst: 3}\n- {<<: *b, name: a, burst: 4}", "k",
			Rule{Limit: newLimit(t, 1, time.Second, 4)}},
		{"merge of several", "limits:\n- &b {name: b, rate: 1/s, burst: 3}\n- &c {name: c, burst: 0}\n- {name: a, <<: [*c, *b]}", "k",
			Rule{Limit: newLimit(t, 1, time.Second, 0)}},
		{"merge into itself", "limits:\n- &a {<<: *a, name: a, rate: 1/s, burst: 3}", "k",
			Rule{Limit: newLimit(t, 1, time.Second, 3)}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.want.Name = "a"
			if r := parse(t, c.file).Resolve("a", c.key); r == nil || *r != c.want {
				t.Errorf("rule %+v, want %+v", r, c.want)
			}
		})
	}
}

func TestParseGivesTheDefaultAway(t *testing.T) {
	for file, want := range map[string]Rule{
		`limits: []`: {Limit: newLimit(t, 1, time.Second, 10)},
		`limits: [{name: default, unlimited: true}]`: {Unlimited: true},
	} {
		want.Name = "default"
		if r := parse(t, file).Resolve("default", "k"); r == nil || *r != want {
			t.Errorf("%s: default is %+v, want %+v", file, r, want)
		}
	}
}

func TestParseErrors(t *testing.T) {
	for _, c := range []struct{ name, file, places string }{
		{"empty", "", "1"},
		{"comments only", "# nothing\n", "1"},
		{"nothing behind a separator", "---\n", "1"},
		{"text, which is not quoted", "a-secret", "1"},
		{"list", "- name: a", "1"},
		{"no list", "{}", "1 limits"},
		{"null list", "limits:", "1 limits"},
		{"mapping for a list", "limits:\n  api: {rate: 1/s}", "2 limits"},
		{"two documents", "limits: []\n---\nlimits: []", "2"},
		{"syntax", "limits:\n  - name: a\n   rate: 1/s", "3"},
		{"tab", "limits:\n\t- name: a", "2"},
		{"unknown anchor", "limits: *a", "1"},
		{"bad bytes", "limits: \xff", "1"},
		{"syntax of a second document", "limits: []\n---\n]", "3"},

		{"unknown top field", "limit: []\nlimits: []", "1"},
		{"unknown field", "limits:\n- name: a\n  rate: 1/s\n  brust: 2", "4 limits[0]"},
		{"unknown field of an override", "limits:\n- name: a\n  rate: 1/s\n  overrides:\n  - key: k\n    on_failure: deny\n    burst: 1", "6 limits[0].overrides[0]"},
		{"field in another case", "limits: [{Name: a, name: a, burst: 0}]", "1 limits[0]"},
		{"mapping as a field", "limits: [{name: a, burst: 0, {x: y}: z}]", "1 limits[0]"},
		{"field given twice", "limits:\n- name: a\n  burst: 0\n  burst: 1", "4 limits[0]"},
		{"bad merge", "limits: [{name: a, burst: 0, <<: x}]", "1 limits[0]"},
		{"entry is text", "limits:\n- api", "2 limits[0]"},

		{"no name", "limits:\n- rate: 1/s", "2 limits[0].name"},
		{"null name", "limits: [{name: , rate: 1/s}]", "1 limits[0].name"},
		{"tag on a name", "limits: [{name: !env NAME, rate: 1/s}]", "1 limits[0].name"},
		{"list as a name", "limits: [{name: [a], rate: 1/s}]", "1 limits[0].name"},
		{"bad name", "limits: [{name: a b, rate: 1/s}]", "1 limits[0].name"},
		{"empty name", "limits: [{name: '', rate: 1/s}]", "1 limits[0].name"},
		{"reserved names", "limits:\n- {name: inline, rate: 1/s}\n- {name: unknown, rate: 1/s}", "2 limits[0].name, 3 limits[1].name"},
		{"name given twice", "limits:\n- {name: a, rate: 1/s}\n- {name: a, rate: 1/s}", "3 limits[1].name"},

		{"no rate", "limits:\n- name: a", "2 limits[0].rate"},
		{"burst without a rate", "limits:\n- name: a\n  burst: 5", "2 limits[0].rate"},
		{"rate 0 without a burst", "limits:\n- name: a\n  rate: 0", "2 limits[0].burst"},
		{"number as a rate", "limits:\n- name: a\n  rate: 100", "3 limits[0].rate"},
		{"null rate", "limits:\n- name: a\n  rate:", "3 limits[0].rate"},
		{"list as a rate", "limits:\n- name: a\n  rate: [1/s]", "3 limits[0].rate"},
		{"negative burst", "limits: [{name: a, rate: 1/s, burst: -1}]", "1 limits[0].burst"},
		{"hexadecimal burst", "limits: [{name: a, rate: 1/s, burst: 0x10}]", "1 limits[0].burst"},
		{"burst with a fraction", "limits: [{name: a, rate: 1/s, burst: 1.5}]", "1 limits[0].burst"},
		{"text as a burst", "limits: [{name: a, rate: 1/s, burst: 'five'}]", "1 limits[0].burst"},
		{"null burst", "limits: [{name: a, rate: 1/s, burst: }]", "1 limits[0].burst"},
		{"burst beyond integers", "limits: [{name: a, rate: 1/s, burst: 9223372036854775808}]", "1 limits[0].burst"},
		{"burst too large", "limits:\n- name: a\n  rate: 1/d\n  burst: 26689", "4 limits[0].burst"},
		{"rate too large", "limits:\n- name: a\n  rate: 9223372036854775807/s", "3 limits[0].rate"},
		{"unlimited with a rate", "limits: [{name: a, rate: 1/s, unlimited: true}]", "1 limits[0].unlimited"},
		{"unlimited with a burst", "limits: [{name: a, burst: 0, unlimited: true}]", "1 limits[0].unlimited"},
		{"text as a boolean", "limits: [{name: a, unlimited: maybe}]", "1 limits[0].unlimited"},
		{"null boolean", "limits: [{name: a, unlimited: , rate: 1/s}]", "1 limits[0].unlimited"},

		{"bad policy", "limits: [{name: a, burst: 0, on_failure: open}]", "1 limits[0].on_failure"},
		{"boolean as a policy", "limits: [{name: a, burst: 0, on_failure: true}]", "1 limits[0].on_failure"},

		{"overrides are no list", "limits: [{name: a, burst: 0, overrides: {key: k}}]", "1 limits[0].overrides"},
		{"override is text", "limits: [{name: a, burst: 0, overrides: [k]}]", "1 limits[0].overrides[0]"},
		{"override without a key", "limits: [{name: a, burst: 0, overrides: [{burst: 0}]}]", "1 limits[0].overrides[0].key"},
		{"override with a key alone", "limits: [{name: a, rate: 1/s, overrides: [{key: k}]}]", "1 limits[0].overrides[0]"},
		{"null as a key", "limits: [{name: a, burst: 0, overrides: [{key: null, burst: 0}]}]", "1 limits[0].overrides[0].key"},
		{"empty key", "limits: [{name: a, burst: 0, overrides: [{key: '', burst: 0}]}]", "1 limits[0].overrides[0].key"},
		{"key given twice", "limits: [{name: a, burst: 0, overrides: [{key: k, burst: 0}, {key: k, burst: 0}]}]", "1 limits[0].overrides[1].key"},
		{"override needs a rate", "limits: [{name: a, burst: 0, overrides: [{key: k, burst: 1}]}]", "1 limits[0].overrides[0].rate"},
		{"override with a bad rate", "limits: [{name: a, burst: 0, overrides: [{key: k, rate: 1}]}]", "1 limits[0].overrides[0].rate"},
		{"text as the burst of an override", "limits: [{name: a, burst: 0, overrides: [{key: k, burst: x}]}]", "1 limits[0].overrides[0].burst"},
		{"override with a bad burst", "limits: [{name: a, rate: 1/d, overrides: [{key: k, burst: 26689}]}]", "1 limits[0].overrides[0].burst"},

		{"several, in the order of their lines", "limits:\n- name: a\n  burst: x\n  on_failure: y\n- name: inline\n  rate: 1\n  overrides: [{}]", "3 limits[0].burst, 4 limits[0].on_failure, 5 limits[1].name, 6 limits[1].rate"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, err := Parse([]byte(c.file), Allow)
			fe, ok := errors.AsType[*FileError](err)
			if !ok || s != nil {
				t.Fatalf("set %v, error %v", s, err)
			}
			fe.File = "f"
			if got := placesOf(err); got != c.places {
				t.Errorf("the faults are at %q, want %q", got, c.places)
			}
			golden.Error(t, "", err)
		})
	}
}

func TestParseBoundsOfKeys(t *testing.T) {
	longest := strings.Repeat("é", bucket.MaxKeyBytes/2)
	file := `limits: [{name: a, rate: 1/s, overrides: [{key: "` + longest + `", burst: 2}]}]`
	if got := parse(t, file).Resolve("a", longest).Limit.Burst(); got != 2 {
		t.Errorf("the longest key's burst is %d", got)
	}
	if _, err := Parse([]byte(strings.Replace(file, "éé", "ééé", 1)), Allow); err == nil || len(err.Error()) > 300 {
		t.Errorf("a longer key: error %v", err)
	}
}

func TestParseIdentify(t *testing.T) {
	for _, s := range []string{"", "IPv4", "header", "header:", "header: ", "header:X Y", "header:X:", "header:Ä", "header:a\x7f", "header:a/b", "cookie:x"} {
		if h, err := parseIdentify(s); h != "" || err == nil || !strings.HasSuffix(err.Error(), identifyAllowed) {
			t.Errorf("parseIdentify(%q) = %q, %v", s, h, err)
		}
	}
	for s, want := range map[string]string{"ip": "", "header:x-api-key": "X-Api-Key", "header:~t!#$%&'*+-.^_`|9": "~t!#$%&'*+-.^_`|9"} {
		if h, err := parseIdentify(s); !strings.EqualFold(h, want) || err != nil {
			t.Errorf("parseIdentify(%q) = %q, %v", s, h, err)
		}
	}
}

func TestFileErrorEnds(t *testing.T) {
	e := FileError{Faults: slices.Repeat([]Fault{{Line: 2, Message: "is wrong"}}, 30)}
	lines := strings.Split(e.Error(), "\n")
	if len(lines) != 21 || lines[0] != "limits file:2: is wrong" || lines[20] != "limits file: and 10 more" {
		t.Errorf("%d lines, %q to %q", len(lines), lines[0], lines[len(lines)-1])
	}
}

// Each mapping merges the one before it twice. If each were read as often as it is named, this would take for
// ever.
func TestParseMergesOnce(t *testing.T) {
	var file strings.Builder
	file.WriteString("limits:\n- &a0 {name: n0, burst: 0}\n")
	for i := range 40 {
		last, name := string(rune('A'+i)), string(rune('A'+i+1))
		if i == 0 {
			last = "a0"
		}
		file.WriteString("- &" + name + " {name: n" + name + ", <<: [*" + last + ", *" + last + "]}\n")
	}
	if _, err := Parse([]byte(file.String()), Allow); err == nil {
		return
	} else if fe, ok := errors.AsType[*FileError](err); !ok || len(fe.Faults) > 100 {
		t.Errorf("error %v", err)
	}
}

// A file of some kilobytes must not take gigabytes of memory or minutes of time.
func TestParseBoundsAliases(t *testing.T) {
	alloc.SkipUnderRace(t)
	const many = 1500
	repeat := func(format string) string {
		var b strings.Builder
		for i := range many {
			fmt.Fprintf(&b, format, i)
		}
		return b.String()
	}
	for name, file := range map[string]string{
		"overrides": "limits:\n- name: a\n  burst: 0\n  overrides: &o [" + repeat("{key: k%d, burst: 1, rate: 1/s}, ") + "]\n" + repeat("- {name: n%d, burst: 0, overrides: *o}\n"),
		"merges":    "limits:\n- &n {name: a, burst: 0, " + repeat("x%d: 0, ") + "}\n" + repeat("- {name: n%d, <<: *n}\n"),
		"a list":    "limits:\n- &n {name: a, burst: 0, <<: &l [" + strings.Repeat("{}, ", many) + "]}\n" + repeat("- {name: n%d, <<: *l, burst: 0}\n"),
	} {
		_, err := Parse([]byte(file), Allow)
		if fe, ok := errors.AsType[*FileError](err); !ok || !slices.ContainsFunc(fe.Faults, func(f Fault) bool {
			return strings.HasPrefix(f.Message, "aliases repeat too much") || strings.HasPrefix(f.Message, "too many errors")
		}) {
			t.Errorf("%s: error %.1000v", name, err)
		}
	}
	// There is no bound for files without aliases, and some aliases may repeat a long list.
	parse(t, "limits:\n- {name: a, burst: 0, overrides: ["+repeat("{key: k%d,burst: 0},")+"]}\n"+repeat("- {name: n%d,burst: 0}\n"))
	parse(t, "limits:\n- {name: a, burst: 0, overrides: &o ["+repeat("{key: k%d, burst: 0},")+"]}\n- {name: b, burst: 0, overrides: *o}\n- {name: c, burst: 0, overrides: *o}\n")
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(documented))
	for _, seed := range []string{
		"", "---\n...\n", "limits: []", "limits: [{name: a, rate: 0, burst: 20}]", "limits:\n- &b {name: b, rate: 1/s}\n- {<<: [*b, *b], name: a}",
		"limits: &a [*a]", "&a {limits: *a}", "limits: [{name: a, burst: !!int x}]", "? [x]\n: y", "limits: [{<<: {<<: {}}}]",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := Parse(data, Deny)
		if err != nil {
			fe, ok := errors.AsType[*FileError](err)
			if !ok || s != nil || len(fe.Faults) == 0 {
				t.Fatalf("set %v, error %v", s, err)
			}
			for _, fault := range fe.Faults {
				if fault.Line < 1 || fault.Message == "" || strings.ContainsAny(fault.Message+fault.Field, "\n\r") {
					t.Errorf("fault %+v", fault)
				}
			}
			return
		}
		for e := range s.Entries() {
			r := s.Resolve(e.Limit, e.Key)
			if r == nil || r.Name != e.Limit || r.Version != 0 || r.Limit.Burst() != e.Burst || r.Unlimited != e.Unlimited {
				t.Errorf("rule %+v of %+v", r, e)
			}
			// Every entry that was read must be valid as an edit for other nodes.
			edit := *e
			edit.Version = 1
			if err := edit.validate(); err != nil {
				t.Errorf("%+v: %v", e, err)
			}
		}
		if s.Resolve("default", "k") == nil || s.Resolve("inline", "k") != nil || s.Resolve("unknown", "k") != nil {
			t.Error("default is missing, or a reserved name defined")
		}
	})
}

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
	for fields, field := range map[string]string{
		"notify_at: [80.5]":                    "notify_at",
		"notify_at: [~]":                       "notify_at",
		"plans: {pro: }":                       "plans.pro",
		"overrides: [~]":                       "overrides[0]",
		"overrides: [{key: , burst: 0}]":       "overrides[0].key",
		"overrides: [{key: !env K, burst: 0}]": "overrides[0].key",
		"overrides: [{key: 7, burst: 0}, {key: '7', burst: 0}]": "overrides[1].key",
		"anchor_day: 15e-1":    "anchor_day",
		"$schema: limits.json": "",
	} {
		wantFault(t, "quota: 5/month, "+fields, field)
	}
}
