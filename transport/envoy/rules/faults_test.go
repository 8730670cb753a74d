package rules

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
)

// Each file has one fault, which Parse or New finds.
func TestRefused(t *testing.T) {
	const limit = head + "rate_limit: "
	for _, c := range []struct{ rule, file, at string }{
		{"no domain", "descriptors: []", "a.yaml:1: domain:"},
		{"an empty domain", "descriptors: []\ndomain: ''", "a.yaml:2: domain:"},
		{"an empty file", "# nothing\n", "a.yaml:1:"},
		{"an empty first document", "---\n---\n" + head, "a.yaml:1:"},
		{"text, which is not quoted", "a-secret\n", "a.yaml:1:"},
		{"no mapping", "- a\n", "a.yaml:1:"},
		{"an unknown field", "domain: d\ndescriptors:\n- key: k\n  ratelimit: {}", "a.yaml:4: descriptors[0]:"},
		{"an unknown field where it has no effect", head + "replaces: [{x: 1}]", "a.yaml:4: descriptors[0].replaces[0]:"},
		{"a field that is no text", head + "1: a", "a.yaml:4: descriptors[0]:"},
		{"a field given twice", head + "value: a\n  value: b", "a.yaml:5: descriptors[0]:"},
		{"a list of text", "domain: d\ndescriptors: [a]", "a.yaml:2: descriptors[0]:"},
		{"a list with null", "domain: d\ndescriptors: [~]", "a.yaml:2: descriptors[0]:"},
		{"no list", "domain: d\ndescriptors: {key: k}", "a.yaml:2: descriptors:"},
		{"a list of lists without effect", head + "unit: [[]]", "a.yaml:4: descriptors[0].unit[0]:"},
		{"a float", head + "value: 1.5", "a.yaml:4: descriptors[0].value:"},
		{"a float without effect", head + "name: 1e3", "a.yaml:4: descriptors[0].name:"},
		{"text in a list", head + "value: {key: a}", "a.yaml:4: descriptors[0].value:"},
		{"binary", head + "value: !!binary YQ==", "a.yaml:4: descriptors[0].value:"},
		{"no boolean", head + "shadow_mode: maybe", "a.yaml:4: descriptors[0].shadow_mode:"},
		{"a boolean in quotes", head + "detailed_metric: 'true'", "a.yaml:4: descriptors[0].detailed_metric:"},
		{"too many requests", limit + "{unit: day, requests_per_unit: 4294967296}", "requests_per_unit:"},
		{"fewer than no requests", limit + "{unit: day, requests_per_unit: -1}", `"-1"`},
		{"a float of requests", limit + "{unit: day, requests_per_unit: 1.5}", `"1.5"`},
		{"a dot between thousands", limit + "{unit: day, requests_per_unit: 20.000}", "20000"},
		{"requests in quotes", limit + "{unit: day, requests_per_unit: '5'}", `"5"`},
		{"an empty key", "domain: d\ndescriptors:\n- value: v", "a.yaml:3: descriptors[0].key:"},
		{"key and value twice", head + "value: v\n- {key: k, value: v}", "a.yaml:5: descriptors[1]:"},
		{"key and value twice below", head + "descriptors: [{key: a}, {key: a}]", "a.yaml:4: descriptors[0].descriptors[1]:"},
		{"no unit", limit + "{requests_per_unit: 5}", "a.yaml:3: descriptors[0].rate_limit.unit:"},
		{"an unknown unit", limit + "{unit: fortnight}", "a.yaml:4: descriptors[0].rate_limit.unit:"},
		{"a unit with unlimited", limit + "{unit: day, unlimited: true}", "rate_limit.unit:"},
		{"an empty name in replaces", limit + "{unit: day, replaces: [{name: a}, {}]}", "a.yaml:3: descriptors[0].rate_limit.replaces[1].name:"},
		{"a rule that replaces its own name", limit + "{unit: day, name: a, replaces: [{name: a}]}", "replaces[0].name:"},
		{"share_threshold without a wildcard", head + "value: v\n  share_threshold: true", "a.yaml:3: descriptors[0].share_threshold:"},
		{"bad YAML", head + "value: a: b", "a.yaml:4:"},
		{"an unknown alias", head + "value: *v", "a.yaml:4:"},
		{"an alias in what it stands for", "domain: d\ndescriptors: &a [{key: k, descriptors: *a}]", "alias"},
		{"metadata that is no mapping", head + "metadata: [a]", "a.yaml:4: descriptors[0].metadata:"},
		{"metadata with a list as a field", head + "metadata: {[a]: b}", "a.yaml:4: descriptors[0].metadata:"},
		{"metadata with infinity", head + "metadata: {a: [.inf]}", `".inf"`},
		{"deep metadata", head + "metadata: {a: " + strings.Repeat("[", 16) + strings.Repeat("]", 16) + "}", "16"},
	} {
		_, err := read(false, c.file)
		wrong, ok := errors.AsType[*limits.FileError](err)
		if !ok || len(wrong.Faults) != 1 || !strings.Contains(err.Error(), c.at) || !strings.HasPrefix(err.Error(), "a.yaml:") {
			t.Errorf("%s: %v, want one fault: %s", c.rule, err, c.at)
		}
		golden.Error(t, c.rule, err)
	}
}

func TestAllFaultsInOrder(t *testing.T) {
	_, err := read(false, "domain: 1.5\ndescriptors:\n- key: [a]\n  x: 1\n- rate_limit: {unit: eon}\n")
	wrong, ok := errors.AsType[*limits.FileError](err)
	if !ok {
		t.Fatal(err)
	}
	var got []string
	for _, f := range wrong.Faults {
		got = append(got, fmt.Sprint(f.Line, f.Field))
	}
	if want := []string{"1domain", "3descriptors[0].key", "4descriptors[0]", "5descriptors[1].rate_limit.unit"}; !reflect.DeepEqual(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// Files as editors, Windows and web pages leave them are read, or refused with their line.
func TestSavedForms(t *testing.T) {
	utf16le := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(shop)) {
		utf16le = binary.LittleEndian.AppendUint16(utf16le, unit)
	}
	for name, file := range map[string]string{
		"byte order mark": "\ufeff" + shop, "UTF-16": string(utf16le), "CRLF": strings.ReplaceAll(shop, "\n", "\r\n"),
		"no last line end": strings.TrimSuffix(shop, "\n"), "tabs at line ends": strings.ReplaceAll(shop, "\n", "\t\n"),
		"version of YAML": "%YAML 1.2\n---\n" + shop, "separators": "---\n" + shop + "---\n", "empty lines": "\n\n" + shop + "\n\n",
	} {
		set, err := read(false, file)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := pathOf(set.Match("shop", ask("model=b"))); got != "shop.model_b" {
			t.Errorf("%s: the last rule is %q", name, got)
		}
	}
	for name, c := range map[string]struct{ file, at string }{
		"tab before a field":        {"domain: d\ndescriptors:\n- key: k\n\tvalue: v\n", "a.yaml:4:"},
		"no-break space in between": {"domain: d\ndescriptors:\n- key:\u00a0k\n", "a.yaml:3: descriptors[0]:"},
		"no-break space at the end": {head + "value: v\u00a0\n", "a.yaml:4: descriptors[0].value:"},
		"typographic quotes":        {head + "value: “v”\n", "a.yaml:4: descriptors[0].value:"},
		"Latin 1":                   {head + "value: \xfc\n", "a.yaml:4:"},
		"marks of a merge":          {"domain: d\n<<<<<<< HEAD\ndescriptors: []\n", "a.yaml:"},
	} {
		_, err := read(false, c.file)
		golden.Error(t, name, err)
		if err == nil || !strings.HasPrefix(err.Error(), c.at) {
			t.Errorf("%s: %v, want %s", name, err, c.at)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(shop))
	f.Add([]byte(head + "metadata: {a: [1, {b: ~}], <<: {c: .5}}\n  rate_limit: &l {unit: day}\n- {key: b, rate_limit: *l}"))
	f.Add([]byte("{\"domain\":\t\"d\"}"))
	f.Add([]byte("&a {<<: *a}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		d, err := Parse("a.yaml", data)
		if err == nil {
			var set *Set
			if set, err = New([]*Domain{d}, false); err == nil {
				for r := range set.Rules() {
					if r.Domain != d.Name || !strings.HasPrefix(r.Path, d.Name+".") || !r.Unlimited && r.Unit == NoUnit {
						t.Errorf("%q has the rule %+v", data, r)
					}
				}
				return
			}
		}
		wrong, ok := errors.AsType[*limits.FileError](err)
		if !ok || wrong.File != "a.yaml" || len(wrong.Faults) == 0 {
			t.Fatalf("%q: %v is no error of a file", data, err)
		}
		for _, fault := range wrong.Faults {
			if fault.Line < 1 || fault.Message == "" {
				t.Errorf("%q: the fault %+v has no line or no text", data, fault)
			}
		}
	})
}
