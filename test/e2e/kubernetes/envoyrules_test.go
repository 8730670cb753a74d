package kubernetes

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tokenring/tokenring/test/support/harness"
)

// withRules returns values with these entries of envoyRules, and the callers that they need.
func withRules(rules ...any) map[string]any {
	return map[string]any{"envoyRules": rules, "settings": map[string]any{"envoy-callers": []any{"10.244.0.0/16"}}}
}

// validateRules returns what tokenring validate says about a file with this text.
func validateRules(t *testing.T, program, text string) (string, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "rules")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(program, "validate", path).CombinedOutput()
	return string(out), err
}

// The hook refuses what would keep pods from starting, and accepts every field that they read.
func TestValidationOfEnvoyRules(t *testing.T) {
	for descriptor, want := range map[string]string{
		"{key: a, value: b*, share_threshold: true, shadow_mode: true, quota_mode: true, metadata: {a: [1]}}": "",
		"{key: a, detailed_metric: true, value_to_metric: true, descriptors: [{key: b}]}":                     "",
		"{key: a, rate_limit: {unit: WEEK, requests_per_unit: 4294967295, name: a, replaces: [{name: b}]}}":   "",
		"{key: a, rate_limit: {unit: second, unlimited: false}}":                                              "",
		"{key: a, rate_limit: {unlimited: true}}":                                                             "",

		"{value: a}": "key",
		"{key: a, descriptors: [{key: b, limit: 5}]}":                      "limit",
		"{key: a, rate_limit: {unit: minutes}}":                            "minute",
		"{key: a, rate_limit: {requests_per_unit: 5}}":                     "unit",
		"{key: a, rate_limit: {unlimited: false}}":                         "unit",
		"{key: a, rate_limit: {unit: day, unlimited: true}}":               "unlimited",
		"{key: a, rate_limit: {unit: day, requests_per_unit: -1}}":         "requests_per_unit",
		"{key: a, rate_limit: {unit: day, requests_per_unit: 4294967296}}": "requests_per_unit",
		"{key: a, rate_limit: {unit: day, replaces: [b]}}":                 "replaces",
	} {
		file := "{domain: shop, descriptors: [" + descriptor + "]}"
		out, ok := runHook(t, hookOf(t, withRules(parse(t, file))))
		if ok != (want == "") || !strings.Contains(out, want) {
			t.Errorf("%s: the hook passes: %t, want %q in:\n%s", descriptor, ok, want, out)
		}
	}
}

func TestWrongEnvoyRules(t *testing.T) {
	for values, want := range map[string]string{
		"envoyRules: [{domain: a}]":                                                      "needs settings.envoy-callers",
		"{envoyRules: [{domain: a}], settings: {envoy-callers: []}}":                     "needs settings.envoy-callers",
		"{envoyRules: [{domain: a}], settings: {envoy-config: /a}}":                      "expected one of them",
		"{envoyRules: [{domain: a}, {domain: a}], settings: {envoy-callers: 127.0.0.1}}": `the domain "a" twice`,
		"{envoyRules: [{domain: a}], settings: null}":                                    "needs settings.envoy-callers",
		"envoyRules: [{descriptors: []}]":                                                "domain",
		// Helm has made the number 7 of it, which no request would match.
		"envoyRules: [{domain: a, descriptors: [{key: b, value: 007}]}]": "want string",
	} {
		needRefusal(t, values, want)
	}
}

// Users' text reaches the nodes as it was written, and each domain has a file of its own.
func TestTextInEnvoyRules(t *testing.T) {
	want := map[string]any{}
	var rules []any
	for _, text := range append([]string{"“quoted”", "a/b", "a:b", "..data", "<&>🙂", strings.Repeat("long", 100)}, awkwardTexts...) {
		rule := map[string]any{"domain": text, "descriptors": []any{map[string]any{"key": text, "value": text}}}
		rules, want[text] = append(rules, rule), rule
	}
	program, got := harness.Binary(t), map[string]any{}
	for name, text := range decode(t, rendered(t, withRules(rules...))).rules.Data {
		if wrong := validation.IsConfigMapKey(name); wrong != nil || name[0] == '.' {
			t.Errorf("a file has the name %q: %v", name, wrong)
		}
		if out, err := validateRules(t, program, text); err != nil {
			t.Errorf("%s is refused: %s", text, out)
		}
		var rule map[string]any
		if err := json.Unmarshal([]byte(text), &rule); err != nil {
			t.Fatal(err)
		}
		got[rule["domain"].(string)] = rule
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the files have %q, want %q", got, want)
	}
}
