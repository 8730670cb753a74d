package main

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

const paidLimits = `limits:
  - name: saas
    quota: 1000/month
    anchor_day: 1
    keep_usage: 32d
    plan_from: header:X-Plan
    plans: {pro: {quota: 100000/month}, staff: {unlimited: true}, closed: {burst: 0}}
    overrides:
      - {key: acme, plan: pro, anchor_day: 17}
      - {key: billed, anchor_day: 5}
      - {key: boosted, quota: 5000/month, expires: 2099-01-01}
      - {key: forgiven, burst: 0, expires: "2020-01-01T00:00:00Z"}
  - name: fast
    rate: 10/s
    plans: {pro: {rate: 100/s}, "1": {rate: 20/s, burst: 70}}
`

// limitsAt runs a limits command, and returns what it prints on stdout and stderr, without the address.
func limitsAt(t *testing.T, addr, args string) (code int, printed string) {
	t.Helper()
	code, out, errs := runAt(t, addr, "--admin", strings.Fields("limits "+args)...)
	return code, strings.ReplaceAll(out+errs, " --admin "+addr, "")
}

// Each command changes one entry, and in it only what it prints.
func TestEditsOfPlansAndExpiry(t *testing.T) {
	const billing = "plan_from: header:X-Plan, anchor_day: 1, keep_usage: 32d"
	for _, c := range []struct{ args, want string }{
		{"set saas --plan pro --quota 200k/month", "saas plan pro: quota 200000/month (before: quota 100000/month)"},
		{"set saas --plan team --quota 5000/month", "saas plan team: quota 5000/month (new)"},
		{"set saas --plan staff --quota 5/month", "saas plan staff: quota 5/month (before: unlimited)"},
		{"set saas --plan pro --burst 0", "saas plan pro: burst 0, … (before: quota 100000/month)"},
		{"set fast --plan pro --rate 200/s", "fast plan pro: 200/s, burst 200 (before: 100/s, burst 100)"},
		{"set fast --plan 1 --rate 30/s", "fast plan 1: 30/s, burst 70 (before: 20/s, burst 70)"},
		{"set fast --plan 1 --unset burst", "fast plan 1: 20/s, burst 20 (before: 20/s, burst 70)"},
		{"rm saas --plan staff", "saas plan staff: deleted (before: unlimited)\nwarning: plans: … staff …"},
		{"set fast --rate 5/s", "fast: 5/s, burst 5 (before: 10/s, burst 10)\n2 plans … tokenring limits get fast"},
		{"set fast --unset plans", "fast plan 1: deleted (before: 20/s, burst 70)\nfast plan pro: deleted (before: 100/s, burst 100)\nwarning: plans: … 1 or pro …"},
		{"set fast --plan-from header:x-tier", "fast: 10/s, burst 10, plan_from: header:X-Tier (before: 10/s, burst 10)"},
		{`set fast --quota 5/day --plans {"pro":{"quota":"9/day"}}`, "fast: quota 5/day (before: 10/s, burst 10)\n" +
			"fast plan 1: deleted (before: 20/s, burst 70)\nfast plan pro: quota 9/day (before: 100/s, burst 100)\nwarning: plans: … 1 …"},
		{"set saas --quota 2000/month", "saas: quota 2000/month, " + billing + "\n  before: quota 1000/month, " + billing +
			"\n3 plans and 4 overrides … tokenring limits get saas"},
		{"set saas --unset keep-usage,plan_from", "saas: quota 1000/month, anchor_day: 1\n  before: quota 1000/month, " + billing +
			"\nwarning: keep_usage: …"},
		{"set new --quota 5/month --anchor-day 31 --keep-usage 33d", "new: quota 5/month, anchor_day: 31, keep_usage: 33d (new)"},

		{"set saas --key k --plan pro --anchor-day 17 --expires 2099-01-01", "saas for k: plan pro, anchor_day: 17, expires: 2099-01-01T00:00:00Z (new)"},
		{"set saas --key k --anchor-day 3", "saas for k: as the limit, anchor_day: 3 (new)"},
		{"set saas --key acme --anchor-day 3", "saas for acme: plan pro, anchor_day: 3 (before: plan pro, anchor_day: 17)"},
		{"set saas --key acme --quota 7/month", "saas for acme: quota 7/month, anchor_day: 17 (before: plan pro, anchor_day: 17)\ndropped: plan pro"},
		{"set saas --key acme --unlimited", "saas for acme: unlimited, anchor_day: 17 (before: plan pro, anchor_day: 17)\ndropped: plan pro"},
		{"set saas --key acme --unset plan", "saas for acme: as the limit, anchor_day: 17 (before: plan pro, anchor_day: 17)\ndropped: plan pro"},
		{"set saas --key acme --unset anchor-day", "saas for acme: plan pro (before: plan pro, anchor_day: 17)\ndropped: anchor_day 17"},
		{"set saas --key boosted --plan pro", "saas for boosted: quota 5000/month, expires: 2099-01-01T00:00:00Z, then plan pro\n" +
			"  before: quota 5000/month, expires: 2099-01-01T00:00:00Z\n" +
			"warning: …2099-01-01T00:00:00Z…--temporary…"},
		{"set saas --key boosted --quota 9/month", "saas for boosted: quota 9/month, expires: 2099-01-01T00:00:00Z\n  before: quota 5000/month, expires: 2099-01-01T00:00:00Z\n" +
			"warning: …2099-01-01T00:00:00Z…--expires never…"},
		{"set saas --key boosted --expires never", "saas for boosted: quota 5000/month\n  before: quota 5000/month, expires: 2099-01-01T00:00:00Z"},
		{"set saas --key acme --unlimited --expires 2099-01-01", "saas for acme: unlimited, anchor_day: 17, expires: 2099-01-01T00:00:00Z, then plan pro, anchor_day: 17\n" +
			"  before: plan pro, anchor_day: 17"},
		{"set saas --key acme --expires 2099-01-01", "saas for acme: plan pro, anchor_day: 17, expires: 2099-01-01T00:00:00Z\n  before: plan pro, anchor_day: 17\n" +
			"dropped: plan pro, anchor_day 17"},
		{"set saas --key acme --unlimited --expires 2099-01-01 --unset then", "saas for acme: unlimited, anchor_day: 17, expires: 2099-01-01T00:00:00Z\n  before: plan pro, anchor_day: 17\n" +
			"dropped: plan pro, anchor_day 17"},
		{"set fast --key back --burst 7", "fast for back: 10/s, burst 7\n  before: 10/s, burst 0, …, expires: 2020-01-01T00:00:00Z, expired, then plan pro\n" +
			"dropped: plan pro"},
		{"set fast --key back --unlimited --expires 2099-01-01", "fast for back: unlimited, expires: 2099-01-01T00:00:00Z, then plan pro\n" +
			"  before: 10/s, burst 0, …, expires: 2020-01-01T00:00:00Z, expired, then plan pro"},
		{"set saas --plan Pro --quota 5/month", "saas plan Pro: quota 5/month (new)\n" + `warning: "Pro" …"pro"…`},
		// An expired ban comes back only if the command does nothing else.
		{"set saas --key forgiven --anchor-day 3", "saas for forgiven: as the limit, anchor_day: 3\n  before: burst 0, …, expires: 2020-01-01T00:00:00Z, expired"},
		{"set saas --key forgiven --expires 2099-01-01", "saas for forgiven: burst 0, …, expires: 2099-01-01T00:00:00Z\n" +
			"  before: burst 0, …, expires: 2020-01-01T00:00:00Z, expired"},

		{"set fast --quota 5/day", "! --unset plans, …--plans"},
		{"set saas --quota 5/day", "! --unset plans,anchor-day, …"},
		{"set saas --unset plans", "! …--unset plan-from\n"},
		{"set saas --plan pro --quota 5/day", "! plans.pro"},
		{"set saas --plan pro --rate 5/s", "! plans.pro"},
		{`set fast --plans {"pro":{"shadow":true}}`, `! plans.pro: "shadow" is not a field`},
		{"set saas --plan pro", "! …--quota"},
		{"set saas --plan= --quota 5/month", `! --plan: "" is not a name`},
		{"set nope --plan pro --quota 5/month", `! limit "nope" is not defined`},
		{"set saas --plan pro --shadow", "! --shadow … --plan"},
		{"set saas --plan pro --anchor-day 3", "! --anchor-day …"},
		{"set saas --expires 1h", "! --expires … --key"},
		{"set saas --key k --keep-usage 1d", "! --keep-usage … --key"},
		{"set saas --key k --plan pro --quota 5/month", "! --plan … --quota … --key"},
		{"set saas --key k --plan gold", `! "gold"`},
		{"set saas --key k --plan=", "! --plan is empty"},
		{"set saas --key k --anchor-day 32", "! anchor_day: "},
		{"set saas --key k --expires 1h", "! …--plan"},
		{"set saas --key k --burst 0 --expires -1h", `! --expires: "-1h" …`},
		{"set saas --key k --burst 0 --expires 2020-01-01", "! expires: "},
		{"set saas --key k --burst 0 --expires tomorrow", `! --expires: "tomorrow" …`},
		{"set saas --key k --burst 0 --expires 2099-13-01", `! expires: "2099-13-01" is not a time`},
		{"set saas --key billed --unset anchor-day", "! …tokenring limits rm saas --key KEY"},
		{"set saas --unset expires", `! --unset: "expires" …`},
		{"set saas --anchor-day 3 --unset anchor-day", "! --anchor-day … --unset anchor-day"},
		{"set saas --key k --quota 1/s --expires 1h", "! expected the same"},
		{"rm saas --key acme --temporary", "! temporary…"},
		{"rm saas --temporary", "! add --key"},
		{"rm saas --plan pro", `! "pro"`},
		{"rm saas --plan gold", `! limit "saas" has no plan "gold"`},
		{"rm saas --plan=", `! --plan: "" is not a name`},
		{"rm saas --plan pro --key acme", "! --key KEY --unset plan"},
	} {
		file := paidLimits
		if strings.Contains(c.args, "--key back") {
			file += "    overrides: [{key: back, burst: 0, expires: 2020-01-01, then: {plan: pro}}]"
		}
		addr, r := startRegistry(t, file)
		before := written(r.Set())
		code, got := limitsAt(t, addr, c.args)
		changed := written(r.Set())
		maps.DeleteFunc(changed, func(id limits.ID, now limits.Terms) bool { old, ok := before[id]; return ok && old == now })
		wantCode, wantChanges := 0, 1
		if want, refused := strings.CutPrefix(c.want, "! "); refused {
			wantCode, wantChanges = 1, 0
			expectPart(t, c.args, got, want)
		} else {
			expectText(t, c.args, got, want+"\n")
		}
		if code != wantCode || len(changed) != wantChanges {
			t.Errorf("%s: exit code %d and %d changes, expected %d and %d", c.args, code, len(changed), wantCode, wantChanges)
		}
	}
}

// The output of a plan's edit shows only that plan, so this compares all that is stored.
func TestPlanEditKeepsTheRest(t *testing.T) {
	addr, r := startRegistry(t, paidLimits)
	for _, args := range []string{"set saas --plan pro --quota 7/month", "rm saas --plan staff", "rm fast --plan pro", "rm fast --plan 1"} {
		if code, out := limitsAt(t, addr, args); code != 0 {
			t.Fatalf("%s: %s", args, out)
		}
	}
	edited := strings.NewReplacer("100000/month}, staff: {unlimited: true}", "7/month}", `plans: {pro: {rate: 100/s}, "1"`, "#")
	_, expected := startRegistry(t, edited.Replace(paidLimits))
	if got, want := written(r.Set()), written(expected.Set()); !maps.Equal(got, want) {
		t.Errorf("the limits are\n%v\nexpected\n%v", got, want)
	}
}

func TestExpiresTakesADuration(t *testing.T) {
	addr, r := startRegistry(t, paidLimits)
	const day = 24 * time.Hour
	begin := time.Now()
	if code, out := limitsAt(t, addr, "set saas --key k --burst 0 --expires 1d"); code != 0 {
		t.Fatal(out)
	}
	e := r.Set().Find(limits.ID{Limit: "saas", Key: "k"})
	if e.Expired(begin.Add(day-1)) || !e.Expired(time.Now().Add(day+time.Second)) {
		t.Errorf("set at %v, it expires at %s", begin, e.Extras.Terms().Expires)
	}
}

func TestPlansAndExpiryAreListed(t *testing.T) {
	addr, _ := startRegistry(t, paidLimits)
	for args, want := range map[string]string{
		"get": `NAME     RULE              BURST  OVERRIDES  SOURCE
default  1/s                  10          0  built-in
fast     10/s                 10          0  file
  plan 1: 20/s, burst 70
  plan pro: 100/s, burst 100
saas     quota 1000/month      -          4  file
  plan_from: header:X-Plan, anchor_day: 1, keep_usage: 32d
  plan closed: burst 0, which denies everything
  plan pro: quota 100000/month
  plan staff: unlimited
`,
		"get saas": `saas: quota 1000/month, plan_from: header:X-Plan, anchor_day: 1, keep_usage: 32d
source: file

PLAN    RULE                BURST  OVERRIDES
closed  -                       0          0
pro     quota 100000/month      -          1
staff   unlimited               -          0

KEY       RULE              BURST  SOURCE
acme      plan pro              -  file
  anchor_day: 17
billed    as the limit          -  file
  anchor_day: 5
boosted   quota 5000/month      -  file
  expires: 2099-01-01T00:00:00Z
forgiven  -                     0  file
  expires: 2020-01-01T00:00:00Z, expired
1 override expired: tokenring limits rm saas --key KEY deletes one
`,
	} {
		if _, got := limitsAt(t, addr, args); got != want {
			t.Errorf("%s:\n%sexpected\n%s", args, got, want)
		}
	}
	for _, command := range []string{"set", "rm"} {
		if got := completions(t, "limits", command, "--admin", addr, "saas", "--plan", ""); got != "closed pro staff :4" {
			t.Errorf("%s --plan completes to %s", command, got)
		}
	}
}

// An export restores the same limits in another cluster, except for the expired override, and is no change in its own.
func TestExportWithPlans(t *testing.T) {
	t.Chdir(t.TempDir())
	addr, r := startRegistry(t, paidLimits)
	_, saved := limitsAt(t, addr, "get -o yaml")
	file(t, "l.yaml", saved)
	var out, errs bytes.Buffer
	if code := run(t.Context(), []string{"validate", "l.yaml"}, &out, &errs); code != 0 || strings.Count(errs.String(), "warning: ") != 1 ||
		!strings.Contains(errs.String(), "overrides[3].expires") {
		t.Errorf("validate: exit code %d, %s%s in\n%s", code, &out, &errs, saved)
	}
	before := r.Set()
	if _, out := limitsAt(t, addr, "apply --prune l.yaml"); !strings.HasPrefix(out, "0 changed, 3 as before\n") || r.Set() != before {
		t.Errorf("in the same cluster: %s", out)
	}
	other, restored := startRegistry(t, "limits: []")
	want := written(before)
	delete(want, limits.ID{Limit: "saas", Key: "forgiven"})
	if _, out := limitsAt(t, other, "apply l.yaml"); !maps.Equal(written(restored.Set()), want) {
		t.Errorf("in another cluster: %s", out)
	}
}

func TestApplyShowsPlansAndExpiry(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "l.yaml", strings.NewReplacer("100000/month", "7/month", "anchor_day: 17", "anchor_day: 18", "2099", "2098", "2020", "2097").Replace(paidLimits))
	addr, _ := startRegistry(t, paidLimits)
	const repriced = "saas plan pro: quota 7/month (before: quota 100000/month)\n"
	for _, c := range []struct{ args, want string }{
		{"apply --dry-run l.yaml", repriced + `saas for acme: plan pro, anchor_day: 18 (before: plan pro, anchor_day: 17)
saas for boosted: quota 5000/month, expires: 2098-01-01T00:00:00Z
  before: quota 5000/month, expires: 2099-01-01T00:00:00Z
saas for forgiven: burst 0, …, expires: 2097-01-01T00:00:00Z
  before: burst 0, …, expires: 2020-01-01T00:00:00Z, expired
dry run: 0 …, 4 …, 0 …
`},
		{"apply l.yaml", "dropped: saas: key \"boosted\": quota 5000/month, expires 2099-01-01T00:00:00Z\n" + repriced + "saas: overrides: 0 new, 3 changed, 0 deleted\n1 changed, 2 as before\n"},
	} {
		_, got := limitsAt(t, addr, c.args)
		expectText(t, c.args, got, c.want)
	}
}

func TestPlansAtAnOldNode(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "l.yaml", "limits: [{name: api, rate: 1/s, plans: {pro: {rate: 5/s}}}]")
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := `{"limits":[],"name":"api","rate":"1/s","burst":1,"origin":"file"}`
		if r.Method == http.MethodPut {
			w.WriteHeader(http.StatusBadRequest)
			body = `{"error":{"code":"invalid_argument","message":"\"plans\" is not a field: expected name, rate, burst"}}`
		}
		_, _ = io.WriteString(w, body)
	}))
	defer old.Close()
	addr := old.Listener.Addr().String()
	for _, args := range []string{"set api --plan pro --rate 5/s", "apply l.yaml"} {
		code, got := limitsAt(t, addr, args)
		if code != 1 {
			t.Errorf("%s: exit code %d, %s", args, code, got)
		}
		expectPart(t, args, got, "…plans", addr, "ADDR")
	}
}
