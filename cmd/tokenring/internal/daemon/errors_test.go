package daemon

import (
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
)

// An invalid setting ends the start with an error of one line, which names the flag, the variable or the
// field.
func TestBadSettings(t *testing.T) {
	for _, c := range []struct{ setting, value string }{
		{"id", "-a"},
		{"id", "a b"},
		{"id", strings.Repeat("a", 65)},
		{"cluster", "a/b"},
		{"http", "8080"},
		{"http", "localhost"},
		{"http", ":65536"},
		{"http", ":-1"},
		{"http", ":http"},
		{"http", ":"},
		{"grpc", "::1:8081"},
		{"admin", "http://127.0.0.1:80"},
		{"metrics", "off"},
		{"gossip", "a b:1"},
		{"peer", "[::1]"},
		{"advertise", "10.0.0.1:7946"},
		{"advertise", "[::1]"},
		{"advertise", "0.0.0.0"},
		{"advertise", "::"},
		{"advertise", "a/b"},
		{"join", "a:1,b"},
		{"join", "a:0"},
		{"join", ":7946"},
		{"join", "a:1 b:2"},
		{"backend", "memory"},
		{"backend", "Redis"},
		{"on-failure", "open"},
		{"forward-timeout", "0s"},
		{"forward-timeout", "-1s"},
		{"forward-timeout", "61s"},
		{"forward-timeout", "100"},
		{"min-nodes", "-1"},
		{"min-nodes", "half"},
		{"replicas", "2"},
		{"replicas", "-1"},
		{"replicas", "one"},
		{"max-memory", "512"},
		{"max-memory", "lots"},
		{"max-keys", "0"},
		{"max-keys", "2147483648"},
		{"max-keys", "1e6"},
		{"idle-ttl", "0"},
		{"idle-ttl", "1M"},
		{"trusted-proxies", "10.0.0.0/33"},
		{"trusted-proxies", "10.0.0.0/8,localhost"},
		{"trusted-callers", "10.0.0"},
		{"trust-client-id", "yes"},
		{"log-level", "loud"},
		{"log-format", "xml"},
		{"drain", "-1s"},
		{"drain", "5"},
	} {
		t.Chdir(t.TempDir())
		file(t, "config.yaml", "\n"+c.setting+": '"+c.value+"'\n")
		for _, source := range []struct {
			origin        string
			args, environ []string
		}{
			{"--" + c.setting, []string{"--" + c.setting + "=" + c.value}, nil},
			{Variable(c.setting), nil, []string{Variable(c.setting) + "=" + c.value}},
			{"config.yaml:2: " + c.setting, []string{"--config=config.yaml"}, nil},
		} {
			_, err := loadFrom(t, source.args, source.environ)
			reason, named := strings.CutPrefix(message(err), source.origin+": ")
			if !named {
				t.Errorf("%s=%s: error %v, want %s at fault", c.setting, c.value, err, source.origin)
			}
			golden.Text(t, c.setting+"="+c.value, reason, limits.NamesAllowed, "NAMES") // the same for each source
		}
	}
}

func TestBadRedisURLIsNotRepeated(t *testing.T) {
	for _, url := range []string{"secret", "http://u:secret@h", "redis://u:secret@", "redis://u:secret@h:x", "redis+cluster://u:secret@h/1"} {
		_, err := loadFrom(t, nil, []string{"REDIS_URL=" + url})
		if msg := message(err); !strings.HasPrefix(msg, "REDIS_URL: ") || !strings.Contains(msg, "redis://") ||
			strings.Contains(msg, "secret") || strings.Contains(msg, "\n") {
			t.Errorf("%s: error %v", url, err)
		}
	}
}

func TestBadFiles(t *testing.T) {
	for _, c := range []struct{ config, fault string }{
		{"id: a\nmax_keys: 1", "config.yaml:2"},
		{"config: other.yaml", "config.yaml:1"},
		{"<<: {id: a}", "config.yaml:1"},
		{"[a]: b", "config.yaml:1"},
		{"id: a\nid: b", "config.yaml:2"},
		{"id: [a]", "config.yaml:1"},
		{"id: {a: b}", "config.yaml:1"},
		{"id:", "config.yaml:1"},
		{"join: {a: b}", "config.yaml:1"},
		{"join: [[a]]", "config.yaml:1"},
		{"join: [~]", "config.yaml:1"},
		{"- id", "config.yaml:1"},
		{"~", "config.yaml:1"},
		{"id: a\n---\nid: b", "config.yaml:2"},
		{"id: 'a", "config.yaml:1"},
		{"id: a\n---\n]", "config.yaml:3"},
	} {
		t.Chdir(t.TempDir())
		file(t, "config.yaml", c.config)
		_, err := loadFrom(t, []string{"--config", "config.yaml"}, nil)
		expectRefusal(t, c.config, err, c.fault)
	}
	for _, c := range []struct {
		args, environ []string
		fault         string
	}{
		{[]string{"--config=missing.yaml"}, nil, "--config"},
		{nil, []string{"TOKENRING_CONFIG=missing.yaml"}, "TOKENRING_CONFIG"},
		{[]string{"--limits=missing.yaml"}, nil, "--limits"},
		{[]string{"--limits=."}, nil, "--limits"},
	} {
		_, err := loadFrom(t, c.args, c.environ)
		expectRefusal(t, strings.Join(slices.Concat(c.environ, c.args), " "), err, c.fault)
	}
}

func TestSettingsThatDoNotFitTogether(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "wrong.yaml", "limits:\n- name: a\n  rate: x\n- name: a\n  rate: 1/s")
	file(t, "redis.yaml", "limits: [{name: a, rate: 1/s}, {name: b, rate: 1/s, on_failure: redis}]")
	file(t, "large.yaml", "limits: [{name: a, rate: 1/d}, {name: b, rate: 1/d, on_failure: allow, overrides: [{key: k, burst: 26064}]}]")
	file(t, "both.yaml", "limits: [{name: a, rate: 1/s, burst: 2300000000, on_failure: redis}]")
	file(t, "fits.yaml", "limits: [{name: a, rate: 1/s, on_failure: redis}, {name: b, unlimited: true}]")
	file(t, "gossip.keys", "MDEyMzQ1Njc4OWFiY2RlZg==\n")
	file(t, "windows.keys", "\ufeffMDEyMzQ1Njc4OWFiY2RlZg==\r\n")
	file(t, "bad.keys", "secret\n")
	file(t, "empty.yaml", "")
	file(t, "check.yaml", "tokens: [{name: a, token: 0123456789abcdef, may: [check]}]")
	file(t, "admin.yaml", "tokens: [{name: a, token: 0123456789abcdef, may: [admin]}]")
	file(t, "read.yaml", "tokens: [{name: a, token: 0123456789abcdef, may: [read]}]")
	certs.New(t).Issue(t, ".", "node")
	issueInto(t, "other")
	secured := func(keys, cert string) []string {
		return []string{"--gossip-keys=" + keys, "--peer-cert=" + cert, "--peer-key=tls.key", "--peer-ca=ca.crt"}
	}
	const (
		url  = "--redis-url=redis://h"
		mode = "--backend=redis"
	)
	for _, c := range []struct {
		args, environ []string
		fault         string // "" if the settings fit
	}{
		{[]string{mode}, nil, "--backend"},
		{[]string{mode, "--redis-url="}, []string{"REDIS_URL=redis://h"}, "--backend"},
		{[]string{mode, url, "--min-nodes=2"}, nil, "--min-nodes"},
		{[]string{"--on-failure=redis"}, nil, "--on-failure"},
		{nil, []string{"TOKENRING_ON_FAILURE=redis"}, "TOKENRING_ON_FAILURE"},
		{[]string{mode, url, "--on-failure=redis"}, nil, "--on-failure"},
		{[]string{"--limits=wrong.yaml"}, nil, "wrong.yaml:3"},
		{[]string{"--limits=redis.yaml"}, nil, "redis.yaml:1"},
		{[]string{"--limits=redis.yaml", mode, url}, nil, "redis.yaml:1"},
		{[]string{"--limits=large.yaml", mode, url}, nil, "large.yaml:1"},
		{[]string{"--limits=both.yaml", url}, nil, "both.yaml:1"},
		{[]string{"--limits=large.yaml", url}, nil, ""},
		{[]string{"--limits=fits.yaml", url}, nil, ""},
		{[]string{mode, url}, nil, ""},
		{[]string{"--on-failure=redis", url}, nil, ""},
		{[]string{"--peer-cert=tls.crt", "--peer-key=tls.key"}, nil, "--peer-cert"},
		{[]string{"--require-secure"}, nil, "--require-secure"},
		{[]string{"--require-secure", "--gossip=localhost:0"}, nil, "--require-secure"},
		{[]string{"--require-secure", "--gossip=127.0.0.1:0", "--peer=[::1]:0"}, nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--accept-plain"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--accept-plain", "--require-secure"), nil, "--accept-plain"},
		{[]string{"--accept-plain"}, nil, "--accept-plain"},
		{[]string{"--tls-cert=tls.crt"}, nil, "--tls-cert"},
		{[]string{"--tls-cert=tls.crt", "--tls-key=tls.key"}, nil, ""},
		{[]string{"--tls-cert=tls.crt", "--tls-key=ca.crt"}, nil, "--tls-key"},
		{[]string{"--admin=:8082"}, nil, "--admin"},
		{[]string{"--admin=10.0.0.1:8082", "--tokens=check.yaml"}, nil, "--admin"},
		{[]string{"--admin=:8082", "--tokens=admin.yaml"}, nil, ""},
		{[]string{"--admin=:8082", "--tokens=read.yaml"}, nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--admin=:8082", "--tokens=admin.yaml"), nil, "--require-secure"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--admin=:8082", "--tokens=admin.yaml", "--tls-cert=tls.crt", "--tls-key=tls.key"), nil, ""},
		{[]string{"--tokens=bad.keys"}, nil, "--tokens"},
		{[]string{"--tokens=empty.yaml"}, nil, "--tokens"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml"), nil, "--require-secure"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml", "--http=127.0.0.1:0", "--grpc=[::1]:0"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml", "--tls-cert=tls.crt", "--tls-key=tls.key"), nil, ""},
		{secured("no.keys", "tls.crt"), nil, "--gossip-keys"},
		{secured("bad.keys", "tls.crt"), nil, "--gossip-keys"},
		{secured("windows.keys", "tls.crt"), nil, ""},
		{secured("gossip.keys", "tls.key"), nil, "--peer-cert"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-key=no.key"), nil, "--peer-key"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=no.crt"), nil, "--peer-ca"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=tls.key"), nil, "--peer-ca"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=other/ca.crt"), nil, "--peer-cert"},
		{append(secured("gossip.keys", "tls.crt"), "--tls-cert=tls.crt", "--tls-key=tls.key", "--tls-client-ca=ca.crt"), nil, "--tls-client-ca"},
		{append(secured("gossip.keys", "tls.crt"), "--tls-cert=tls.crt", "--tls-key=tls.key", "--tls-client-ca=other/ca.crt"), nil, ""},
		{nil, []string{"TOKENRING_REQUIRE_SECURE="}, "TOKENRING_REQUIRE_SECURE"},
		{nil, []string{"TOKENRING_TRUST_CLIENT_ID="}, "TOKENRING_TRUST_CLIENT_ID"},
	} {
		_, err := loadFrom(t, c.args, c.environ)
		expectRefusal(t, strings.Join(slices.Concat(c.environ, c.args), " "), err, c.fault)
	}
}

func TestCheckSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "limits.yaml", "limits: [{name: a, rate: 1/s, on_failure: redis}]")
	for config, fault := range map[string]string{
		"limits: limits.yaml\nredis-url: redis://h": "",
		"limits: limits.yaml":                       "limits.yaml:1",
		"id: a\nreplicas: 2":                        "f.yaml:2",
		"max_keys: 1":                               "f.yaml:1",
	} {
		_, err := CheckSettings("f.yaml", []byte(config))
		expectRefusal(t, config, err, fault)
	}
}
