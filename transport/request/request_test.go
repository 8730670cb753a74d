package request

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
)

var (
	trusted  = identity.Client{Addr: netip.MustParseAddr("127.0.0.1"), Trusted: true}
	stranger = identity.Client{Addr: netip.MustParseAddr("203.0.113.9")}
)

func TestCheck(t *testing.T) {
	rule, err := bucket.NewLimit(10, time.Second, 20)
	if err != nil {
		t.Fatal(err)
	}
	ten, err := bucket.NewLimit(10, time.Second, 10)
	if err != nil {
		t.Fatal(err)
	}
	longKey, longName := strings.Repeat("ä", bucket.MaxKeyBytes/2), strings.Repeat("n", 64)
	for _, c := range []struct {
		name   string
		req    Request
		client identity.Client
		want   node.Check
	}{
		{"all left out", Request{}, trusted, node.Check{Key: "127.0.0.1", Cost: 1}},
		{"stranger", Request{Limit: "api", Cost: new(int64(5))}, stranger, node.Check{Limit: "api", Key: "203.0.113.9", Cost: 5}},
		{"stranger looks", Request{Cost: new(int64(0))}, stranger, node.Check{Key: "203.0.113.9"}},
		{"IPv6", Request{}, identity.Client{Addr: netip.MustParseAddr("2001:db8:1:2:3::4")}, node.Check{Key: "2001:db8:1:2::/64", Cost: 1}},
		{"key", Request{Limit: "api", Key: new("user:123")}, trusted, node.Check{Limit: "api", Key: "user:123", Cost: 1}},
		{"longest key", Request{Key: &longKey}, trusted, node.Check{Key: longKey, Cost: 1}},
		{"key of one byte", Request{Key: new("\x00")}, trusted, node.Check{Key: "\x00", Cost: 1}},
		{"longest name", Request{Limit: longName}, trusted, node.Check{Limit: longName, Key: "127.0.0.1", Cost: 1}},
		{"largest cost", Request{Cost: new(int64(1e9))}, trusted, node.Check{Key: "127.0.0.1", Cost: 1e9}},
		{"smallest cost", Request{Cost: new(int64(-1e9))}, trusted, node.Check{Key: "127.0.0.1", Cost: -1e9}},
		{"inline", Request{Key: new("k"), Rate: new("10/s"), Burst: new(int64(20))}, trusted,
			node.Check{Key: "k", Cost: 1, Rule: rule, Inline: true}},
		{"inline without a burst", Request{Rate: new("10/s")}, trusted,
			node.Check{Key: "127.0.0.1", Cost: 1, Rule: ten, Inline: true}},
	} {
		if got, err := c.req.Check(c.client); got != c.want || err != nil {
			t.Errorf("%s: %+v, %v, want %+v", c.name, got, err, c.want)
		}
	}
}

// expectError checks the code of a refusal, and that it names the field or value at fault. The golden file has the
// message under the fields of the request.
func expectError(t *testing.T, req Request, client identity.Client, err error, code Code, fault string) {
	t.Helper()
	var label []string
	for field, value := range reflect.ValueOf(req).Fields() {
		if !value.IsZero() {
			label = append(label, fmt.Sprintf("%s=%.24s", field.Name, fmt.Sprint(reflect.Indirect(value))))
		}
	}
	if client.Bearer {
		label = append(label, "with a token")
	}
	if e, ok := errors.AsType[*Error](err); !ok || e.Code != code || !strings.Contains(e.Message, fault) {
		t.Errorf("%s: %#v, want %s with %s", label, err, code, fault)
	}
	golden.Error(t, strings.Join(label, " "), err)
}

func TestCheckErrors(t *testing.T) {
	for _, c := range []struct {
		req    Request
		client identity.Client
		code   Code
		fault  string
	}{
		{Request{Limit: "api", Rate: new("1/s")}, trusted, InvalidArgument, "limit"},
		{Request{Limit: "api", Burst: new(int64(1))}, trusted, InvalidArgument, "burst"},
		{Request{Burst: new(int64(1))}, trusted, InvalidArgument, "burst"},
		{Request{Limit: "-api"}, trusted, InvalidArgument, `limit: "-api"`},
		{Request{Limit: "a b"}, stranger, InvalidArgument, `limit: "a b"`},
		{Request{Limit: "ä"}, trusted, InvalidArgument, `limit: "ä"`},
		{Request{Limit: "a\nb\xff"}, trusted, InvalidArgument, `limit: "a\nb\xff"`},
		{Request{Limit: "a,b"}, trusted, InvalidArgument, `limit: "a,b"`},
		{Request{Limit: strings.Repeat("x", 65)}, trusted, InvalidArgument, "limit:"},
		{Request{Key: new("")}, trusted, InvalidArgument, "key:"},
		{Request{Key: new(strings.Repeat("ä", 512) + "x")}, trusted, InvalidArgument, "1025 bytes"},
		{Request{Key: new("a\xffb")}, trusted, InvalidArgument, "key:"},
		{Request{Cost: new(int64(1e9 + 1))}, trusted, InvalidArgument, "cost: 1000000001"},
		{Request{Cost: new(int64(-1e9 - 1))}, trusted, InvalidArgument, "cost: -1000000001"},
		{Request{Cost: new(int64(math.MinInt64))}, trusted, InvalidArgument, "cost: -9223372036854775808"},
		{Request{Cost: new(int64(math.MaxInt64))}, stranger, InvalidArgument, "cost: 9223372036854775807"},
		{Request{Quota: new("5/eon")}, trusted, InvalidArgument, `quota: "5/eon"`},
		{Request{Concurrent: new(int64(2)), Quota: new("5/day")}, trusted, InvalidArgument, "concurrent:"},
		{Request{Limit: "llm", Hold: new("5s")}, trusted, InvalidArgument, "hold"},
		{Request{Rate: new("0")}, trusted, InvalidArgument, "burst:"},
		{Request{Rate: new("1/s"), Burst: new(int64(-1))}, trusted, InvalidArgument, "burst: -1"},
		{Request{Rate: new("1/s"), Burst: new(int64(math.MaxInt64))}, trusted, InvalidArgument, "2305843009"},

		{Request{Key: new("k")}, stranger, PermissionDenied, "203.0.113.9"},
		{Request{Key: new("k")}, identity.Client{Addr: stranger.Addr, Bearer: true}, PermissionDenied, "203.0.113.9"},
		{Request{Rate: new("1/s")}, stranger, PermissionDenied, "203.0.113.9"},
		{Request{Cost: new(int64(-1))}, stranger, PermissionDenied, "203.0.113.9"},
		{Request{PauseMS: new(int64(1))}, stranger, PermissionDenied, "pause_ms"},
	} {
		got, err := c.req.Check(c.client)
		expectError(t, c.req, c.client, err, c.code, c.fault)
		if got != (node.Check{}) {
			t.Errorf("%+v: got the check %+v", c.req, got)
		}
	}
	for _, rate := range []string{"", "10", "x/s", "-1/s", "1/s\xff"} {
		_, err := (&Request{Rate: &rate}).Check(trusted)
		if e, ok := errors.AsType[*Error](err); !ok || e.Code != InvalidArgument || !strings.HasPrefix(e.Message, "rate: ") {
			t.Errorf("rate %q: %v", rate, err)
		}
	}
}

func TestSeveralLimitsErrors(t *testing.T) {
	many := strings.Split(strings.Repeat("a,", MaxLimits)+"a", ",")
	for _, c := range []struct {
		req    Request
		client identity.Client
		code   Code
		fault  string
	}{
		{Request{Keys: []string{"k"}}, trusted, InvalidArgument, "keys"},
		{Request{Limits: []string{"a"}, Limit: "b"}, trusted, InvalidArgument, "limits"},
		{Request{Limits: []string{"a"}, Rate: new("1/s")}, trusted, InvalidArgument, "limits"},
		{Request{Limits: []string{}}, trusted, InvalidArgument, "0 names"},
		{Request{Limits: many}, trusted, InvalidArgument, "17 names"},
		{Request{Limits: []string{"a", ""}}, trusted, InvalidArgument, "limits:"},
		{Request{Limits: []string{"a", "a b"}}, trusted, InvalidArgument, `limit: "a b"`},
		{Request{Limits: []string{"a", "b", "a"}}, trusted, InvalidArgument, `limits: "a"`},
		{Request{Limits: []string{"a"}, Key: new("k"), Keys: []string{"k"}}, trusted, InvalidArgument, "key"},
		{Request{Limits: []string{"a", "b"}, Keys: []string{"k"}}, trusted, InvalidArgument, "keys:"},
		{Request{Limits: []string{"a", "b"}, Keys: []string{"k", ""}}, trusted, InvalidArgument, "key:"},
		{Request{Limits: []string{"a"}, Keys: []string{"k"}}, stranger, PermissionDenied, "203.0.113.9"},
	} {
		before := []node.Check{{Key: "before"}}
		got, err := c.req.Append(before, c.client)
		expectError(t, c.req, c.client, err, c.code, c.fault)
		if len(got) != 1 {
			t.Errorf("%+v: got the checks %+v", c.req, got)
		}
	}
}

func TestAsError(t *testing.T) {
	denied := &Error{PermissionDenied, "no"}
	unknown := &node.UnknownLimitError{Name: "apo"}
	lacking := &identity.RightError{Wanted: identity.MayCheck}
	for _, c := range []struct {
		err  error
		want Error
	}{
		{denied, *denied},
		{fmt.Errorf("wrapped: %w", denied), *denied},
		{unknown, Error{UnknownLimit, unknown.Error()}},
		{fmt.Errorf("wrapped: %w", unknown), Error{UnknownLimit, "wrapped: " + unknown.Error()}},
		{bucket.ErrKey, Error{InvalidArgument, "invalid key"}},
		{identity.ErrToken, Error{Unauthenticated, identity.ErrToken.Error()}},
		{lacking, Error{PermissionDenied, lacking.Error()}},
	} {
		if got := AsError(c.err); *got != c.want {
			t.Errorf("AsError(%v) = %+v, want %+v", c.err, *got, c.want)
		}
	}
}

func TestNewFigures(t *testing.T) {
	const never = bucket.Never
	decision := func(allowed bool, remaining int64, retry, reset time.Duration) bucket.Decision {
		return bucket.Decision{Allowed: allowed, Burst: 20, Remaining: remaining, RetryAfter: retry, ResetAfter: reset}
	}
	for _, c := range []struct {
		name   string
		answer node.Answer
		want   Figures
	}{
		{"allowed", node.Answer{Decision: decision(true, 19, 0, time.Second)}, Figures{20, 19, 0, time.Second}},
		{"denied", node.Answer{Decision: decision(false, 0, 1, 2)}, Figures{20, 0, 1, 2}},
		{"never", node.Answer{Decision: decision(false, 3, never, never)}, Figures{20, 3, never, never}},
		{"unlimited", node.Answer{Decision: decision(true, 7, 8, 9), Unlimited: true}, Figures{-1, -1, 0, 0}},
		{"degraded, allowed", node.Answer{Decision: decision(true, 7, 8, 9), Degraded: true}, Figures{20, 0, 0, 0}},
		{"degraded, denied", node.Answer{Decision: decision(false, 7, 0, 9), Degraded: true}, Figures{20, 0, time.Second, 0}},
		{"degraded, denied for ever", node.Answer{Decision: decision(false, 7, never, never), Degraded: true}, Figures{20, 0, time.Second, 0}},
	} {
		if got := NewFigures(&c.answer); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestInUnits(t *testing.T) {
	for _, c := range []struct {
		d    time.Duration
		unit time.Duration
		want int64
	}{
		{0, time.Millisecond, 0},
		{1, time.Millisecond, 1},
		{time.Millisecond, time.Millisecond, 1},
		{time.Millisecond + 1, time.Millisecond, 2},
		{time.Second, time.Second, 1},
		{time.Second + 1, time.Second, 2},
		{bucket.Never, time.Second, -1},
		{math.MaxInt64, time.Second, 9223372037},
		{math.MaxInt64, 1, math.MaxInt64},
	} {
		if got := InUnits(c.d, c.unit); got != c.want {
			t.Errorf("InUnits(%d, %v) = %d, want %d", c.d, c.unit, got, c.want)
		}
	}
}
