package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/golden"
)

const customerLimits = `limits:
- {name: api, rate: 1/m, burst: 2, plans: {pro: {rate: 1/m, burst: 50}}, overrides: [{key: 10.0.0.0/8, burst: 0}, {key: vip, unlimited: true}]}
- {name: daily, quota: 10/day, lockout: 1h}
- {name: jobs, concurrent: 1}
- {name: login, window: 1/15m, lockout: 30m}
- {name: monthly, quota: 100/month, plans: {pro: {quota: 1000/month}, closed: {burst: 0}}}
- {name: once, rate: 0, burst: 1}
- {name: tokens, quota: 5/day, secret: true}
- {name: trial, rate: 0, burst: 1, shadow: true}
`

// A lookedUp is a keyLookup as clients read it.
type lookedUp struct {
	keyLookup
	Limits []struct {
		Limit, Key string
		Burst      int64
		ResetsAt   string `json:"resets_at"`
	} `json:"limits"`
	body string
}

func (a *audited) lookUp(key, more string) (l lookedUp) {
	a.t.Helper()
	status, body := a.request("GET", "/v1/keys?key="+url.QueryEscape(key)+more, "", http.Header{})
	if err := json.Unmarshal([]byte(body), &l); err != nil || status != http.StatusOK {
		a.t.Fatalf("lookup of %q: %d %s", key, status, body)
	}
	l.body = body
	return l
}

// String returns the verdict without its summary, its commands and the names of the limits.
func (l lookedUp) String() string {
	text := string(l.Verdict.State)
	if !l.Verdict.Until.IsZero() {
		text += " until " + l.Verdict.Until.Format(time.DateTime)
	}
	var names []string
	for _, state := range l.Limits {
		names = append(names, state.Limit)
	}
	return fmt.Sprintf("%s %q %v", text, l.Verdict.Commands, names)
}

func (a *audited) check(checks ...node.Check) {
	a.node.Check(a.t.Context(), 0, checks, make([]node.Answer, len(checks)))
}

func TestVerdictsOfALookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // it begins at 2000-01-01 00:00:00
		a := newAudited(t, slog.LevelInfo, customerLimits)
		take := func(limit, key string, costs ...int64) {
			for _, cost := range costs {
				a.check(node.Check{Limit: limit, Key: key, Cost: cost})
			}
		}
		put := func(path, body string) {
			if status, got := a.request("PUT", path, body, http.Header{}); status != http.StatusOK {
				t.Fatalf("%s: %d %s", path, status, got)
			}
		}
		time.Sleep(1234 * time.Microsecond)
		take("monthly", "calm", 79)
		take("api", "calm", 1)
		take("monthly", "near", 85)
		take("monthly", "out", 100)
		take("daily", "out", 10)
		take("daily", "locked", 10, 1)
		take("login", "it's", 1, 1)
		take("login", "full", 1)
		take("jobs", "-busy", 1)
		take("api", "fast", 2)
		take("once", "a\x00b", 1)
		take("trial", "tried", 1, 1)
		take("once", "2001:db8::/64", 1)
		take("monthly", "banned", 5)
		a.check(node.Check{Limit: "monthly", Key: "over", Cost: 130, Charge: true})
		a.check(node.Check{Limit: "monthly", Key: "paying", Cost: 200, Plan: "pro"}, node.Check{Limit: "api", Key: "paying", Cost: 20, Plan: "pro"})
		put("/v1/keys/once/ban?key=banned", `{"expires":"2000-01-07T12:00:00Z"}`)
		put("/v1/keys/login/ban?key=203.0.113.0/24", "")
		put("/v1/keys/monthly/grant?key=over", `{"amount":20,"for":"1d"}`)
		put("/v1/keys/monthly/grant?key=friend", `{"amount":20,"for":"1d"}`)
		put("/v1/limits/monthly/overrides?key=paused", `{"plan":"closed","expires":"2000-01-03"}`)

		const fine = `allowed [] `
		for key, want := range map[string]string{
			"nobody": `unused [] []`,
			"calm":   fine + `[api monthly]`,
			"vip":    fine + `[api]`,
			"friend": fine + `[monthly]`,
			"paying": fine + `[api monthly]`,
			"near":   `near_quota ["tokenring key grant monthly near 10"] [monthly]`,
			"out":    `exhausted until 2000-02-01 00:00:00 ["tokenring key grant monthly out 10"] [monthly daily]`,
			"over":   `exhausted until 2000-02-01 00:00:00 ["tokenring key grant monthly over 40"] [monthly]`,
			"locked": `locked until 2000-01-01 01:00:00 ["tokenring key grant daily locked 1" "tokenring key unlock daily locked"] [daily]`,
			"it's":   `locked until 2000-01-01 00:30:00 ["tokenring key unlock login 'it'\\''s'"] [login]`,
			"full":   `exhausted until 2000-01-01 00:15:00 ["tokenring key reset login full"] [login]`,
			"-busy":  `exhausted ["tokenring key reset -- jobs -busy"] [jobs]`,
			"fast":   `exhausted until 2000-01-01 00:01:00 ["tokenring key reset api fast"] [api]`,
			"a\x00b": `exhausted [] [once]`,
			"tried":  `shadow_denied [] [trial]`,
			"banned": `banned until 2000-01-07 12:00:00 ["tokenring key unban once banned"] [once monthly]`,
			"paused": `blocked until 2000-01-03 00:00:00 ["tokenring limits rm monthly --key paused --temporary"] [monthly]`,

			"10.1.2.3":    `blocked ["tokenring limits rm api --key 10.0.0.0/8"] [api]`,
			"203.0.113.7": `banned ["tokenring key unban login 203.0.113.0/24"] [login]`,
			"2001:db8::1": `exhausted ["tokenring key reset once 2001:db8::/64"] [once]`,
		} {
			got := a.lookUp(key, "")
			golden.Text(t, key, got.Verdict.Summary)
			if got.String() != want || !got.Complete {
				t.Errorf("%q:\n%s, want\n%s", key, got, want)
			}
		}
		out := a.lookUp("out", "")
		if !slices.Equal(out.DeniedBy, []string{"monthly", "daily"}) || out.Limits[1].ResetsAt != "2000-01-02T00:00:00Z" {
			t.Errorf("a key that two quotas deny: %s", out.body)
		}
		if got := a.lookUp("fast", "&plan=pro"); got.Verdict.State != keyAllowed || got.Limits[0].Burst != 50 {
			t.Errorf("with a plan: %s", got.body)
		}
		if _, one := a.request("GET", "/v1/keys/once?key=banned", "", http.Header{}); !strings.Contains(a.lookUp("banned", "").body, one) {
			t.Errorf("the lookup lacks the state that the route of one limit gives: %s", one)
		}
	})
}

func TestLookupShowsNoCredential(t *testing.T) {
	const credential = "sk-made-up"
	digest := bucket.Digest(credential)
	a := newAudited(t, slog.LevelDebug, customerLimits)
	expect := func(when, key, wantKey string, wantLimits int) {
		t.Helper()
		got := a.lookUp(key, "")
		if got.Key != wantKey || len(got.Limits) != wantLimits || strings.Contains(got.body+a.log.String(), credential) {
			t.Errorf("%s: %s, want the key %q and %d limits. The log has %q", when, got.body, wantKey, wantLimits, &a.log)
		}
	}
	expect("unused", credential, "", 0)
	expect("an address", "192.0.2.1", "192.0.2.1", 0)
	a.check(node.Check{Limit: "tokens", Key: credential, Cost: 5})
	expect("in clear", credential, digest, 1)
	expect("as a digest", digest, digest, 1)
	a.down = true
	expect("without a response", credential, "", 0)
}

func TestLookupFindsOtherSpellings(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, `limits:
- {name: once, rate: 0, burst: 1}
- {name: tokens, rate: 0, burst: 1, identify: "header:Authorization", secret: true}`)
	a.check(node.Check{Limit: "once", Key: "::ffff:192.0.2.1", Cost: 1}, node.Check{Limit: "tokens", Key: "Bearer made-up", Cost: 1})
	for typed, counted := range map[string]string{"192.0.2.1": "::ffff:192.0.2.1", "made-up": bucket.Digest("Bearer made-up")} {
		if got := a.lookUp(typed, ""); len(got.Limits) != 1 || got.Limits[0].Key != counted || strings.Contains(got.body, "made-up") {
			t.Errorf("%s: %s, want the bucket of %s", typed, got.body, counted)
		}
	}
}

func TestChangesOfOtherSpellings(t *testing.T) {
	const plain, mapped = "203.0.113.7", "::ffff:203.0.113.7"
	a := newAudited(t, slog.LevelInfo, `limits:
- {name: billed, quota: 10/876000h, keep_usage: 1d}
- {name: free, quota: 10/876000h}`)
	for limit, want := range map[string]int64{"billed": 3, "free": 0} {
		a.check(node.Check{Limit: limit, Key: plain, Cost: 3}, node.Check{Limit: limit, Key: mapped, Cost: 3})
		a.request("DELETE", "/v1/keys/"+limit+"?key="+plain, "", http.Header{})
		after := make([]node.Answer, 2)
		a.node.Check(t.Context(), 0, []node.Check{{Limit: limit, Key: plain}, {Limit: limit, Key: mapped}}, after)
		if after[0].Used != 0 || after[1].Used != want {
			t.Errorf("%s: the spellings have used %d and %d after a reset of the first, want 0 and %d", limit, after[0].Used, after[1].Used, want)
		}
	}
	a.silent = mapped
	for method, want := range map[string]int{"GET": http.StatusOK, "DELETE": http.StatusServiceUnavailable} {
		if status, body := a.request(method, "/v1/keys/free?key="+plain, "", http.Header{}); status != want {
			t.Errorf("%s without a response for the other spelling: %d %s, want %d", method, status, body, want)
		}
	}
}

func TestLookupWithoutAResponse(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, customerLimits)
	a.request("PUT", "/v1/keys/once/ban?key=banned", "", http.Header{})
	a.down = true
	got := a.lookUp("ann", "")
	golden.Text(t, "", got.Verdict.Summary)
	if got.String() != "unknown [] []" || got.Complete || len(got.Unknown) != got.Searched {
		t.Errorf("%s: %s", got, got.body)
	}
	if got := a.lookUp("banned", ""); got.Verdict.State != keyBanned || got.Complete {
		t.Errorf("a ban is known without the owner, but the lookup gives %s", got.body)
	}
}

// countingStore counts the calls of a store.
type countingStore struct {
	node.Store
	calls int
}

func (s *countingStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	s.calls++
	s.Store.Take(ctx, takes, outs)
}

func TestLookupOfManyLimitsIsOneBatch(t *testing.T) {
	file := "limits:\n"
	for i := range 1000 {
		file += fmt.Sprintf("- {name: limit-%d, rate: 1/h, burst: 5}\n", i)
	}
	a := newAudited(t, slog.LevelInfo, file)
	a.check(node.Check{Limit: "limit-777", Key: "ann", Cost: 1})
	store := &countingStore{Store: a.Store}
	a.Store = store
	if got := a.lookUp("ann", ""); len(got.Limits) != 1 || got.Limits[0].Limit != "limit-777" || store.calls != 1 {
		t.Errorf("%s after %d calls of the store, want one limit after one call", got, store.calls)
	}
}

func TestLookupRefusesBadQueries(t *testing.T) {
	a := newAudited(t, slog.LevelInfo, customerLimits)
	for query, want := range map[string]string{
		"": "key:", "key=a&key=b": "key:", "key=a&limit=api": `\"limit\"`, "key=a&plan=gold": "gold",
	} {
		status, got := a.request("GET", "/v1/keys?"+query, "", http.Header{})
		golden.Text(t, query, got)
		if status != http.StatusBadRequest || !strings.Contains(got, want) {
			t.Errorf("%q: %d %s, want 400 and %q", query, status, got, want)
		}
	}
}
