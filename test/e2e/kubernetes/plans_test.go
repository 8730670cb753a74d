package kubernetes

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Plans, billing days and expiry reach the pods in a form that they accept, and the hook refuses mistakes in them.
func TestPlansInValues(t *testing.T) {
	file := decode(t, rendered(t, parse(t, `limits:
- name: api
  quota: 1000/month
  plans: {pro: {quota: 100000/month}, staff: {unlimited: true}, "1": {burst: 0}}
  plan_from: header:X-Plan
  anchor_day: 31
  keep_usage: 32d
  overrides:
  - {key: acme, plan: "1", anchor_day: 17, expires: 2099-03-01T00:00:00Z}
  - {key: spam, burst: 0, expires: 2099-03-01}
- {name: fast, rate: 10/s, plans: {pro: {rate: 100/s, burst: 12345678}}}
`))).limits.Data["limits.yaml"]
	if out, err := validateRules(t, harness.Binary(t), file); err != nil || out != "valid: 2 limits, 2 overrides\n" {
		t.Errorf("tokenring validate: %v, %s for\n%s", err, out, file)
	}
	for fields, want := range map[string]string{
		"plans: {pro: {shadow: true}}":                  "shadow",
		"plans: {pro: {}}":                              "pro",
		"plans: {a b: {unlimited: true}}":               "a b",
		"plan_from: X-Plan":                             "plan_from",
		"anchor_day: 32":                                "anchor_day",
		"keep_usage: 7":                                 "keep_usage",
		"overrides: [{key: a, burst: 0, expires: 24h}]": "expires",
	} {
		needInvalid(t, "limits: [{name: api, quota: 5/month, "+fields+"}]", want)
	}
}

// Windows, max_wait and lockout reach the pods in a form that they accept, and the hook refuses mistakes in them.
func TestWindowsAndOptionsInValues(t *testing.T) {
	file := decode(t, rendered(t, parse(t, `limits:
- {name: login, window: 5/15m, lockout: 30m, plans: {pro: {window: 9/15m}}, overrides: [{key: a, window: 5 per hour}]}
- {name: vendor, rate: 50/s, max_wait: 5s}
`))).limits.Data["limits.yaml"]
	if out, err := validateRules(t, harness.Binary(t), file); err != nil || out != "valid: 2 limits, 1 override\n" {
		t.Errorf("tokenring validate: %v, %s for\n%s", err, out, file)
	}
	needInvalid(t, "limits: [{name: api, window: 15m}]", "window")
	needInvalid(t, "limits: [{name: api, rate: 1/s, max_wait: 5}]", "max_wait")
}

// Without the value, pods must not get the flag in any form, since the images of earlier releases would exit.
func TestProtectUsageValue(t *testing.T) {
	for values, want := range map[string]string{"{}": "", "protectUsage: null": "", documented(t, "trusted-callers"): "--protect-usage"} {
		got := ""
		for _, arg := range decode(t, rendered(t, parse(t, values))).pod.Spec.Containers[0].Args {
			if strings.Contains(arg, "protect-usage") {
				got += arg
			}
		}
		if got != want {
			t.Errorf("%s: pods get %q, want %q", values, got, want)
		}
	}
	needRefusal(t, `protectUsage: "false"`, "/protectUsage")
}
