package rules

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
)

// mustSet returns the rules of files.
func mustSet(tb testing.TB, merge bool, files ...string) *Set {
	tb.Helper()
	set, err := read(merge, files...)
	if err != nil {
		tb.Fatal(err)
	}
	return set
}

func read(merge bool, files ...string) (*Set, error) {
	var domains []*Domain
	for i, text := range files {
		d, err := Parse(string(rune('a'+i))+".yaml", []byte(text))
		if err != nil {
			return nil, err
		}
		domains = append(domains, d)
	}
	return New(domains, merge)
}

// ask returns the entries of a descriptor such as "user=vip, method=POST".
func ask(text string) (all []Entry) {
	for part := range strings.SplitSeq(text, ", ") {
		if key, value, ok := strings.Cut(part, "="); ok {
			all = append(all, Entry{key, value})
		}
	}
	return all
}

func pathOf(r *Rule) string {
	if r == nil {
		return ""
	}
	return r.Path
}

func TestMatch(t *testing.T) {
	levels := `domain: d
descriptors:
- {key: k, value: "a*", descriptors: [{key: x, rate_limit: {unit: day}}]}
- {key: k, value: "ab*", rate_limit: {unit: day}}
- {key: k, value: "*z", rate_limit: {unit: day}}
- {key: k, value: "q*r*s", rate_limit: {unit: day}}
- {key: k, value: abc, rate_limit: {unit: day}}
- {key: k, rate_limit: {unit: day}, descriptors: [{key: x, rate_limit: {unit: day}}, {key: y, rate_limit: {unit: day}}]}
- {key: j, value: b_c, rate_limit: {unit: day}}
- {key: any, value: "*", rate_limit: {unit: day}}
- {key: any, rate_limit: {unit: hour}}
- {key: only, value: x, rate_limit: {unit: day}}
`
	for _, c := range []struct{ rule, file, asked, want string }{
		{"no entries", shop, "", ""},
		{"an unknown key", shop, "colour=red", ""},
		{"the key alone", shop, "user=u1", "shop.user"},
		{"the key alone, with an empty value", shop, "user=", "shop.user"},
		{"more entries than the rule", shop, "user=u1, x=y", ""},
		{"fewer entries than the rule", shop, "tenant=t", ""},
		{"all entries", shop, "tenant=t, method=POST", "shop.tenant.method_POST"},
		{"another order", shop, "method=POST, tenant=t", ""},
		{"an exact value", shop, "user=vip", "shop.user_vip"},
		{"an exemption", shop, "user=free", ""},
		{"a wildcard", shop, "path=/api/a", "shop.path_/api/*"},
		{"no wildcard fits", shop, "path=/other", ""},

		{"the exact value goes first", levels, "k=abc", "d.k_abc"},
		{"wildcards count in the order of the file", levels, "k=abd, x=1", "d.k_a*.x"},
		{"the first hit decides", levels, "k=abd", ""},
		{"no way back to another wildcard or the key alone", levels, "k=az, y=1", ""},
		{"* at the beginning", levels, "k=xyz", "d.k_*z"},
		{"several *", levels, "k=q1r2s", "d.k_q*r*s"},
		{"several * match nothing too", levels, "k=qrs", "d.k_q*r*s"},
		{"several * in their order only", levels, "k=qsr", "d.k"},
		{"* matches an empty value", levels, "any=", "d.any_*"},
		{"the text of key and value is compared", levels, "j_b=c", "d.j_b_c"},
		{"a rule with a value does not match the key alone", levels, "only=y", ""},
	} {
		if got := pathOf(mustSet(t, false, c.file).Match(c.file[8:strings.Index(c.file, "\n")], ask(c.asked))); got != c.want {
			t.Errorf("%s: %q is limited by %q, want %q", c.rule, c.asked, got, c.want)
		}
	}
	set := mustSet(t, false, shop)
	if set.Match("nope", ask("user=u1")) != nil || set.Has("nope") || !set.Has("shop") {
		t.Error("a domain without rules has some, or shop has none")
	}
	if none := new(Set); none.Has("") || none.Match("", ask("user=u1")) != nil {
		t.Error("an empty set has rules")
	}
}

func TestRuleHasWhatTheFileSays(t *testing.T) {
	set := mustSet(t, false, shop)
	match := func(asked string) *Rule {
		r := set.Match("shop", ask(asked))
		if r == nil {
			t.Fatalf("%s has no rule", asked)
		}
		return r
	}
	if r := match("user=u1"); r.Name != "per-user" || r.Unit != Day || r.Requests != 5 || r.Domain != "shop" || r.Shadow || r.Quota || r.Patterns != nil {
		t.Errorf("user=u1: %+v", r)
	}
	if r := match("user=vip"); !r.Unlimited || r.Unit != NoUnit {
		t.Errorf("user=vip: %+v", r)
	}
	if r := match("user=ban"); r.Unlimited || r.Requests != 0 || r.Unit != Day {
		t.Errorf("user=ban: %+v", r)
	}
	if r := match("gold=g"); !slices.Equal(r.Replaces, []string{"per-user"}) {
		t.Errorf("gold=g: %+v", r)
	}
	if !match("trial=a").Shadow || !match("model=b").Quota {
		t.Error("shadow_mode or quota_mode is lost")
	}
	if r := match("path=/api/a"); r.Patterns != nil {
		t.Errorf("the values of /api/* share their tokens: %q", r.Patterns)
	}
	if r := match("path=/pool/a"); !slices.Equal(r.Patterns, []string{"/pool/*"}) || r != match("path=/pool/b") {
		t.Errorf("the values of /pool/* do not share their tokens: %q", r.Patterns)
	}
}

// The patterns of a rule are those of its own branch, though branches begin alike.
func TestSharedPatterns(t *testing.T) {
	set := mustSet(t, false, `domain: d
descriptors:
- key: a
  value: x*
  share_threshold: true
  descriptors:
  - {key: b, rate_limit: {unit: day}, descriptors: [{key: c, value: "*", share_threshold: true, rate_limit: {unit: day}}]}
  - {key: b, value: y*, share_threshold: true, rate_limit: {unit: day}}
`)
	for asked, want := range map[string][]string{
		"a=x1, b=1": {"x*", ""}, "a=x1, b=1, c=1": {"x*", "", "*"}, "a=x1, b=y1": {"x*", "y*"},
	} {
		if r := set.Match("d", ask(asked)); r == nil || !slices.Equal(r.Patterns, want) {
			t.Errorf("%s: %+v, want the patterns %q", asked, r, want)
		}
	}
}

func TestRulesAreInTheOrderOfTheFiles(t *testing.T) {
	set := mustSet(t, true, shop, "domain: b\ndescriptors: [{key: z, rate_limit: {unit: day}}]",
		"domain: shop\ndescriptors: [{key: more, rate_limit: {unit: day}}]")
	var paths []string
	for r := range set.Rules() {
		paths = append(paths, r.Path)
	}
	want := []string{"shop.user", "shop.user_vip", "shop.user_ban", "shop.trial", "shop.path_/api/*", "shop.path_/pool/*",
		"shop.tenant.method_POST", "shop.gold", "shop.model_a", "shop.model_b", "shop.more", "b.z"}
	if !slices.Equal(paths, want) {
		t.Errorf("%q, want %q", paths, want)
	}
	for r := range set.Rules() { // may be left early
		if r.Path == "shop.user" {
			break
		}
		t.Errorf("the first rule is %s", r.Path)
	}
}

func TestMerge(t *testing.T) {
	const more = "domain: shop\ndescriptors: [{key: more, rate_limit: {unit: day}}]"
	if got := pathOf(mustSet(t, true, shop, more).Match("shop", ask("more=1"))); got != "shop.more" {
		t.Errorf("the rule of the second file is %q", got)
	}
	for _, c := range []struct {
		merge        bool
		second, want string
	}{
		{false, more, "b.yaml:1: domain:"},
		{true, "domain: shop\ndescriptors:\n- key: more\n- key: user\n  value: vip\n", "b.yaml:4: descriptors[1]:"},
	} {
		_, err := read(c.merge, shop, c.second)
		golden.Error(t, fmt.Sprint("merge ", c.merge), err)
		if err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
}

// Rules that came without a file are checked too. Their faults have no line.
func TestFaultsWithoutFile(t *testing.T) {
	deep := []Descriptor{{Key: "k"}}
	for range maxLevels {
		deep = []Descriptor{{Key: "k", Descriptors: deep}}
	}
	long := Descriptor{Key: strings.Repeat("k", 1<<20), Descriptors: make([]Descriptor, 100)}
	for i := range long.Descriptors {
		long.Descriptors[i].Key = strings.Repeat("i", i+1)
	}
	for name, c := range map[string]struct {
		from  Domain
		field string
	}{
		"no name":      {Domain{}, "domain"},
		"no such unit": {Domain{Name: "d", Descriptors: []Descriptor{{Key: "k", Limit: &Limit{Unit: Week + 1}}}}, "descriptors[0].rate_limit.unit"},
		"too deep":     {Domain{Name: "d", Descriptors: deep}, "descriptors[0]" + strings.Repeat(".descriptors[0]", maxLevels-1) + ".descriptors"},
		"long paths":   {Domain{Name: "d", Descriptors: []Descriptor{long}}, "descriptors[0].descriptors[62]"},
	} {
		c.from.Source = "xds:18000"
		_, err := New([]*Domain{&c.from}, false)
		wrong, ok := errors.AsType[*limits.FileError](err)
		if !ok || wrong.File != "xds:18000" || len(wrong.Faults) != 1 || wrong.Faults[0].Field != c.field || wrong.Faults[0].Line != 0 {
			t.Errorf("%s: %+v, want one fault in %s", name, wrong, c.field)
		}
	}
}

func TestMatchAllocatesNothing(t *testing.T) {
	set := mustSet(t, false, shop)
	for _, asked := range []string{"user=vip", "user=u1", "path=/pool/" + strings.Repeat("a", 400), "tenant=t, method=POST"} {
		entries := ask(asked)
		if got := testing.AllocsPerRun(100, func() {
			if set.Match("shop", entries) == nil {
				t.Errorf("%s has no rule", asked)
			}
		}); got != 0 {
			t.Errorf("%s allocates %v times", asked, got)
		}
	}
}

func BenchmarkMatch(b *testing.B) {
	set := mustSet(b, false, shop)
	for _, asked := range []string{"user=vip", "user=u1", "path=/pool/a", "tenant=t, method=POST"} {
		entries := ask(asked)
		b.Run(asked, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				set.Match("shop", entries)
			}
		})
	}
}
