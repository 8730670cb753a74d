package main

import (
	"go/scanner"
	gotoken "go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMessagesSayExpected(t *testing.T) {
	alloc.SkipUnderRace(t)
	other, seen := regexp.MustCompile(`\bwants?\b`), 0
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "../../test/") {
			return err
		}
		source, err := os.ReadFile(path)
		var s scanner.Scanner
		s.Init(gotoken.NewFileSet().AddFile(path, -1, len(source)), source, nil, 0)
		for _, kind, text := s.Scan(); kind != gotoken.EOF; _, kind, text = s.Scan() {
			if kind == gotoken.STRING && other.MatchString(text) {
				t.Errorf("%s: %s: messages say \"expected\"", path, text)
			} else if strings.Contains(text, ": expected ") {
				seen++
			}
		}
		return err
	})
	if err != nil || seen < 100 {
		t.Errorf("read %d messages: %v", seen, err)
	}
}

func TestMixedUpFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	const secret = "a76b8f3f6727b9dc1e67eab81c849b65"
	const list = "tokens:\n  - {name: billing, token: " + secret + ", may: [key]}\n"
	for name, content := range map[string]string{
		"tokens.yaml":  "anonymous: false\n" + list,
		"unsaid.yaml":  "# for billing\n" + list,
		"tokens.json":  `{"tokens": [{"name": "a", "token": "` + secret + `", "may": ["admin"]}], "anonymous": true}`,
		"utf16.yaml":   inUTF16("anonymous: true\r\n" + list),
		"pasted.yaml":  "anonymous:\u00a0false\n" + list,
		"indent.yaml":  "anonymous: false\n" + strings.Replace(list, "  - ", "\u00a0 - ", 1),
		"broken.yaml":  strings.Replace(list, "may: [key]}", "may: [key}", 1),
		"capital.yaml": "T" + list[1:],
		"swapped.yaml": "tokens: [{name: " + secret + ", token: billing, may: [key]}]",
		"may.yaml":     strings.Replace(list, "[key]", "["+secret+"]", 1),
		"config.yaml":  "tokens: tokens.yaml\n",
		"limits.yaml":  "limits: [{name: api, rate: 5/s}]\n",
		"envoy.yaml":   domainFile("shop", "5"),
	} {
		file(t, name, content)
	}
	runSteps(t, "", []commandStep{
		{"validate tokens.yaml", 0, "valid: 1 token, anonymous: false", ""},
		{"validate tokens.json -o json", 0, `{"valid":true,"tokens":1,"anonymous":true}`, ""},
		{"validate utf16.yaml", 0, "valid: 1 token, anonymous: true", ""},
		{"validate unsaid.yaml", 0, "valid: 1 token, anonymous: true", "warning: unsaid.yaml:1: anonymous is missing"},
		{"validate pasted.yaml", 1, "", "pasted.yaml:1: …"},
		{"validate indent.yaml", 1, "", "indent.yaml:3: …"},
		{"validate broken.yaml", 1, "", "is not valid YAML"},
		{"validate capital.yaml", 1, "", `"Tokens" …`},
		{"validate swapped.yaml", 1, "", `tokens[0] ("..."): token: expected 16`},
		{"validate may.yaml", 1, "", `may: "..." is not a permission`},
		{"validate config.yaml", 0, "valid: settings file", ""},
		{"serve --tokens pasted.yaml", 1, "", "pasted.yaml:1: …"},
		{"serve --config limits.yaml", 1, "", "limits.yaml:1: limits: …--limits"},
		{"serve --config unsaid.yaml", 1, "", "…--tokens"},
		{"serve --config tokens.yaml", 1, "", "…--tokens"},
		{"serve --config envoy.yaml", 1, "", "…--envoy-config"},
	})
}

func TestMixedUpLimitAndKey(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "limits.yaml", "limits: [{name: vendor, rate: 1/h, burst: 5, max_wait: 5s}]")
	http, admin := unusedAddr(t), unusedAddr(t)
	_, stop := serveLogged(t, http, admin, "--limits", "limits.yaml")
	t.Setenv(httpVariable, http)
	t.Setenv(adminVariable, admin)
	const warning = "…tokenring check vendor KEY"
	allowed := func(left string) string { return "allowed, " + left + " of 10 left, full THEN (limit default, node a)" }
	runSteps(t, "", []commandStep{
		{"check vendor --cost 0", 0, "allowed, 10 of 10 left (limit default, node a)", warning},
		{"check vendor --cost 0 --limit default", 0, "allowed, 10 of 10 left (limit default, node a)", ""},
		{"check vendor --wait", 0, allowed("9"), warning},
		{"check vendor,default", 0, allowed("9"), "expected tokenring check vendor,default KEY"},
		{"check alice --wait", 0, allowed("9"), ""},
		{"check user:1 vendor", 2, "", `"user:1" … tokenring check vendor KEY`},
		{"key show user:1 vendor", 1, "", "as in tokenring key show vendor KEY"},
		{"key grant alice vendor 5", 1, "", `"alice"…`},
		{"limits set vendor --plans {pro:{rate:5/s}}", 1, "", "--plans …JSON"},
		{"limits set vendor --key k --burst 1 --expires 18:00:00", 1, "", `--expires: "18:00:00" …`},
		{"events --since 2026-12-29T14:00:00", 1, "", "has no time zone"},
		{"check alice vendor", 2, "", `"alice"…`},
	})
	stop()
}

// A number of four digits in a duration is not a year.
func TestExpiresWithALongDuration(t *testing.T) {
	addr, _ := startRegistry(t, "limits: [{name: api, rate: 5/s}]")
	code, out, errs := runAt(t, addr, "--admin", "limits", "set", "api", "--key", "k", "--burst", "1", "--expires", "1 day 3600 s")
	if code != 0 || !strings.Contains(out, "expires") {
		t.Errorf("exit code %d, output %q, errors %q", code, out, errs)
	}
}

func TestUnreachableFallbackIsNamed(t *testing.T) {
	for backend, isFallback := range map[string]bool{"cluster": true, "redis": false} {
		log, stop := serveLogged(t, unusedAddr(t), unusedAddr(t), "--backend", backend, "--redis-url", "redis://"+unusedAddr(t))
		wait.For(t, 30*time.Second, "the error", func() bool { return strings.Contains(log.String(), "Redis is unavailable") })
		if text := stop(); strings.Contains(text, " role=") != isFallback {
			t.Errorf("--backend %s logs:\n%s", backend, text)
		}
		if isFallback {
			golden.Text(t, "", regexp.MustCompile(`role=".*?"`).FindString(log.String()))
		}
	}
}

func TestPrintedTimesCanBePasted(t *testing.T) {
	for _, name := range []string{"UTC", "Europe/Berlin", "Europe/Dublin", "America/Chicago", "America/New_York", "Asia/Kolkata", "Asia/Shanghai", "Asia/Kathmandu"} {
		zone := succeeds(time.LoadLocation(name))
		for _, month := range []time.Month{time.January, time.July} {
			at := time.Date(2027, month, 1, 12, 0, 0, 0, zone)
			if got, err := limits.ParseExpires(timeText(at)); err != nil || !got.Equal(at) {
				t.Errorf("%s in %s is read as %v, %v", timeText(at), name, got, err)
			}
		}
	}
}
