package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/rivo/uniseg"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
)

// inUTF16 encodes a text as some editors on Windows do.
func inUTF16(text string) string {
	out := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(text)) {
		out = binary.LittleEndian.AppendUint16(out, unit)
	}
	return string(out)
}

// People, editors and templates save limits files in many forms. The commands validate and serve accept the
// same ones, and name the line of an error.
func TestFormsOfLimitsFiles(t *testing.T) {
	const plain = "limits:\n  - name: api\n    rate: 100/m\n    burst: 20\n"
	for _, c := range []struct{ name, file, want string }{ // want begins with ! if it is an error
		{"as it is", plain, "valid: 1 limit, 0 overrides"},
		{"byte-order mark", "\ufeff" + plain, "valid: 1 limit"},
		{"UTF-16", inUTF16(plain), "valid: 1 limit"},
		{"Windows lines", strings.ReplaceAll(plain, "\n", "\r\n"), "valid: 1 limit"},
		{"JSON with a mark, tabs and escapes", "\ufeff{\n\t\"limits\": [{\"name\": \"api\", \"rate\": \"100\\/m\"}]\n}", "valid: 1 limit"},
		{"separator at the end", plain + "---\n", "valid: 1 limit"},
		{"separators around", "---\n---\n" + plain + "...\n---\n", "valid: 1 limit"},
		{"YAML 1.2", "%YAML 1.2\n---\n" + plain, "valid: 1 limit"},
		{"field for parts that are merged", "x-base: &base {rate: 100/m, burst: 20}\nlimits:\n  - {<<: *base, name: web, x-note: 1}\n", "valid: 1 limit"},
		{"own field against a merged one", "limits:\n  - &b {name: api, rate: 100/m}\n  - {<<: *b, name: web, unlimited: true}\n", "valid: 2 limits"},
		{"burst in quotes", strings.Replace(plain, "20", `"20"`, 1), "valid: 1 limit"},
		{"burst with a point", strings.Replace(plain, "20", "20.0", 1), "valid: 1 limit"},
		{"switch in quotes", plain + "    shadow: \"true\"\n", "valid: 1 limit"},
		{"number as a key", plain + "    overrides:\n      - key: 12345\n        burst: 5\n", "valid: 1 limit, 1 override"},
		{"last entries commented out", plain + "    plans:\n      # pro: {rate: 5/s}\n    overrides:\n      # - {key: a, burst: 5}\n", "valid: 1 limit, 0 overrides"},
		{"JSON that names its schema", `{"$schema": "limits.schema.json", "limits": [{"name": "api", "rate": "1/s"}]}`, "valid: 1 limit"},
		{"days", strings.Replace(plain, "100/m", "100/7d", 1), "valid: 1 limit"},
		{"zeros in front", strings.Replace(plain, "20", "020", 1), "valid: 1 limit"},
		{"key of several lines", plain + "    overrides:\n      - key: |\n          user:1\n        burst: 5\n",
			"warning: limits.yaml:6: limits[0].overrides[0].key: …"},
		{"network as one of its addresses", plain + "    overrides:\n      - key: 203.0.113.7/8\n        burst: 5\n",
			"warning: limits.yaml:6: limits[0].overrides[0].key: 203.0.113.7/8 … 203.0.0.0/8…203.0.113.7"},
		{"one network in two ways", plain + "    overrides:\n      - {key: 10.0.0.0/8, burst: 5}\n      - {key: 10.1.2.3/8, burst: 6}\n",
			"limits.yaml:7: limits[0].overrides[1].key: …line 6"},
		{"two addresses of one client", plain + "    overrides:\n      - {key: '2001:db8::1', burst: 5}\n      - {key: '2001:db8::2', burst: 6}\n",
			"limits.yaml:7: limits[0].overrides[1].key: …line 6"},
		{"address with a port", plain + "    overrides:\n      - {key: '10.0.0.5:443', burst: 5}\n",
			"warning: limits.yaml:6: limits[0].overrides[0].key: …"},

		{"burst with a dot between thousands", strings.Replace(plain, "20", "20.000", 1),
			`! limits.yaml:4: limits[0].burst: "20.000" … 20000 or 20`},
		{"Latin-1", plain + "  # f\xfcr\n", "! limits.yaml:5: "},
		{"star", plain + "    overrides:\n      - key: *all\n        burst: 5\n", "! limits.yaml:6: *all "},
		{"two documents", plain + "---\n" + plain, "! limits.yaml:5: "},
		{"tabs", "limits:\n\t- name: api\n", "! limits.yaml:2: "},
		{"dash without a space", "limits:\n  -name: api\n    rate: 1/s\n", "! limits.yaml:2: "},
		{"two colons", plain + "    overrides:\n      - key: user: 1\n", "! limits.yaml:6: "},
		{"switch that is a word", plain + "    shadow: perhaps\n", `! limits.yaml:5: limits[0].shadow: "perhaps" `},
		{"comment in JSON", "{\n  // none yet\n  \"limits\": []\n}", "! limits.yaml:2: "},
		{"last limit commented out", "limits:\n  # - {name: api, rate: 1/s}\n", "! limits.yaml:1: limits: null "},
		{"nothing", "", "! limits.yaml:1: the file is empty"},
	} {
		t.Chdir(t.TempDir())
		file(t, "limits.yaml", c.file)
		var out, errs bytes.Buffer
		code := run(t.Context(), []string{"validate", "limits.yaml"}, &out, &errs)
		want, wrong := strings.CutPrefix(c.want, "! ")
		text := out.String() + errs.String()
		expectPart(t, c.name, text, want)
		if (code != 0) != wrong {
			t.Errorf("%s: exit code %d, %s\nwant %s", c.name, code, text, c.want)
		}
		if wrong {
			// The wording belongs to the parser, and is recorded by its tests.
			_, err := limits.Parse([]byte(c.file), limits.Allow)
			_, reason, found := strings.Cut(message(err), ": ")
			if !found || !strings.Contains(text, reason) {
				t.Errorf("%s: validate says %q, but the parser %v", c.name, text, err)
			}
		}
		if _, err := loadFrom(t, []string{"--limits=limits.yaml"}, nil); (err != nil) != wrong {
			t.Errorf("%s: serve says %v", c.name, err)
		}
	}
}

// Nodes send a rate in days to each other in a form that older nodes understand.
func TestRatesAreToldInOldWords(t *testing.T) {
	set, err := limits.Parse([]byte("limits: [{name: a, rate: 100/7d}, {name: b, rate: 5/90m}, {name: c, rate: 1/d}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"a": "100/168h", "b": "5/90m", "c": "1/d"} {
		if got := set.Find(limits.ID{Limit: name}).Rate; got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	if got := set.Resolve("a", "k").Limit.FillTime(); got != 7*24*time.Hour {
		t.Errorf("a bucket fills in %v, want 7 days", got)
	}
}

func TestFormsOfSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct {
		args, environ []string
		config, want  string // "" is no error
	}{
		{config: "\ufeffmax-keys: 0100\n---\n"},
		{config: inUTF16("idle-ttl: 7d\n")},
		{environ: []string{"TOKENRING_TRUSTED_CALLERS="}},
		{environ: []string{"TOKENRING_JOIN="}},
		{environ: []string{"TOKENRING_JOIN=,"}, want: `TOKENRING_JOIN: "," …`},
		{args: []string{"--join= , "}, want: `--join: " , " …`},
		{config: "# one\nhttp: [::1]:8080\n", want: "config.yaml:2: put [::1]:8080 in quotes"},
		{config: "Max_Keys: 1\n", want: `config.yaml:1: "Max_Keys" … max-keys`},
		{config: "id: a\n  drain: 5s\n", want: "config.yaml:2: … 2… 0… line 1"},
		{config: "max-keys: 20.000\n", want: `config.yaml:1: max-keys: "20.000" is ambiguous`},
		{args: []string{"--max-keys=20.000"}, want: `--max-keys: "20.000" is ambiguous`},
		{environ: []string{"TOKENRING_MAX_KEYS=20.000"}, want: `TOKENRING_MAX_KEYS: "20.000" is ambiguous`},
		{config: "id: a\n# f\xfcr\n", want: "config.yaml:2: …UTF-8"},
	} {
		file(t, "config.yaml", c.config)
		_, err := loadFrom(t, append(c.args, "--config=config.yaml"), c.environ)
		expectPart(t, fmt.Sprint(c.args, c.environ, c.config), message(err), c.want)
		if (err == nil) != (c.want == "") {
			t.Errorf("%q %q %q: %v, want %q", c.args, c.environ, c.config, err, c.want)
		}
	}
}

// Numbers in flags are decimal. If a switch has its value behind a space, the error says how to write it.
func TestFormsOfFlags(t *testing.T) {
	burst := newLimitsSet()
	if err := burst.ParseFlags([]string{"--burst", "010"}); err != nil || burst.Flag("burst").Value.String() != "10" {
		t.Errorf("--burst 010 is %s, %v", burst.Flag("burst").Value, err)
	}
	for line, want := range map[string]string{
		"limits set api --shadow false":   "…--shadow=false",
		"serve --trust-client-id true":    "…--trust-client-id=true",
		"limits set api --burst 0x10":     `"0x10" …`,
		"cluster -- --trust-client-id no": `…"no"`,
		"check a --cost 1.000":            `expected 1000 or 1`,
		"check a --cost 1.5":              `"1.5" …`,
	} {
		var out, errs bytes.Buffer
		if code := run(t.Context(), strings.Fields(line), &out, &errs); code == 0 {
			t.Errorf("%s: exit code %d, %s, want %s", line, code, &errs, want)
		}
		expectPart(t, line, errs.String(), want)
	}
}

func TestVersionFlag(t *testing.T) {
	var flag, command, errs bytes.Buffer
	if run(t.Context(), []string{"--version"}, &flag, &errs) != 0 || run(t.Context(), []string{"version"}, &command, &errs) != 0 {
		t.Fatal(&errs)
	}
	if flag.String() != command.String() || !strings.HasPrefix(flag.String(), "tokenring ") {
		t.Errorf("--version says %q, version %q", &flag, &command)
	}
}

// The columns of a table are aligned in every script.
func TestWideTexts(t *testing.T) {
	table := newTable("KEY", "BURST")
	for _, key := range []string{"user:1", "名前名前名前", "e\u0301e\u0301", "👨‍👩‍👧", "café", "ユーザー:123"} {
		table.row(key, 5)
	}
	lines := strings.Split(strings.TrimSpace(table.String()), "\n")
	for _, line := range lines {
		if got := uniseg.StringWidth(line); got != uniseg.StringWidth(lines[0]) {
			t.Errorf("%q is %d wide, the heading %d", line, got, uniseg.StringWidth(lines[0]))
		}
	}
}

// A token that was read from a file may have the line end of the file, which is not sent.
func TestTokenWithALineEnd(t *testing.T) {
	t.Setenv(tokenVariable, "abc\r\n")
	if got := adminapi.Token(); got != "abc" {
		t.Errorf("the token is %q", got)
	}
}
