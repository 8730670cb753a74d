package rules

import (
	_ "embed"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
)

//go:embed testdata/shop.yaml
var shop string

// head begins a file with one descriptor, whose other fields may follow.
const head = "domain: d\ndescriptors:\n- key: k\n  "

func TestAccepted(t *testing.T) {
	minute := &Limit{Unit: Minute, Requests: 7}
	for _, c := range []struct {
		rule, file string
		want       Descriptor
	}{
		{"value as written: yes", head + "value: yes", Descriptor{Value: "yes"}},
		{"value as written: a number", head + "value: 123", Descriptor{Value: "123"}},
		{"value as written: leading zeros", head + "value: 0123", Descriptor{Value: "0123"}},
		{"value as written: a date", head + "value: 2026-01-02", Descriptor{Value: "2026-01-02"}},
		{"value in quotes", head + `value: "1.5"`, Descriptor{Value: "1.5"}},
		{"booleans of YAML 1.1", head + "shadow_mode: yes\n  quota_mode: On\n  share_threshold: no", Descriptor{Shadow: true, Quota: true}},
		{"null is absent", head + "value: null\n  rate_limit: ~\n  descriptors:\n  shadow_mode: null\n  metadata: null", Descriptor{}},
		{"empty is absent", head + "value: ''\n  descriptors: []\n  rate_limit: {unit: minute, requests_per_unit: 7, name: '', replaces: []}",
			Descriptor{Limit: minute}},
		{"requests_per_unit left out", head + "rate_limit: {unit: SECOND}", Descriptor{Limit: &Limit{Unit: Second}}},
		{"largest requests_per_unit", head + "rate_limit: {unit: Week, requests_per_unit: 4294967295}",
			Descriptor{Limit: &Limit{Unit: Week, Requests: 4294967295}}},
		{"numbers of YAML 1.1", head + "rate_limit: {unit: day, requests_per_unit: 1_000}", Descriptor{Limit: &Limit{Unit: Day, Requests: 1000}}},
		{"octal numbers of YAML 1.1", head + "rate_limit: {unit: day, requests_per_unit: 010}", Descriptor{Limit: &Limit{Unit: Day, Requests: 8}}},
		{"names in replaces", head + "rate_limit: {unlimited: true, replaces: [{name: a}, {name: 1}]}",
			Descriptor{Limit: &Limit{Unlimited: true, Replaces: []string{"a", "1"}}}},
		{"a name beside domain", "name: x\n" + head, Descriptor{}},
		{"known fields without effect", head + "unit: hour\n  domain: x\n  replaces: [{key: 1, metadata: 1.5}]\n  detailed_metric: true\n  value_to_metric: false",
			Descriptor{}},
		{"only the first document", head + "\n---\ndomain: [other", Descriptor{}},
		{"aliases", "name: &n k\n" + head + "value: *n", Descriptor{Value: "k"}},
		{"merged mappings", "rate_limit: &l {unit: minute, requests_per_unit: 9}\n" + head + "rate_limit: {requests_per_unit: 7, <<: *l}",
			Descriptor{Limit: minute}},
		{"JSON", `{"domain": "d", "descriptors": [{"key": "k", "value": "1.5"}]}`, Descriptor{Value: "1.5"}},
		{"JSON with tabs", "{\n\t\"domain\":\t\"d\",\n\t\"descriptors\": [{\"key\": \"k\",\t\"value\": \"yes\"}]}", Descriptor{Value: "yes"}},
	} {
		d, err := Parse("a.yaml", []byte(c.file))
		if err != nil || d.Name != "d" || d.Source != "a.yaml" || len(d.Descriptors) != 1 {
			t.Errorf("%s: %+v, %v", c.rule, d, err)
			continue
		}
		c.want.Key, c.want.Line = "k", d.Descriptors[0].Line
		if got := d.Descriptors[0]; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v with %+v, want %+v", c.rule, got, got.Limit, c.want)
		}
	}
}

func TestMetadata(t *testing.T) {
	d, err := Parse("", []byte("metadata: &b {x: 1, y: 2}\n"+head+`metadata:
    text: a
    "yes": "yes"
    on: yes
    1: 0x10
    half: .5
    none: ~
    day: 2026-01-02
    list: [a, [1, {b: c}]]
    merged: {<<: *b, x: 3}
`))
	if err != nil {
		t.Fatal(err)
	}
	want, err := structpb.NewStruct(map[string]any{
		"text": "a", "yes": "yes", "on": true, "1": 16, "half": .5, "none": nil, "day": "2026-01-02",
		"list": []any{"a", []any{1, map[string]any{"b": "c"}}}, "merged": map[string]any{"x": 3, "y": 2},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := d.Descriptors[0].Metadata; !proto.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// A file of some kilobytes must not take much memory, and one that is too long is not read at all.
func TestBounds(t *testing.T) {
	list := "name: &a [" + strings.Repeat("{},", 1000) + "]\n"
	text := "name: &a " + strings.Repeat("a", 10_000) + "\n"
	for name, file := range map[string]string{
		"repeated lists":    strings.Replace(list, "name", "descriptors", 1) + "replaces: [" + strings.Repeat("{descriptors: *a},", 1000) + "]",
		"repeated text":     text + "descriptors: [" + strings.Repeat("{key: *a},", 1000) + "]",
		"repeated metadata": "rate_limit: {metadata: &a [" + strings.Repeat("a,", 1000) + "]}\ndescriptors: [{metadata: {a: [" + strings.Repeat("*a,", 1000) + "]}}]",
		"doubled levels": "unit: &a0 []\n" + head + "metadata:\n    a1: &a1 [*a0, *a0]\n" + func() (s string) {
			for i := 2; i < 60; i++ {
				s += fmt.Sprintf("    a%d: &a%d [*a%d, *a%d]\n", i, i, i-1, i-1)
			}
			return s
		}(),
		"deep lists": strings.Repeat("[", 5000) + strings.Repeat("]", 5000),
	} {
		want := strconv.Itoa(maxRepeated)
		if name == "deep lists" {
			want = "deep"
		}
		var err error
		alloc.Within(t, 16<<20, name, func() { _, err = Parse("", []byte(file)) })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
		golden.Error(t, name, err)
	}
	long := []byte(shop + strings.Repeat("#", maxBytes))
	alloc.Within(t, 1<<16, "a long file", func() {
		if _, err := Parse("", long); err == nil || !strings.Contains(err.Error(), "expected at most 4194304") {
			t.Error(err)
		}
	})
}
