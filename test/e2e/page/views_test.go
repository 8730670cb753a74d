package page

import (
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// No bucket of these limits refills during a test.
const supportLimits = `limits:
- name: api
  rate: 1/h
  burst: 30
  plans: {pro: {rate: 10/h, burst: 300}}
  overrides: [{key: partner, rate: 5/h, burst: 50, expires: 2099-06-01}]
- {name: monthly, quota: 10/month, notify_at: [80, 100]}
- {name: tokens, rate: 0, burst: 1, secret: true}
- {name: once, rate: 0, burst: 1}
`

// awkward are keys that must survive an address, and stay text.
var awkward = []string{hostile, "a/keys/b?plan=c#d%41+ é", "..", "javascript:alert(1)", strings.Repeat("W", 1024)}

// The views share a node and a browser, since starting them takes longer than all the rest.
func TestViews(t *testing.T) {
	rules := filepath.Join(t.TempDir(), "envoy.yaml")
	if err := os.WriteFile(rules, []byte("domain: shop\ndescriptors: [{key: user, rate_limit: {unit: year, requests_per_unit: 1}}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: supportLimits, Flags: []string{"--envoy-config", rules}}).Nodes()[0]
	sendSupportTraffic(t, n)
	root := "http://" + n.Admin + "/"
	p := open(t, root)
	for _, test := range []struct {
		name string
		run  func(p tab, n *harness.Node, root string)
	}{
		{"keyboard", walksByKeyboard}, {"limit", showsLimit}, {"key", showsKey}, {"customer", showsCustomer},
		{"events", filtersEvents},
		{"awkward keys", keepsKeysText}, {"secret keys", hidesCredentials}, {"bad links", explainsBadLinks},
		{"Envoy", showsEnvoyRule}, {"histogram", showsHistogramTooltips}, {"timer", refreshesOnlyWhatIsCheap}, {"clock times", showsClockTimes},
		{"value axis", showsValueAxis}, {"quota", showsNearestKeys}, {"two screens", fitsTwoScreens},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(tab{p.Context, t}, n, root) })
	}
}

// sendSupportTraffic sends enough checks for a distribution. The busiest key of api is client-0, with 200 checks.
func sendSupportTraffic(t *testing.T, n *harness.Node) {
	t.Helper()
	send := func(times int, c harness.Check) {
		for range times {
			if _, err := n.Check(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 100 {
		send(200/(i+1), harness.Check{Limit: "api", Key: fmt.Sprint("client-", i)})
	}
	send(52, harness.Check{Limit: "api", Key: "partner"})
	send(12, harness.Check{Limit: "monthly", Key: "partner"})
	send(3, harness.Check{Limit: "tokens", Key: credential})
	send(3, harness.Check{Rate: "1/h", Key: "ad-hoc"})
	for _, key := range append(slices.Clone(awkward), "2001:db8::/64") {
		send(2, harness.Check{Limit: "once", Key: key})
	}
	n.Operate("PUT", "/v1/keys/api/ban?key=abuser", "{}")
	n.Operate("PUT", "/v1/keys/monthly/grant?key=friend", `{"amount": 500}`)
}

func walksByKeyboard(p tab, _ *harness.Node, _ string) {
	p.waitFor("#recent-notices", "partner in monthly\nReached 80% of its quota, 8 of 10 used")
	p.waitFor("#denied", "client-0")
	const order = "[...document.querySelectorAll('section')].filter((s) => s.offsetHeight).map((s) => s.getAttribute('aria-labelledby'))"
	p.waitUntil(order, "checks-title,busiest-limits-title,denied-title,recent-notices-title")
	fitsAndPictures(p, "overview")

	const place = "[location.hash, document.activeElement.innerText, document.title].join(' | ')"
	cluster := read[string](p, "document.title")
	p.do(chromedp.KeyEvent(kb.Tab + "partner" + kb.Tab + "api" + kb.Enter))
	p.waitUntil(place, "#/limits/api/keys/partner | Key partner | partner · api · "+cluster)
	p.follow("#key-limit a")
	p.waitUntil(place, "#/limits/api | Limit api | api · "+cluster)
	p.follow("#busiest a")
	p.waitUntil(place, "#/limits/api/keys/client-0 | Key client-0 | client-0 · api · "+cluster)
	for _, want := range []string{"Limit api", "Key partner", "Tokenring"} {
		read[bool](p, "history.back() ?? true")
		p.waitUntil(fmt.Sprintf("document.activeElement.innerText.startsWith(%q)", want), "true")
	}
	p.waitFor("#busiest-limits", "monthly")
	p.waitUntil("document.title", cluster)
}

func showsLimit(p tab, n *harness.Node, root string) {
	p.openFresh(root + "#/limits/api")
	p.waitFor("#parameters", "Rule\n1/h, burst 30")
	p.waitFor("#plans", "pro\t10/h, burst 300")
	p.waitFor("#overrides", "5/h, burst 50\tuntil ")
	p.waitFor("#bans", "abuser")
	p.waitFor("#busiest tbody tr", "client-0\t200")
	p.waitFor("#limit-denied tbody tr", "client-0\t170")
	p.waitFor("#limit-denials", "client-0\nDenied 170 times")
	p.waitFor("#limit-notices", "No lockouts, pauses or thresholds since ")
	second := peaksOf(p.t, n)[0]
	p.waitFor("#per-second dl", fmt.Sprintf("p50\n%d\np90\n%d", second.P50, second.P90))
	first := second.Candidates[0]
	p.waitFor("#per-second table", fmt.Sprintf("%s\t%d\t%g%%", first.Rate, first.Burst, math.Round(1e4*first.KeysDenied)/100))
	p.submit(map[string]string{"own-rate": "fast"})
	p.waitFor("#distribution .failure", "rate: ")
	p.submit(map[string]string{"own-rate": "1/h", "own-burst": "100"})
	p.waitFor("#per-hour table", "1/h\nyours\n\t100\t")
	fitsAndPictures(p, "limit")

	for i := range 101 {
		n.Operate("PUT", fmt.Sprint("/v1/keys/api/ban?key=bot-", i), "{}")
	}
	p.follow("#definition-reload")
	p.waitFor("#bans-omitted", "2 more are not shown")
	p.openFresh(root + "#/limits/api")
	p.waitFor("#bans-title", "Bans 102")
	p.waitUntil("document.querySelector('#bans-part').open", "false")
	p.follow("#bans-title")
	p.waitFor("#bans", "abuser")

	p.visit("#/limits/monthly")
	p.waitFor("#parameters", "Thresholds\n80%, 100%")
	p.waitFor("#grants", "500")
	p.follow("#distribution-title")
	p.waitFor("#per-second", "12 checks by 1 key")
	p.visit("#/limits/inline")
	p.waitFor("#parameters", "inline, sent with each check")
	p.waitFor("#per-second", "3 checks by 1 key")
	p.waitFor("#limit-denied", "ad-hoc")
	p.follow("#limit-denied a")
	p.waitFor("#view-title", "Key ad-hoc")
	p.waitFor("#key-events", "Denied 2 times")
}

type peaks struct {
	P50, P90   int
	Histogram  []struct{ To, Keys int }
	Candidates []struct {
		Rate       string
		Burst      int
		KeysDenied float64 `json:"keys_denied"`
	}
}

func peaksOf(t *testing.T, n *harness.Node) []peaks {
	t.Helper()
	var suggestion struct{ Peaks []peaks }
	if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/limits/api/suggest", "")), &suggestion); err != nil {
		t.Fatal(err)
	}
	return suggestion.Peaks
}

func showsKey(p tab, n *harness.Node, root string) {
	// The events must tell the parameters of their time, and the rule those of the present.
	n.Command("limits", "set", "api", "--key", "partner", "--rate", "6/h", "--burst", "60")
	p.openFresh(root + "#/limits/api/keys/partner")
	p.waitFor("#rule dd", "6/h, burst 60")
	p.waitFor("#rule", "Override\npartner")
	p.waitFor("#key-events", "5/h, burst 50")
	fitsAndPictures(p, "key")

	p.lookUp("api", "newcomer", "pro")
	p.waitFor("#state", "300 of 300")
	p.waitFor("#rule", "Plan\npro\nnamed in this lookup")
	p.waitFor("#key-events", "No denials, lockouts, pauses or thresholds since ")
	p.waitUntil("location.hash", "#/limits/api/keys/newcomer?plan=pro")
	p.visit("#/limits/api/keys/newcomer?plan=Pro")
	p.waitFor("#rule", "plan Pro is not defined")
	p.visit("#/limits/api/keys/abuser")
	p.waitFor("#verdict", "Banned from api, without an end.")
	p.waitFor("#state", "Banned\nwithout an end")
	p.lookUp("once", "2001:db8::1", "")
	p.waitFor("#state-bucket", "2001:db8::/64")
	p.waitFor("#key-events", "Denied: exhausted")
}

func showsEnvoyRule(p tab, n *harness.Node, root string) {
	const call = `{"domain": "shop", "descriptors": [{"entries": [{"key": "user", "value": "ann lee"}]}]}`
	for range 3 {
		if _, err := harness.Do(p.t.Context(), "POST", "http://"+n.HTTP+"/json", []byte(call), nil); err != nil {
			p.t.Fatal(err)
		}
	}
	p.openFresh(root + "#/limits/envoy:shop.user")
	p.waitFor("#parameters", "Envoy rule")
	p.waitFor("#per-second", "3 checks by 1 key")
	p.waitFor("#limit-denials", "Denied 2 times")
	p.follow("#limit-denied a")
	p.waitFor("#state", "0 of 1")
	p.waitFor("#rule", "Envoy rule")
	p.waitFor("#key-events", "Denied 2 times")
	p.lookUp("", "ann lee", "")
	p.waitFor("#verdict code", "tokenring key reset envoy:shop.user 'shop user=ann%20lee'")
}

func keepsKeysText(p tab, _ *harness.Node, root string) {
	p.openFresh(root + "#/limits/once")
	p.waitFor("#limit-denied", hostile)
	p.waitFor("#limit-denials", hostile)
	fitsAllWidths(p, "awkward-limit")
	links := read[map[string]string](p, "Object.fromEntries([...document.querySelectorAll('#limit-denied a')].map((a) => [a.title || a.textContent, a.href]))")
	for _, key := range awkward {
		if !strings.HasPrefix(links[key], root+"#/limits/once/keys/") {
			p.t.Fatalf("the link to %s is %q", key, links[key])
		}
		p.openFresh(links[key])
		p.waitFor("#state", "0 of 1") // any other key has a full bucket
		p.waitUntil("document.querySelector('#key-name').textContent", key)
		p.waitUntil("location.href", links[key])
		p.waitUntil("document.images.length", "0")
		p.follow("#key-everywhere a")
		p.waitFor("#states", "1 of 1 used")
		p.waitFor("#verdict code", strings.ReplaceAll(key, "'", `'\''`))
		p.waitUntil("document.querySelector('#key-name').textContent", key)
		p.waitUntil("document.images.length", "0")
	}
	fitsAllWidths(p, "awkward-customer")
	p.follow("#states a")
	p.waitFor("#state", "0 of 1")
	fitsAllWidths(p, "awkward-key")
}

func hidesCredentials(p tab, _ *harness.Node, root string) {
	digest := bucket.Digest(credential)
	showsDigest := func() {
		p.t.Helper()
		p.waitFor("#key-events", "Denied 2 times")
		p.waitFor("#view-title", "Key "+digest)
		p.waitUntil("location.hash", "#/limits/tokens/keys/"+digest)
		p.expectNowhere(credential)
	}
	p.openFresh(root + "#/limits/tokens/keys/" + credential)
	showsDigest()
	fitsAllWidths(p, "secret")

	p.openFresh(root)
	p.lookUp("", credential, "")
	p.waitFor("#verdict code", "tokenring key reset tokens "+digest)
	p.waitUntil("location.hash", "#/keys/"+digest)
	p.expectNowhere(credential)
	p.follow("#states a")
	showsDigest()

	p.visit("#/keys/" + credential + "-unused")
	p.waitFor("#verdict", "No limit has usage")
	p.waitFor("#key-events", "No denials, lockouts, pauses or thresholds since ")
	p.waitFor("#view-title", "not shown, since it may be a credential")
	p.expectNowhere(credential)
	p.visit("#/limits/misspelt/keys/" + credential)
	p.waitFor("#state-section", "is not defined")
	p.expectNowhere(credential)
	p.visit("#/limits/tokens/keys/" + credential + "%")
	p.waitFor("#view-title", "Invalid link")
	p.expectNowhere(credential)
}

func explainsBadLinks(p tab, _ *harness.Node, root string) {
	for _, link := range []string{"#/nothing", "#/limits/api/keys/", "#/limits/%ff", "#/limits/.."} {
		p.openFresh(root + link)
		p.waitFor("#view", "This link names no view")
	}
	fitsAllWidths(p, "invalid")
	p.visit("#/limits/" + url.PathEscape(hostile))
	p.waitFor("#view-title", "Limit "+hostile)
	p.waitFor("#definition", "is not defined")
	p.waitUntil("document.images.length", "0")
	p.waitUntil("document.querySelector('#distribution').hidden", "true")
}

// tooltip returns an expression for the visible tooltip of a chart, which is empty if there is none.
func tooltip(chart string) string {
	return fmt.Sprintf("[...document.querySelectorAll('%s .tooltip')].filter((e) => e.offsetHeight).map((e) => e.innerText).join()", chart)
}

// pointIn scrolls to a chart, and returns the point at a part of its width.
func pointIn(p tab, chart string, part float64) (x, y float64) {
	p.t.Helper()
	box := read[struct{ X, Y, Width, Height float64 }](p, fmt.Sprintf(`{
		const plot = document.querySelector('%s .plot'); plot.scrollIntoView({block: 'center'}); plot.getBoundingClientRect().toJSON() }`, chart))
	return box.X + part*box.Width, box.Y + box.Height/2
}

func showsHistogramTooltips(p tab, n *harness.Node, root string) {
	const chart = "#per-hour"
	bins := peaksOf(p.t, n)[2].Histogram
	expect := func(bin int) {
		p.t.Helper()
		want := fmt.Sprintf("%d per hour\n%d key", bins[bin].To, bins[bin].Keys)
		if got := read[string](p, tooltip(chart)); !strings.Contains(got, want) {
			p.t.Errorf("the tooltip is %q, want %q in it", got, want)
		}
		p.waitUntil("document.documentElement.scrollWidth <= innerWidth", "true")
	}
	p.openFresh(root + "#/limits/api")
	p.do(chromedp.EmulateViewport(390, 900, chromedp.EmulateTouch))
	p.waitFor(chart, "Peak per hour")
	// A section that is still loading would move the chart away from the pointer.
	p.waitUntil("document.querySelectorAll('#view .loading').length", "0")
	p.waitFor("#about", "1 node")
	p.waitUntil(tooltip(chart), "")

	p.focus(chart + " .plot")
	p.do(chromedp.KeyEvent(kb.Home + kb.ArrowLeft))
	expect(0)
	p.do(chromedp.KeyEvent(kb.ArrowRight + kb.ArrowRight))
	expect(2)
	p.do(chromedp.KeyEvent(kb.Escape))
	p.waitUntil(tooltip(chart), "")

	p.do(chromedp.TapXY(pointIn(p, chart, 0.99)))
	expect(len(bins) - 1)
	p.picture("tooltip-touch")
	p.do(chromedp.KeyEvent(kb.Tab))
	p.waitUntil(tooltip(chart), "")

	x, y := pointIn(p, chart, 1.5/float64(len(bins)))
	p.do(chromedp.MouseEvent(input.DispatchMouseEventTypeMouseMoved, x, y))
	expect(1)
	p.do(chromedp.MouseEvent(input.DispatchMouseEventTypeMouseMoved, 1, 1))
	p.waitUntil(tooltip(chart), "")
	p.do(chromedp.EmulateViewport(1200, 900))
}

// The timer reloads the lists, and keeps the focus on its link although the link has moved.
func refreshesOnlyWhatIsCheap(p tab, n *harness.Node, root string) {
	p.openFresh(root + "#/limits/monthly")
	p.waitFor("#nearest", "partner")
	p.follow("#distribution-title")
	p.waitFor("#per-second", "12 checks")
	p.focus("#limit-denied a")
	for range 20 {
		if _, err := n.Check(p.t.Context(), harness.Check{Limit: "monthly", Key: "later"}); err != nil {
			p.t.Fatal(err)
		}
	}
	p.waitFor("#limit-denied tbody tr", "later\t10")
	p.waitUntil("document.activeElement.matches('#limit-denied a') && document.activeElement.innerText", "partner")
	requests := strings.Join(read[[]string](p, "performance.getEntriesByType('resource').map((r) => r.name)"), "\n")
	for _, expensive := range []string{"/suggest", "?most=", "?above=50\n"} {
		if got := strings.Count(requests, expensive); got != 1 {
			p.t.Errorf("%s was requested %d times, want once", expensive, got)
		}
	}
	if all, newest := strings.Count(requests, "/v1/events"), strings.Count(requests, "order=newest"); all == 0 || newest != all {
		p.t.Errorf("%d of %d requests for events read the newest first", newest, all)
	}
}

func showsClockTimes(p tab, _ *harness.Node, root string) {
	p.openFresh(root + "#/limits/api")
	p.waitFor("#limit-chart", "Peak: ")
	p.waitUntil(`[...document.querySelectorAll('#limit-chart .axis text')].filter((e) => /^\d+:\d\d/.test(e.textContent)).length >= 4`, "true")
	p.focus("#limit-chart .plot")
	// One script presses all keys, so that no refresh moves the columns in between.
	walk := `Array.from({length: 179}, (_, i) => {
		document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: i ? 'ArrowLeft' : 'End'}));
		return ` + tooltip("#limit-chart") + ` })`
	wait.For(p.t, harness.Slow, "the tooltips to add up to the 311 denials of api", func() bool {
		denied, rounding, times := 0.0, 0.0, map[string]bool{}
		for _, text := range read[[]string](p, walk) {
			at, rates, _ := strings.Cut(text, "\n")
			var allowedRate, deniedRate float64
			if _, err := fmt.Sscanf(rates, "Allowed: %g/s\nDenied: %g/s", &allowedRate, &deniedRate); err != nil || strings.Count(at, ":") != 2 || times[at] {
				p.t.Fatalf("the tooltip is %q, want a clock time of its own and two rates", text)
			}
			if times[at] = true; deniedRate > 0 {
				denied, rounding = denied+5*deniedRate, rounding+2.5 // a step has 5 seconds
			}
		}
		return math.Abs(denied-311) <= rounding
	})
	p.do(chromedp.KeyEvent(kb.End + kb.ArrowLeft))
	p.picture("tooltip-keyboard")
}
