package limits

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

// There is a warning for each key that probably holds for nobody, or for more clients than was meant.
func TestKeyWarning(t *testing.T) {
	// The keys of a group share one recorded warning.
	for group, keys := range map[string][]string{
		"white space":    {"10.0.0.1 ", " user", "user\n"},
		"IPv4 host bits": {"203.0.113.7/8"},
		"IPv6 host bits": {"2001:db8::1/32"},
		"malformed address": {"10.20.0.0/33", "203.0.113.999", "10.0.0.*", "10.0.0.", "10.0.0.1-10.0.0.9", "10.0.0.1 - 9",
			"2001:db8::/129", "2001:db8::1::2", "010.0.0.1", "10.0.0.5:443", "10.0.0.6, 10.0.0.7", "10.0.0.6;10.0.0.7", `10.0.0.0\8`,
			"[2001:db8::1]", "[2001:db8::1]:443", "[::1]", "fe80::1%eth0", "10,0,0,1", "10,0,0,0/8",
			"203.0.115/24", "10.20/16", "203.0..0/24", "203.0.115.0.0/24", "2001:db8:1/48", "2001:db8:/32"},
		"typographic quotes":     {"“user:1”", "„user:1“", "‘user:1’", "user:1”", "«user:1»"},
		"an invisible character": {"user\u200b:1", "\ufeffuser:1", "user:1\u2060", "us\u200der", "user\x00", "us\ter", "\u202auser"},
		"wildcards":              {"pro:*", "*", "*@example.com", "tenant:*:read", "user*"},
		"a placeholder":          {"${KEY}", "user:${ID}", "<key>", "<your key>", "user:<id>", "{{ .Key }}", "$KEY"},
	} {
		for _, key := range keys {
			warning := KeyWarning(key)
			if warning == "" {
				t.Errorf("%q has no warning", key)
			}
			golden.Text(t, group, warning)
		}
	}
	for _, key := range []string{"10.20.0.0/16", "203.0.113.9", "203.0.113.7/32", "2001:db8::/32", "2001:db8::1", "2001:db8::1/64",
		"user:1", "user:123", "user 1", "1.2.3", "aa:bb:cc:dd:ee:ff", "00-1b-44-11-3a-b7", "001b.4411.3ab7", "2026-12-18", "a::b::x",
		"550e8400-e29b-41d4-a716-446655440000", "{550e8400-e29b-41d4-a716-446655440000}", "ann@example.com", "Ann <ann@example.com>",
		"10.0.0.5:user7", "1,2,3", "O’Neill", "the boys’", "ユーザー:123", "👨\u200d👩\u200d👧", "می\u200cخواهم", "$2b$10$abc", "{tenant}:7",
		"a<b", "a*b", "arn:aws:iam::123456789012:user/ann", "tenant::7", "8.8.8.8.in-addr.arpa", "/api/{id}", "v1.2.3.4", "12/34", "user:1/2"} {
		if doubt := KeyWarning(key); doubt != "" {
			t.Errorf("%q %s", key, doubt)
		}
	}
}

func TestTimeZonesWithoutEffect(t *testing.T) {
	for text, want := range map[string]string{
		"quota: 100/24h, timezone: Asia/Tokyo":                                        "limits[0].timezone",
		"quota: 100/7d, timezone: Asia/Tokyo":                                         "limits[0].timezone",
		"quota: 100/hour, timezone: Asia/Kolkata":                                     "limits[0].timezone",
		"quota: 1/day, timezone: Asia/Tokyo, overrides: [{key: k, quota: 9/12h}]":     "limits[0].overrides[0].quota",
		"quota: 1/1d, timezone: Asia/Tokyo, overrides: [{key: k, unlimited: true}]":   "",
		"quota: 1/month, timezone: Asia/Tokyo, overrides: [{key: k, quota: 9/1 Day}]": "",
		"quota: 100/24h, timezone: UTC":                                               "",
	} {
		got := ""
		for _, w := range parse(t, "limits: [{name: a, "+text+"}]").Warnings() {
			got += w.Field
			golden.Text(t, text, w.Message)
		}
		if got != want {
			t.Errorf("%s: warnings for %q, want %q", text, got, want)
		}
	}
	// Not through a file, since only some hosts have this zone.
	s := Spec{Amount: Amount{Quota: new("5/day"), Timezone: new("localtime")}}
	w := s.Warnings(nil)
	if len(w) != 1 {
		t.Fatalf("localtime: warnings %v", w)
	}
	golden.Text(t, "localtime", w[0].Message)
}

func TestCommandsLogWarnings(t *testing.T) {
	var log strings.Builder
	r := NewRegistry(RegistryConfig{Node: "a", Logger: slog.New(slog.NewTextHandler(&log, nil))})
	logged := func(err error, warnings int, want string) {
		t.Helper()
		if got := log.String(); strings.Count(got, "WARN") != warnings || !strings.Contains(got, want) || strings.Contains(got, "pro:") {
			t.Errorf("error %v, log\n%swant %d warnings with %s, and no key", err, got, warnings, want)
		}
		log.Reset()
	}
	logged(r.PutLimit("", "a", []byte("{quota: 5/24h, timezone: Asia/Tokyo, secret: true}")), 1, "limit=a field=timezone")
	logged(r.PutOverride("", ID{"a", "pro:*"}, []byte("quota: 9/day")), 1, "limit=a field=key")
	logged(r.PutOverride("", ID{"a", "pro:*"}, []byte("quota: nine")), 0, "")
	logged(r.PutLimit("", "b", []byte("{rate: 1/s, identify: 'header:X-Api-Key'}")), 1, "add secret: true")
	file := "limits:\n- name: a\n  quota: 5/day\n  secret: true\n  overrides:\n"
	for i := range 100 {
		file += fmt.Sprintf("  - {key: 'pro:%d:*', burst: 0}\n", i)
	}
	_, err := r.Preview([]byte(file), false)
	logged(err, 0, "")
	logged(r.Apply("", []byte(file), false), maxShownFaults+1, "omitted=80")
}

// Shadow mode and the deletion of an override must not read like an unchanged or a deleted limit.
func TestChangesAreLoggedInFull(t *testing.T) {
	var log strings.Builder
	r := NewRegistry(RegistryConfig{
		Read: parse(t, "limits: [{name: a, rate: 1/s, overrides: [{key: k, burst: 0}]}]"), Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	if err := errors.Join(r.PutLimit("", "a", []byte("{rate: 1/s, shadow: true}")), r.Delete("", ID{Limit: "a", Key: "k"})); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`now="1/s, burst 1, shadow"`, `now="override: deleted"`} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, &log)
		}
	}
}
