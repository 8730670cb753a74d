package page

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/tokenring/tokenring/test/support/harness"
)

// This file has the steps of TestViews in which support looks for a customer.

func showsCustomer(p tab, n *harness.Node, root string) {
	end := time.Now().Add(72 * time.Hour)
	n.Operate("PUT", "/v1/keys/once/ban?key=partner", fmt.Sprintf(`{"expires": %q}`, end.Format(time.RFC3339)))
	p.openFresh(root)
	p.lookUp("", "partner", "")
	p.waitFor("#verdict .sentence", "Banned from once until "+end.Weekday().String())
	p.waitFor("#verdict", "Also denied by monthly.")
	p.waitUntil("location.hash", "#/keys/partner")
	p.waitUntil("[...document.querySelectorAll('#states h3')].map((e) => e.innerText)", "once,monthly,api")
	const quota = "#states [data-limit=monthly]"
	p.waitFor(quota, "10 of 10 used")
	p.waitFor(quota+" code", "tokenring key grant monthly partner 1")
	p.waitUntil("document.querySelector('"+quota+" [role=meter]').style.getPropertyValue('--filled')", "100%")
	p.waitFor("#key-events", "api\nDenied 2 times")
	p.waitFor("#key-events", "monthly\nReached 100%")
	fitsAndPictures(p, "customer")

	// What is pasted after a click on Copy changes the verdict.
	p.do(chromedp.Click("#verdict button"))
	p.waitFor("#verdict button", "Copied")
	p.focus("#lookup-key")
	p.paste()
	p.waitUntil("document.activeElement.value", "tokenring key unban once partner")
	n.Command(strings.Fields(read[string](p, "document.activeElement.value"))[1:]...)
	p.follow("#state-reload")
	p.waitFor("#verdict .sentence", "Out of quota in monthly until ")

	// Neither of these has an event.
	n.Command("key", "ban", "once", "198.51.100.0/24")
	p.lookUp("", "198.51.100.7", "")
	p.waitFor("#verdict", "Banned from once with the network 198.51.100.0/24, without an end.")
	p.lookUp("", "friend", "")
	p.waitFor("#verdict", "Allowed by every limit that knows this key.")
	p.waitFor(quota, "0 of 510 used")
	read[bool](p, "history.back() ?? true")
	p.waitFor("#view-title", "Key 198.51.100.7")
}

func filtersEvents(p tab, _ *harness.Node, root string) {
	const kinds = "[...new Set([...document.querySelectorAll('#feed li')].map((e) => e.className + ' ' + e.querySelector('a:last-of-type').innerText))].sort()"
	p.openFresh(root + "#/events?limit=monthly")
	p.waitUntil(kinds, "event denied monthly,event threshold monthly")
	fitsAndPictures(p, "events")
	p.choose("feed-type", "threshold")
	p.waitUntil(kinds, "event threshold monthly")
	p.waitUntil("location.hash", "#/events?type=threshold&limit=monthly")
	p.submit(map[string]string{"feed-limit": "api"})
	p.waitFor("#feed", "No events match these filters.")
	p.submit(map[string]string{"feed-limit": "aip"})
	p.waitFor("#feed", `limit "aip" is not defined`)

	p.openTab("#/limits")
	p.waitFor("#limits", "tokens")
	p.focus("#limits-filter")
	p.do(chromedp.KeyEvent("ON"))
	p.waitUntil("[...document.querySelectorAll('#limits tbody th')].map((e) => e.innerText).sort()", "monthly,once")
}

// The highest column ends where the axis has its value.
func showsValueAxis(p tab, n *harness.Node, root string) {
	p.openFresh(root + "#/limits/api")
	p.waitFor("#per-hour", "Peak per hour")
	most := 0
	for _, bin := range peaksOf(p.t, n)[2].Histogram {
		most = max(most, bin.Keys)
	}
	p.waitUntil(`(() => {
		const marks = [...document.querySelectorAll('#per-hour .levels line')].map((e) => [e.getBoundingClientRect().y, +e.nextSibling.textContent]);
		const [[bottom, zero], [top, value]] = [marks[0], marks.at(-1)];
		const column = document.querySelector('#per-hour path').getBoundingClientRect().y;
		return zero + Math.round(value * (bottom - column) / (bottom - top));
	})()`, fmt.Sprint(most))
}

func showsNearestKeys(p tab, n *harness.Node, root string) {
	n.Command("limits", "set", "exports", "--quota", "1000/876000h")
	n.Command("key", "grant", "exports", "granted", "9000")
	checks := harness.Keys("exports", "idle-", 0, 50, 1)
	for key, cost := range map[string]int64{"out": 1000, "close": 999, "warm": 810, "half": 500, "granted": 3000} {
		checks = append(checks, harness.Check{Limit: "exports", Key: key, Cost: &cost})
	}
	if _, err := harness.Checks(p.t.Context(), n.HTTP, checks); err != nil {
		p.t.Fatal(err)
	}
	const rows = "[...document.querySelectorAll('#nearest tbody tr')].map((r) => r.cells[0].innerText + ' ' + r.cells[1]?.innerText)"
	p.openFresh(root + "#/limits/exports")
	p.waitUntil(rows, "out 100%,close 99%,warm 81%,half 50%")
	p.waitFor("#nearest-count", "4 keys at 50% or more, of which 1 out of quota.")
	fitsAndPictures(p, "quota")
	p.do(chromedp.Click("#nearest-left"))
	p.choose("nearest-above", "80")
	p.waitUntil(rows, "close 99%,warm 81%")
	p.choose("nearest-above", "0")
	p.waitFor("#nearest-count", "55 keys")
	p.waitUntil(rows+".slice(3, 5).map((row) => row.split('-')[0])", "granted 30%,idle")
	p.waitUntil(rows+".length", "10")

	// Long keys fill more pages than the view reads at once.
	const many = 4000
	for batch := range slices.Chunk(harness.Keys("exports", strings.Repeat("k", 1000), 0, many, 1), 50) {
		if _, err := harness.Checks(p.t.Context(), n.HTTP, batch); err != nil {
			p.t.Fatal(err)
		}
	}
	p.follow("#nearest-reload")
	p.waitFor("#nearest-missing", "of the keys has been searched")
	for read[bool](p, "!document.querySelector('#nearest-more').hidden") {
		p.follow("#nearest-more")
		p.waitUntil("document.querySelector('#nearest-section').matches('.loading')", "false")
	}
	p.waitFor("#nearest-count", "4,055 keys")
	p.waitUntil("document.querySelector('#nearest-missing').innerText", "")
}

// The overview stays within two screens of a desktop when all its lists have more entries than they show.
func fitsTwoScreens(p tab, n *harness.Node, root string) {
	file, checks := "limits:\n", []harness.Check{}
	for i := range 60 {
		file += fmt.Sprintf("- {name: service-%d, quota: 1/876000h, notify_at: [100], shadow: %t, plans: {pro: {quota: 9/876000h}}}\n", i, i%2 == 0)
		checks = append(checks, slices.Repeat([]harness.Check{{Limit: fmt.Sprint("service-", i), Key: fmt.Sprintf("customer-%d@example.com", i)}}, 3)...)
	}
	n.Operate("PUT", "/v1/limits", file)
	if _, err := harness.Checks(p.t.Context(), n.HTTP, checks); err != nil {
		p.t.Fatal(err)
	}
	const width, height = 1440, 900
	p.do(chromedp.EmulateViewport(width, height))
	p.openFresh(root)
	p.waitFor("#shadow", "service-")
	p.waitFor("#recent-notices", "Older events are not shown")
	got := read[int](p, "document.documentElement.scrollHeight")
	if got > 2*height {
		p.t.Errorf("the overview is %d px high, want at most %d", got, 2*height)
	}
	p.t.Logf("the overview is %d px high", got)
	p.picture("overview-full")
}

// A key was denied a check that cost more than was left of its quota.
func TestAlmostExhaustedKey(t *testing.T) {
	const limits = "limits: [{name: api, quota: 1000/876000h, notify_at: [100], secret: true}]"
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	for _, cost := range []int64{996, 5} {
		if _, err := n.Check(t.Context(), harness.Check{Limit: "api", Key: "bob", Cost: &cost}); err != nil {
			t.Fatal(err)
		}
	}
	p := open(t, "http://"+n.Admin+"/")
	p.waitFor("#recent-notices", "Denied below the 100% threshold, 996 of 1,000 used")
	p.waitUntil("getComputedStyle(document.querySelector('#recent-notices .key bdi')).whiteSpace", "nowrap")
	fitsAndPictures(p, "almost-exhausted")
	p.lookUp("", "bob", "")
	p.waitFor("#verdict", "when a check costs 5")
	p.waitUntil("document.querySelectorAll('.remedy').length", "1")
	if text := n.Command("key", "show", "bob", "--all-limits"); strings.Count(text, "key grant") != 1 {
		t.Errorf("want one grant command:\n%s", text)
	}
	read[bool](p, "Boolean(import('./scripts/format.js').then((format) => { window.share = format.percentage(0.99999); }))")
	p.waitUntil("window.share", ">99.99%")
}
