package httpapi

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/request"
)

// A query that is accepted can be written again and read as the same check. Unknown parameters, and those
// that are given twice, are refused.
func FuzzQuery(f *testing.F) {
	for _, seed := range []string{
		"", "limit=api&key=user%3A123&cost=1", "rate=10%2Fs&burst=20", "limits=api,login&key=%C3%A4+b", "limit=api&limit=api", "keys=a", "cost=+1", "key=%", "&&limit=", "%6bey=a",
		"limits=a,b&costs=1,-2&plan=pro&anchor_day=17", "costs=1,,2", "key=%4", "key=%41", "key=%4g%41", "key=%2B+%25",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		text, err := unescape(raw)
		if want, wantErr := url.QueryUnescape(string(raw)); (err == nil) != (wantErr == nil) || err == nil && string(text) != want {
			t.Errorf("%q is unescaped to %q (%v), by net/url to %q (%v)", raw, text, err, want, wantErr)
		}
		var got fields
		alloc.Within(t, 16*len(raw)+16<<10, "a query", func() { err = got.query(raw) })
		if err != nil {
			if request.AsError(err).Message == "" {
				t.Errorf("%q: %v says nothing", raw, err)
			}
			return
		}
		v := url.Values{}
		for _, p := range []struct {
			name  string
			bit   int
			value func() string
		}{
			{"limit", limitBit, func() string { return got.Limit }},
			{"key", keyBit, func() string { return *got.Key }},
			{"cost", costBit, func() string { return strconv.FormatInt(*got.Cost, 10) }},
			{"rate", firstInlineBit, func() string { return *got.Rate }},
			{"burst", firstInlineBit + 1, func() string { return strconv.FormatInt(*got.Burst, 10) }},
			{"limits", limitsBit, func() string { return strings.Join(got.Limits, ",") }},
			{"plan", planBit, func() string { return got.Plan }},
			{"anchor_day", anchorDayBit, func() string { return strconv.FormatInt(*got.AnchorDay, 10) }},
			{"costs", costsBit, func() string { return strings.ReplaceAll(strings.Trim(fmt.Sprint(got.Costs), "[]"), " ", ",") }},
		} {
			if got.seen&(1<<p.bit) != 0 {
				v.Set(p.name, p.value())
			}
		}
		var again fields
		if err := again.query([]byte(v.Encode())); err != nil || shown(&again.Request) != shown(&got.Request) {
			t.Errorf("%q is read as %s, and that as %s (%v)", raw, shown(&got.Request), shown(&again.Request), err)
		}
		if values, err := url.ParseQuery(string(raw)); err == nil && values.Encode() != v.Encode() {
			t.Errorf("%q is read as %s, by net/url as %s", raw, v.Encode(), values.Encode())
		}
	})
}

// The largest bodies with as many small parts as possible must not need much more memory than their own size.
func TestManyParts(t *testing.T) {
	for name, part := range map[string]string{
		"no checks": `0,`, "empty checks": `{},`, "lists": `{"limits":["","","","","","",""]},`, "mistakes": `{"key":0},`, "escapes": `{"key":"\n\n\n\n\n\n\n\n\n\n\n\n"},`,
	} {
		data := []byte(`{"checks":[` + strings.Repeat(part, maxChecksBody/len(part)) + `0]}`)
		alloc.Within(t, 8*len(data), name, func() {
			d, err := newDecoder(data)
			if err != nil {
				t.Fatal(err)
			}
			var f fields
			count := 0
			if err := d.checks(&f, func(error) { count++ }); err == nil || count > request.MaxChecks {
				t.Errorf("%s: %d checks are read (%v)", name, count, err)
			}
		})
	}
	long := []byte(`{"limits":[` + strings.Repeat(`"",`, maxCheckBody/3) + `""]}`)
	alloc.Within(t, 8*len(long), "a long list", func() {
		var f fields
		if _, err := decodeCheck(long, &f); err != nil || len(f.Limits) > request.MaxLimits+1 {
			t.Errorf("%d limits are read (%v)", len(f.Limits), err)
		}
	})
}
