package daemon

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"

	"github.com/tokenring/tokenring/test/support/certs"
)

// An invalid setting ends the start with an error of one line, which names the flag, the variable or the
// field.
func TestBadSettings(t *testing.T) {
	const (
		listen   = ` is not an address: expected host:port or :port, port 0 to 65535`
		host     = ` is not a host: expected an IP address or a name that others can reach, without a port`
		seed     = ` is not a seed: expected host:port, port 1 to 65535`
		network  = ` is not a network: expected IP addresses or networks such as 10.0.0.0/8 or 2001:db8::/32, separated by commas`
		duration = ` is not a valid duration: expected one such as 100ms, 5s or 1h, `
	)
	for _, c := range []struct{ setting, value, want string }{
		{"id", "-a", `"-a" is not a name: expected ` + limits.NamesAllowed},
		{"id", "a b", `"a b" is not a name: expected ` + limits.NamesAllowed},
		{"id", strings.Repeat("a", 65), `"` + strings.Repeat("a", 65) + `" is not a name: expected ` + limits.NamesAllowed},
		{"cluster", "a/b", `"a/b" is not a name: expected ` + limits.NamesAllowed},
		{"http", "8080", `"8080"` + listen},
		{"http", "localhost", `"localhost"` + listen},
		{"http", ":65536", `":65536"` + listen},
		{"http", ":-1", `":-1"` + listen},
		{"http", ":http", `":http"` + listen},
		{"http", ":", `":"` + listen},
		{"grpc", "::1:8081", `"::1:8081"` + listen},
		{"admin", "http://127.0.0.1:80", `"http://127.0.0.1:80"` + listen},
		{"metrics", "off", `"off"` + listen},
		{"gossip", "a b:1", `"a b:1"` + listen},
		{"peer", "[::1]", `"[::1]"` + listen},
		{"advertise", "10.0.0.1:7946", `"10.0.0.1:7946"` + host},
		{"advertise", "[::1]", `"[::1]"` + host},
		{"advertise", "0.0.0.0", `"0.0.0.0"` + host},
		{"advertise", "::", `"::"` + host},
		{"advertise", "a/b", `"a/b"` + host},
		{"join", "a:1,b", `"b"` + seed},
		{"join", "a:0", `"a:0"` + seed},
		{"join", ":7946", `":7946"` + seed},
		{"join", "a:1 b:2", `"a:1 b:2"` + seed},
		{"backend", "memory", `"memory" is unknown: expected cluster or redis`},
		{"backend", "Redis", `"Redis" is unknown: expected cluster or redis`},
		{"on-failure", "open", `"open" is not a failure policy: expected allow, deny, local or redis`},
		{"forward-timeout", "0s", `"0s"` + duration + `above 0, at most 1m0s`},
		{"forward-timeout", "-1s", `"-1s"` + duration + `above 0, at most 1m0s`},
		{"forward-timeout", "61s", `"61s"` + duration + `above 0, at most 1m0s`},
		{"forward-timeout", "100", `"100"` + duration + `above 0, at most 1m0s`},
		{"min-nodes", "-1", `"-1" is not a valid number: expected 1 to 16384, or 0 for no minimum`},
		{"min-nodes", "half", `"half" is not a valid number: expected 1 to 16384, or 0 for no minimum`},
		{"replicas", "2", `"2" is not a valid number: expected 0 to 1`},
		{"replicas", "-1", `"-1" is not a valid number: expected 0 to 1`},
		{"replicas", "one", `"one" is not a valid number: expected 0 to 1`},
		{"max-memory", "512", `"512" is not a valid size: expected a number with up to two decimals and a unit, such as 512MiB or 1.5GiB, at least 64MiB; or 0 for no bound`},
		{"max-memory", "lots", `"lots" is not a valid size: expected a number with up to two decimals and a unit, such as 512MiB or 1.5GiB, at least 64MiB; or 0 for no bound`},
		{"max-keys", "0", `"0" is not a valid number: expected 1 to 2147483647`},
		{"max-keys", "2147483648", `"2147483648" is not a valid number: expected 1 to 2147483647`},
		{"max-keys", "1e6", `"1e6" is not a valid number: expected 1 to 2147483647`},
		{"idle-ttl", "0", `"0"` + duration + `above 0`},
		{"idle-ttl", "1M", `"1M"` + duration + `above 0`},
		{"trusted-proxies", "10.0.0.0/33", `"10.0.0.0/33"` + network},
		{"trusted-proxies", "10.0.0.0/8,localhost", `"localhost"` + network},
		{"trusted-callers", "10.0.0", `"10.0.0"` + network},
		{"trust-client-id", "yes", `"yes" is not a boolean: expected true or false`},
		{"log-level", "loud", `"loud" is not a level: expected error, warn, info or debug`},
		{"log-format", "xml", `"xml" is unknown: expected text or json`},
		{"drain", "-1s", `"-1s"` + duration + `0s or more`},
		{"drain", "5", `"5"` + duration + `0s or more`},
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
			if want := source.origin + ": " + c.want; message(err) != want {
				t.Errorf("error\n%v\nwant\n%s", err, want)
			}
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
	const field = ` is not a field: expected a flag of serve without its dashes`
	for _, c := range []struct{ config, want string }{
		{"id: a\nmax_keys: 1", `config.yaml:2: "max_keys" is not a field: did you mean max-keys?`},
		{"config: other.yaml", `config.yaml:1: "config"` + field},
		{"<<: {id: a}", `config.yaml:1: "<<"` + field},
		{"[a]: b", `config.yaml:1: ""` + field},
		{"id: a\nid: b", `config.yaml:2: id: is given twice`},
		{"id: [a]", `config.yaml:1: id: is not a single value`},
		{"id: {a: b}", `config.yaml:1: id: is not a single value`},
		{"id:", `config.yaml:1: id: has no value: leave the field out for the default`},
		{"join: {a: b}", `config.yaml:1: join: is not a list`},
		{"join: [[a]]", `config.yaml:1: join: an entry is not a single value`},
		{"join: [~]", `config.yaml:1: join: an entry has no value: leave the field out for the default`},
		{"- id", `config.yaml:1: is not a mapping: expected flags of serve and their values`},
		{"~", `config.yaml:1: is not a mapping: expected flags of serve and their values`},
		{"id: a\n---\nid: b", `config.yaml:2: a second document: expected only one`},
		{"id: 'a", `config.yaml:1: found unexpected end of stream`},
		{"id: a\n---\n]", `config.yaml:3: from this line on: did not find expected node content`},
	} {
		t.Chdir(t.TempDir())
		file(t, "config.yaml", c.config)
		if _, err := loadFrom(t, []string{"--config", "config.yaml"}, nil); message(err) != c.want {
			t.Errorf("%q: error\n%v\nwant\n%s", c.config, err, c.want)
		}
	}
	for _, c := range []struct {
		args, environ []string
		want          string
	}{
		{[]string{"--config=missing.yaml"}, nil, "--config: open missing.yaml: no such file or directory"},
		{nil, []string{"TOKENRING_CONFIG=missing.yaml"}, "TOKENRING_CONFIG: open missing.yaml: no such file or directory"},
		{[]string{"--limits=missing.yaml"}, nil, "--limits: open missing.yaml: no such file or directory"},
		{[]string{"--limits=."}, nil, "--limits: read .: is a directory"},
	} {
		if _, err := loadFrom(t, c.args, c.environ); message(err) != c.want {
			t.Errorf("error\n%v\nwant\n%s", err, c.want)
		}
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
		url   = "--redis-url=redis://h"
		mode  = "--backend=redis"
		stand = "redis cannot be the fallback of --backend redis: expected allow, deny or local"
	)
	for _, c := range []struct {
		args, environ []string
		want          string
	}{
		{[]string{mode}, nil, "--backend: redis needs --redis-url"},
		{[]string{mode, "--redis-url="}, []string{"REDIS_URL=redis://h"}, "--backend: redis needs --redis-url"},
		{[]string{mode, url, "--min-nodes=2"}, nil, "--min-nodes: it does not apply to --backend redis, where Redis decides and nodes own no keys"},
		{[]string{"--on-failure=redis"}, nil, "--on-failure: redis needs --redis-url"},
		{nil, []string{"TOKENRING_ON_FAILURE=redis"}, "TOKENRING_ON_FAILURE: redis needs --redis-url"},
		{[]string{mode, url, "--on-failure=redis"}, nil, "--on-failure: " + stand},
		{[]string{"--limits=wrong.yaml"}, nil, `wrong.yaml:3: limits[0].rate: "x" is not a rate: expected N/s, N/m, N/h, N/d or N/15m (any duration above zero), N from 1 on, or 0 for never` +
			"\nwrong.yaml:4: limits[1].name: \"a\" is given twice, first on line 2"},
		{[]string{"--limits=redis.yaml"}, nil, "redis.yaml:1: limits[1]: on_failure: redis needs --redis-url"},
		{[]string{"--limits=redis.yaml", mode, url}, nil, "redis.yaml:1: limits[1]: on_failure: " + stand},
		{[]string{"--limits=large.yaml", mode, url}, nil,
			`large.yaml:1: limits[1].overrides[0]: limit cannot be represented in redis: burst 26064 is too large for this rate, at most 26062`},
		{[]string{"--limits=both.yaml", url}, nil,
			`both.yaml:1: limits[0]: limit cannot be represented in redis: burst 2300000000 is too large for this rate, at most 2251799813`},
		{[]string{"--limits=large.yaml", url}, nil, ""},
		{[]string{"--limits=fits.yaml", url}, nil, ""},
		{[]string{mode, url}, nil, ""},
		{[]string{"--on-failure=redis", url}, nil, ""},
		{[]string{"--peer-cert=tls.crt", "--peer-key=tls.key"}, nil, "--peer-cert: does not secure the cluster by itself: expected --gossip-keys, --peer-ca too"},
		{[]string{"--require-secure"}, nil,
			"--require-secure: other machines can reach the --gossip port: expected --gossip-keys, --peer-cert, --peer-key, --peer-ca, or addresses on 127.0.0.1"},
		{[]string{"--require-secure", "--gossip=localhost:0"}, nil,
			"--require-secure: other machines can reach the --peer port: expected --gossip-keys, --peer-cert, --peer-key, --peer-ca, or addresses on 127.0.0.1"},
		{[]string{"--require-secure", "--gossip=127.0.0.1:0", "--peer=[::1]:0"}, nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--accept-plain"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--accept-plain", "--require-secure"), nil,
			"--accept-plain: nodes without gossip keys could join, which --require-secure forbids: expected only one of the two"},
		{[]string{"--accept-plain"}, nil, "--accept-plain: this node itself has no keys: expected --gossip-keys, --peer-cert, --peer-key, --peer-ca too"},
		{[]string{"--tls-cert=tls.crt"}, nil, "--tls-cert and --tls-key are needed together, and --tls-client-ca needs both"},
		{[]string{"--tls-cert=tls.crt", "--tls-key=tls.key"}, nil, ""},
		{[]string{"--tls-cert=tls.crt", "--tls-key=ca.crt"}, nil, "--tls-key: read ca.crt: tls: found a certificate rather than a key in the PEM for the private key"},
		{[]string{"--admin=:8082"}, nil, "--admin: other machines can reach this port: expected --tokens with an admin or read token, or an address on 127.0.0.1"},
		{[]string{"--admin=10.0.0.1:8082", "--tokens=check.yaml"}, nil,
			"--admin: other machines can reach this port: expected --tokens with an admin or read token, or an address on 127.0.0.1"},
		{[]string{"--admin=:8082", "--tokens=admin.yaml"}, nil, ""},
		{[]string{"--admin=:8082", "--tokens=read.yaml"}, nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--admin=:8082", "--tokens=admin.yaml"), nil,
			"--require-secure: access tokens would be sent to the --http port in plain text: expected --tls-cert and --tls-key, or addresses on 127.0.0.1"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--admin=:8082", "--tokens=admin.yaml", "--tls-cert=tls.crt", "--tls-key=tls.key"), nil, ""},
		{[]string{"--tokens=bad.keys"}, nil, "--tokens: bad.keys:1: expected a list under tokens:, with entries such as - {name: billing, token: TOKEN, may: [key]}, and optionally anonymous: true or false"},
		{[]string{"--tokens=empty.yaml"}, nil,
			"--tokens: empty.yaml:1: the list of tokens is missing: expected a list under tokens:, with entries such as - {name: billing, token: TOKEN, may: [key]}, and optionally anonymous: true or false. For no tokens, write tokens: []"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml"), nil,
			"--require-secure: access tokens would be sent to the --http port in plain text: expected --tls-cert and --tls-key, or addresses on 127.0.0.1"},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml", "--http=127.0.0.1:0", "--grpc=[::1]:0"), nil, ""},
		{append(secured("gossip.keys", "tls.crt"), "--require-secure", "--tokens=check.yaml", "--tls-cert=tls.crt", "--tls-key=tls.key"), nil, ""},
		{secured("no.keys", "tls.crt"), nil, "--gossip-keys: open no.keys: no such file or directory"},
		{secured("bad.keys", "tls.crt"), nil,
			"--gossip-keys: read bad.keys: line 1: this is not a key: expected 16, 24 or 32 random bytes in base64, as openssl rand -base64 32 makes them"},
		{secured("windows.keys", "tls.crt"), nil, ""},
		{secured("gossip.keys", "tls.key"), nil, "--peer-cert: read tls.key: there is no certificate: expected PEM"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-key=no.key"), nil, "--peer-key: open no.key: no such file or directory"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=no.crt"), nil, "--peer-ca: open no.crt: no such file or directory"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=tls.key"), nil, "--peer-ca: read tls.key: line 1: the block that begins here (PRIVATE KEY) is not a certificate: x509: malformed tbs certificate"},
		{append(secured("gossip.keys", "tls.crt"), "--peer-ca=other/ca.crt"), nil,
			`--peer-cert: read tls.crt: other nodes would refuse it: x509: certificate signed by unknown authority (possibly because of "x509: ECDSA verification failure" while trying to verify candidate authority certificate "authority")`},
		{append(secured("gossip.keys", "tls.crt"), "--tls-cert=tls.crt", "--tls-key=tls.key", "--tls-client-ca=ca.crt"), nil,
			"--tls-client-ca: read ca.crt: CN=authority would sign both nodes and clients: expected a separate CA for each"},
		{append(secured("gossip.keys", "tls.crt"), "--tls-cert=tls.crt", "--tls-key=tls.key", "--tls-client-ca=other/ca.crt"), nil, ""},
		{nil, []string{"TOKENRING_REQUIRE_SECURE="}, "TOKENRING_REQUIRE_SECURE: is empty: expected true or false, or remove the variable"},
		{nil, []string{"TOKENRING_TRUST_CLIENT_ID="}, "TOKENRING_TRUST_CLIENT_ID: is empty: expected true or false, or remove the variable"},
	} {
		if _, err := loadFrom(t, c.args, c.environ); message(err) != c.want {
			t.Errorf("%q: error\n%v\nwant\n%s", c.args, err, c.want)
		}
	}
}

func TestCheckSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "limits.yaml", "limits: [{name: a, rate: 1/s, on_failure: redis}]")
	for config, want := range map[string]string{
		"limits: limits.yaml\nredis-url: redis://h": "",
		"limits: limits.yaml":                       "limits.yaml:1: limits[0]: on_failure: redis needs --redis-url",
		"id: a\nreplicas: 2":                        `f.yaml:2: replicas: "2" is not a valid number: expected 0 to 1`,
		"max_keys: 1":                               `f.yaml:1: "max_keys" is not a field: did you mean max-keys?`,
	} {
		if _, err := CheckSettings("f.yaml", []byte(config)); message(err) != want {
			t.Errorf("%q: error %v, want %s", config, err, want)
		}
	}
}
