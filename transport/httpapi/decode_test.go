package httpapi

import (
	"bytes"
	"encoding/json"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

func decodeCheck(body []byte, f *fields) (wrong, err error) {
	d, err := newDecoder(body)
	if err != nil {
		return nil, err
	}
	if wrong, err = d.check(f); err != nil {
		return nil, err
	}
	return wrong, d.end()
}

// If the decoder accepts a body, encoding/json accepts it too and reads the same check. If the decoder calls
// it malformed, encoding/json refuses it too, except for the bodies that odd describes.
func FuzzDecodeCheck(f *testing.F) {
	for _, seed := range []string{
		``, `{}`, `{"limit":"api","key":"user:123","cost":1}`, `{"rate":"10/s","burst":20}`, ` {"cost" : -0 } `,
		`{"key":"\"\\\/\b\f\n\r\t\u00e4\ud83d\ude00"}`, `{"key":"\ud83d"}`, `{"key":"\ud83d\u0041"}`, `{"key":"\ufffd"}`,
		`{"key":"a","key":"b"}`, `{"Key":"a"}`, `{"cost":1.5e+3}`, `{"cost":null}`, `{"key":[[{"a":tru}]]}`, "{\"key\":\"\xff\"}", `{}{}`, `{"cost":01}`,
		`{"limits":["a","b"],"costs":[1,5e2],"plan":"pro","anchor_day":17}`, `{"costs":[null],"anchor_day":"1"}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var got fields
		wrong, err := decodeCheck(body, &got)
		body = bytes.TrimPrefix(body, byteOrderMark)
		switch {
		case err != nil:
			if e := request.AsError(err); strings.HasPrefix(e.Message, "malformed") && json.Valid(body) && !odd(body) {
				t.Errorf("%q: %v, but it is JSON", body, err)
			}
		case !json.Valid(body):
			t.Errorf("%q is taken, but it is no JSON", body)
		case wrong == nil:
			want, err := expected(body)
			if err != nil || !sameRequest(&got.Request, want) {
				t.Errorf("%q: read as %s, by encoding/json as %s, %v", body, shown(&got.Request), shown(want), err)
			}
		}
	})
}

// expected reads a check with encoding/json. It reads numbers as text, since encoding/json refuses 2.0 for an
// integer.
func expected(body []byte) (*request.Request, error) {
	var raw struct {
		request.Request
		Cost, Burst *json.Number
		AnchorDay   *json.Number `json:"anchor_day"`
		Costs       []json.Number
	}
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(&raw)
	want := &raw.Request
	want.Cost, want.Burst, want.AnchorDay = whole(raw.Cost), whole(raw.Burst), whole(raw.AnchorDay)
	for _, n := range raw.Costs {
		if cost := whole(&n); cost != nil {
			want.Costs = append(want.Costs, *cost)
		}
	}
	return want, err
}

func whole(n *json.Number) *int64 {
	if n == nil {
		return nil
	}
	if exact, ok := new(big.Rat).SetString(n.String()); ok && exact.IsInt() {
		return new(exact.Num().Int64())
	}
	return nil
}

// odd reports whether body may be valid JSON that the decoder refuses nevertheless: it has half a surrogate
// pair, or values that are nested very deeply.
func odd(body []byte) bool {
	return bytes.Contains(bytes.ToLower(body), []byte(`\ud`)) || bytes.Count(body, []byte("["))+bytes.Count(body, []byte("{")) >= maxDepth
}

func sameRequest(a, b *request.Request) bool {
	return a.Limit == b.Limit && same(a.Key, b.Key) && same(a.Cost, b.Cost) && same(a.Rate, b.Rate) && same(a.Burst, b.Burst) &&
		a.Plan == b.Plan && same(a.AnchorDay, b.AnchorDay) && (slices.Equal(a.Costs, b.Costs) || len(b.Costs) > request.MaxLimits)
}

func same[T comparable](a, b *T) bool { return a == b || a != nil && b != nil && *a == *b }

func shown(r *request.Request) string {
	s, err := json.Marshal(r)
	if err != nil {
		return err.Error()
	}
	return string(s)
}

// Each entry of a batch is read as it would be read alone.
func FuzzDecodeBatch(f *testing.F) {
	for _, seed := range []string{
		``, `{"checks":[]}`, `{"checks":[{},{"key":"a","cost":-1},{"key":5},7,null]}`, `{"checks":[{"x":1}]}`, `{"checks":[{}]`, `{"checks":[{"key":"\ud83d"}]}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var got []string
		d, err := newDecoder(body)
		if err != nil {
			return
		}
		var one fields
		err = d.checks(&one, func(wrong error) {
			if wrong != nil {
				got = append(got, wrong.Error())
			} else {
				got = append(got, shown(&one.Request))
			}
		})
		if err != nil {
			return
		}
		var batch struct{ Checks []json.RawMessage }
		if err := json.Unmarshal(body, &batch); err != nil {
			t.Fatalf("%q is taken, but %v", body, err)
		}
		var want []string
		for _, entry := range batch.Checks {
			var f fields
			wrong, err := decodeCheck(entry, &f)
			switch {
			case err != nil:
				t.Fatalf("%q is taken, but %q alone is not: %v", body, entry, err)
			case wrong != nil:
				want = append(want, wrong.Error())
			default:
				want = append(want, shown(&f.Request))
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: read as %q, want %q", body, got, want)
		}
	})
}

func BenchmarkDecodeCheck(b *testing.B) {
	body := []byte(`{"limit":"api","key":"user:123","cost":1}`)
	var f fields
	b.ReportAllocs()
	for b.Loop() {
		if wrong, err := decodeCheck(body, &f); wrong != nil || err != nil {
			b.Fatal(wrong, err)
		}
	}
}

// Some programs write null for a missing value, 2.0 for 2, or a byte order mark in front.
func TestOtherWords(t *testing.T) {
	for body, want := range map[string]request.Request{
		"\ufeff" + `{"key":"a"}`: {Key: new("a")},
		`{"limit":null,"key":null,"cost":null,"rate":null,"burst":null,"limits":null,"keys":null}`: {},
		`{"plan":null,"anchor_day":null,"costs":null}`:                                             {},
		`{"key":"a","cost":2.0}`: {Key: new("a"), Cost: new(int64(2))},
		`{"cost":-3e0}`:          {Cost: new(int64(-3))},
	} {
		var f fields
		if wrong, err := decodeCheck([]byte(body), &f); wrong != nil || err != nil || !sameRequest(&f.Request, &want) || f.Limits != nil || f.Keys != nil {
			t.Errorf("%s: read as %s, %v, %v", body, shown(&f.Request), wrong, err)
		}
	}
	for _, body := range []string{`{"cost":1.5}`, `{"cost":9007199254740993.0}`, `{"cost":null,"cost":1}`, `{"cost":nul}`, `{"cost":1e400}`} {
		var f fields
		if wrong, err := decodeCheck([]byte(body), &f); wrong == nil && err == nil {
			t.Errorf("%s: read as %s", body, shown(&f.Request))
		}
	}
}

// Each inline field of the table reaches the request from a body and from a query, and is gone in the next check.
func TestInlineFields(t *testing.T) {
	var f fields
	for _, field := range inlineFields {
		value := `"7"`
		if field.Of(&limits.Spec{}).Number != nil {
			value = "7"
		}
		has := func() bool {
			return strings.Contains(strings.ToLower(shown(&f.Request)), `"`+strings.ReplaceAll(field.Name, "_", "")+`":`+value)
		}
		if err := f.query([]byte(field.Name + "=7")); err != nil || !has() {
			t.Errorf("%s in a query: %s, %v", field.Name, shown(&f.Request), err)
		}
		if wrong, err := decodeCheck([]byte(`{"`+field.Name+`":`+value+`}`), &f); wrong != nil || err != nil || !has() {
			t.Errorf("%s in a body: %s, %v, %v", field.Name, shown(&f.Request), wrong, err)
		}
		if _, err := decodeCheck([]byte(`{"rate":null}`), &f); err != nil || shown(&f.Request) != shown(&request.Request{}) {
			t.Errorf("%s stays for the next check: %s, %v", field.Name, shown(&f.Request), err)
		}
	}
	body := []byte(`{"burst":20,"concurrent":4}`)
	if n := testing.AllocsPerRun(10, func() { _, _ = decodeCheck(body, &f) }); n > 0 {
		t.Errorf("numbers of an inline limit take %v allocations", n)
	}
}
