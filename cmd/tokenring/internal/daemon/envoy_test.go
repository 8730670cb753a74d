package daemon

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

func TestRulesFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	configMap(t, "config", "..2026", map[string]string{"b.yaml": "", "a": "", "team/c.txt": ""})
	directory(t, "config/more/deep")
	directory(t, "config/.git")
	file(t, "config/more/deep/d.yaml", "")
	file(t, "config/.git/HEAD", "")
	file(t, "config/.a.swp", "")
	link(t, "..", "config/more/up") // leads back to a directory above
	directory(t, "empty")
	for path, want := range map[string][]string{
		"config":        {"config/a", "config/b.yaml", "config/more/deep/d.yaml", "config/team/c.txt"},
		"config/b.yaml": {"config/b.yaml"},
		"empty":         nil,
	} {
		if got, err := RulesFiles(path); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: files %q, error %v, want %q", path, got, err, want)
		}
	}
	if err := os.Symlink("nowhere", "config/lost"); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"config", "missing"} {
		if got, err := RulesFiles(path); err == nil {
			t.Errorf("%s: files %q, want an error", path, got)
		}
	}
}

// A watched has the watcher of a directory, and what it has led to.
type watched struct {
	*watcher
	used   []*rules.Set
	reader *rulesReader
	log    bytes.Buffer
}

func watchRules(t *testing.T, path string) *watched {
	t.Helper()
	w := &watched{}
	w.reader = &rulesReader{
		from: path, apply: func(s *rules.Set) { w.used = append(w.used, s) }, log: logTo(&w.log),
		reloads: countReloads(prometheus.NewRegistry(), "tokenring_envoy_reloads_total", "x"),
	}
	w.watcher = w.reader.watch(sumOf())
	return w
}

// step lets the watcher look as often as it does in a second, and returns the limit of a user in the domain shop: 0
// if there is none, and -1 if the rules have not changed.
func (w *watched) step() int {
	before := len(w.used)
	w.log.Reset()
	for range time.Second / watchEvery {
		w.look()
	}
	if len(w.used) == before {
		return -1
	}
	if r := w.used[len(w.used)-1].Match("shop", []rules.Entry{{Key: "user", Value: "u"}}); r != nil {
		return int(r.Requests)
	}
	return 0
}

func (w *watched) reloaded(result string) int {
	return int(testutil.ToFloat64(w.reader.reloads.WithLabelValues(result)))
}

func TestRulesReadAgain(t *testing.T) {
	t.Chdir(t.TempDir())
	configMap(t, "config", "..1", map[string]string{"shop.yaml": domainFile("shop", "5"), "news.yaml": domainFile("news", "1")})
	w := watchRules(t, "config")
	for _, c := range []struct {
		name            string
		change          func()
		want            int
		success, errors int    // of the metric, afterwards
		logged          string // "" for nothing but successes
	}{
		{"first look", func() {}, 5, 1, 0, ""},
		{"nothing new", func() {}, -1, 1, 0, ""},
		{"swap of ..data", func() {
			configMap(t, "config", "..2", map[string]string{"shop.yaml": domainFile("shop", "6"), "news.yaml": domainFile("news", "1")})
		}, 6, 2, 0, ""},
		{"new file with a fault", func() { file(t, "config/x", "domain: x\nfoo: 1\n") }, -1, 2, 1, "config/x:2: "},
		{"still faulty", func() {}, -1, 2, 1, ""},
		{"two faults", func() { file(t, "config/x", "domain: x\nfoo: 1\nbar: 1\n") }, -1, 2, 2, "config/x:3: "},
		{"good again", func() { file(t, "config/x", domainFile("x", "1")) }, 6, 3, 2, ""},
		{"domain in two files", func() { file(t, "config/y", domainFile("shop", "7")) }, -1, 3, 3, `\"shop\" has rules in config/shop.yaml`},
		{"removed", func() { remove(t, "config/y", "config/shop.yaml") }, 0, 4, 3, ""},
		{"link to nothing", func() { link(t, "..data/gone", "config/z") }, -1, 4, 4, "no such file"},
		{"all removed", func() { remove(t, "config/z", "config/x", "config/news.yaml") }, 0, 5, 4, "level=WARN"},
		{"a new one", func() { file(t, "config/a", domainFile("shop", "8")) }, 8, 6, 4, ""},
		{"directory gone", func() { remove(t, "config") }, -1, 6, 5, "no such file"},
	} {
		c.change()
		got := w.step()
		if got != c.want || w.reloaded("success") != c.success || w.reloaded("error") != c.errors {
			t.Errorf("%s: limit %d, %d successes and %d errors, want %d, %d and %d\n%s", c.name, got,
				w.reloaded("success"), w.reloaded("error"), c.want, c.success, c.errors, &w.log)
		}
		if !strings.Contains(w.log.String(), c.logged) || c.logged == "" && strings.Contains(w.log.String(), "level=ERROR") {
			t.Errorf("%s: want %q, logged\n%s", c.name, c.logged, &w.log)
		}
		if c.logged == "level=WARN" {
			expectLogged(t, w.log.String(), c.logged)
		}
	}
}

func remove(t *testing.T, paths ...string) {
	t.Helper()
	for _, p := range paths {
		if err := os.RemoveAll(p); err != nil {
			t.Fatal(err)
		}
	}
}

// While Kubernetes replaces a ConfigMap, a link may lead to nothing for a moment. That is no error yet.
func TestRulesMissingForAMoment(t *testing.T) {
	t.Chdir(t.TempDir())
	directory(t, "config")
	file(t, "config/a", domainFile("shop", "5"))
	w := watchRules(t, "config")
	w.step()
	link(t, "nowhere", "config/b")
	w.look()
	remove(t, "config/b")
	if got := w.step(); got != -1 || w.reloaded("error") != 0 {
		t.Errorf("limit %d, %d errors\n%s", got, w.reloaded("error"), &w.log)
	}
}

// A node does not start with faulty files for Envoy, and the error names file, line and field.
func TestEnvoySettings(t *testing.T) {
	t.Chdir(t.TempDir())
	directory(t, "good")
	file(t, "good/a", domainFile("a", "1"))
	file(t, "good/b", domainFile("b", "1"))
	directory(t, "bad")
	file(t, "bad/a", "domain: a\ndescriptors:\n- key: x\n  rate_limit: {unit: fortnight}\n")
	file(t, "bad/b", "domian: b\n")
	for path, want := range map[string][]string{
		"good":   nil,
		"good/a": nil,
		"bad":    {"bad/a:4: descriptors[0].rate_limit.unit: ", "\nbad/b:1: "},
		"gone":   {"--envoy-config: stat gone: no such file or directory"},
	} {
		s, err := loadFrom(t, []string{"--envoy-config", path, "--envoy-callers=10.1.0.0/16"}, nil)
		for _, part := range want {
			if !strings.Contains(message(err), part) {
				t.Errorf("%s: error %v, want %q", path, err, part)
			}
		}
		if want == nil && (err != nil || s.Envoy == nil || !slices.Equal(s.Envoy.Callers, prefixes("10.1.0.0/16")) || !s.rules.Has("a")) {
			t.Errorf("%s: service %+v, error %v", path, s.Envoy, err)
		}
	}
	if _, err := loadFrom(t, []string{"--envoy-callers=,"}, nil); !strings.HasPrefix(message(err), `--envoy-callers: "," names no network: `) {
		t.Errorf("no callers: error %v", err)
	}
	if s, err := loadFrom(t, []string{"--envoy-callers=10.1.0.0/16"}, nil); err != nil || s.Envoy != nil {
		t.Errorf("without files: service %+v, error %v", s.Envoy, err)
	}
}

// The watcher notices within a second that Kubernetes has replaced a ConfigMap.
func TestSwapNoticedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Chdir(t.TempDir())
		configMap(t, "config", "..1", map[string]string{"shop.yaml": domainFile("shop", "5")})
		used := make(chan struct{}, 9)
		r := &rulesReader{
			from: "config", apply: func(*rules.Set) { used <- struct{}{} }, log: logTo(&bytes.Buffer{}),
			reloads: countReloads(prometheus.NewRegistry(), "tokenring_envoy_reloads_total", "x"),
		}
		w := r.watch(sumOf())
		w.Start()
		defer w.Close()
		wait.For(t, 5*time.Second, "the first rules", func() bool { return len(used) == 1 })
		begin := time.Now()
		configMap(t, "config", "..2", map[string]string{"shop.yaml": domainFile("shop", "6")})
		wait.For(t, 5*time.Second, "the new rules", func() bool { return len(used) == 2 })
		if took := time.Since(begin); took > time.Second {
			t.Errorf("that took %v", took)
		}
	})
}
