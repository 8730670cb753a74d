package daemon

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/test/support/golden"
)

// loadProxy reads the settings as tokenring proxy does at its start.
func loadProxy(t *testing.T, args string, environ ...string) (Settings, error) {
	t.Helper()
	flags := pflag.NewFlagSet("proxy", pflag.ContinueOnError)
	AddProxyFlags(flags)
	if err := flags.Parse(strings.Fields(args)); err != nil {
		t.Fatal(err)
	}
	s, err := Load(flags, environ, func() (string, error) { return "host", nil })
	if err != nil {
		return s, err
	}
	return s, s.checkLimitNames()
}

const toApp = "--to http://127.0.0.1:3000 "

func TestProxyOpensPortsOnlyForACluster(t *testing.T) {
	for args, want := range map[string]string{
		"--rate 100/m":                           "127.0.0.1:8077   127.0.0.1:8082 127.0.0.1:7946 127.0.0.1:7947",
		"--rate 100/m --join 10.0.0.1:7946":      "127.0.0.1:8077   127.0.0.1:8082 :7946 :7947",
		"--from :80 --http :8078 --gossip :7000": ":80 :8078  127.0.0.1:8082 :7000 :7947",
	} {
		s, err := loadProxy(t, toApp+args)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join([]string{s.sites[0].from, s.HTTP, s.GRPC, s.Admin, s.Gossip, s.Peer}, " "); got != want {
			t.Errorf("%s: %q, expected %q", args, got, want)
		}
	}
}

func TestProxySettingsFromEachSource(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "config.yaml", "to: unix:/run/app.sock\nlimit: web\nrate: 7/m\ncounts: [401, 5xx]\n")
	for args, environ := range map[string][]string{
		"--to unix:/run/app.sock --limit web --rate 7/m --counts 401 --counts 5XX": nil,
		"--config config.yaml": nil,
		"":                     {"TOKENRING_TO=unix:///run/app.sock", "TOKENRING_LIMIT=web", "TOKENRING_RATE=7/m", "TOKENRING_COUNTS=401, 5xx"},
	} {
		s, err := loadProxy(t, args, environ...)
		if err != nil {
			t.Fatal(err)
		}
		site := s.sites[0]
		got := fmt.Sprint(site.To.Path, site.Limits, s.Limits.Resolve("web", "").Limit.Burst(), site.Counts(401), site.Counts(503), site.Counts(403))
		if want := "/run/app.sock[web] 7 true true false"; got != want {
			t.Errorf("%s: %s, expected %s", args, got, want)
		}
	}
}

func TestProxyMistakes(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "limits.yaml", "limits: [{name: web, rate: 1/s}, {name: login, window: 5/m}]")
	for _, args := range []string{
		"", "--to 127.0.0.1:3000", "--to localhost:3000", "--to 3000", "--to ftp://app", "--to http://app:0", "--to http://app/api", "--to http://a:b@app",
		"--to unix:app.sock", "--to http://unix:/run/app.sock",
		"--to http://127.0.0.1:8077", "--to http://localhost:8000 --from :8000", "--to http://0.0.0.0:8077", "--to http://127.0.0.1:8082",
		toApp + "--from 8000", toApp + "--timeout 0s",
		toApp + "--limit limits.yaml", toApp + "--limit limits.yaml --join 10.0.0.1:7946", toApp + "--limit /etc/limits.yaml", toApp + "--limit 100/m",
		toApp + "--limits web", toApp + "--limits limits.yaml", toApp + "--limits limits.yaml --limit wbe", toApp + "--limit web", toApp + "--limit web,web",
		toApp + "--rate 100", toApp + "--rate 100/m --limits limits.yaml", toApp + "--rate 100/m --limit a,b",
		toApp + "--counts 40", toApp + "--counts ,", toApp + "--cors-origins shop.example", toApp + "--cors-origins https://shop.example/cart",
		toApp + "--cors-origins https://*.shop.example",
	} {
		_, err := loadProxy(t, args)
		expectMistake(t, "proxy "+args, err)
	}
	for _, text := range []string{
		"proxies: []", "proxies: [a]", "proxies: [{from: ':1'}]", "proxies: [{to: 'http://a', rate: 1/s}]", "proxies: [{to: 'http://a', counts: ok}]",
		"limit: web\nproxies: [{to: 'http://a'}]", "proxies: [{to: 'http://a'}, {from: ':1', to: 'http://127.0.0.1:8077'}]",
		"limits: limits.yaml\nproxies: [{to: 'http://a'}]", "proxies: [{to: 'http://a'}, {to: 'http://b'}]",
	} {
		file(t, "config.yaml", text)
		_, err := loadProxy(t, "--config config.yaml")
		expectMistake(t, strings.ReplaceAll(text, "\n", "; "), err)
	}
	file(t, "config.yaml", "to: http://a")
	_, err := loadFrom(t, []string{"--config", "config.yaml"}, nil)
	expectMistake(t, "serve with a file for proxy", err)
}

func expectMistake(t *testing.T, label string, err error) {
	t.Helper()
	if err == nil {
		t.Errorf("%s: is accepted", label)
		return
	}
	golden.Error(t, label, err)
}

func TestChangedPortNeedsARestart(t *testing.T) {
	read := func(text string) values {
		all, err := parseFile("config.yaml", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	const ports = "paths-relative-to: file\nproxies: [{to: 'http://a', limit: web}]"
	for text, want := range map[string]string{"# moved\n" + ports: "[]", strings.Replace(ports, "web", "api", 1): "[proxies]"} {
		if got := fmt.Sprint(read(ports).changedIn(read(text))); got != want {
			t.Errorf("%q: %s have changed, expected %s", text, got, want)
		}
	}
}
