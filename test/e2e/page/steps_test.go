package page

import (
	"fmt"
	"os"
	"strings"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// short returns a digest as lists show it.
func short(digest string) string { return digest[:len("sha256:")+8] + "…" }

// waitUntil waits until an expression has a value.
func (p tab) waitUntil(expression, want string) {
	p.t.Helper()
	got := ""
	err := wait.Until(harness.Slow, func() bool {
		got = read[string](p, "String("+expression+")")
		return got == want
	})
	if err != nil {
		p.t.Fatalf("%s is %q, want %q", expression, got, want)
	}
}

// focus waits for an element, and gives it the focus.
func (p tab) focus(selector string) {
	p.t.Helper()
	p.waitUntil(fmt.Sprintf("(document.querySelector(%q)?.focus(), document.activeElement.matches(%[1]q))", selector), "true")
}

// follow presses Enter on a link or a button.
func (p tab) follow(selector string) {
	p.t.Helper()
	p.focus(selector)
	p.do(chromedp.KeyEvent(kb.Enter))
}

// visit changes the address of the open page, as somebody does who pastes a link into the address bar.
func (p tab) visit(fragment string) {
	p.t.Helper()
	read[string](p, fmt.Sprintf("location.hash = %q", fragment))
}

// openTab follows a link of the navigation.
func (p tab) openTab(fragment string) {
	p.t.Helper()
	link := fmt.Sprintf("#tabs a[href=%q]", fragment)
	p.follow(link)
	p.waitUntil(fmt.Sprintf("document.querySelector(%q).ariaCurrent", link), "page")
}

// paste pastes the clipboard into the focused input.
func (p tab) paste() {
	p.t.Helper()
	key := input.DispatchKeyEventParams{Type: input.DispatchKeyEventTypeKeyDown, Commands: []string{"paste"}}
	if _, err := chromedp.Call(p.Context, input.DispatchKeyEvent, key); err != nil {
		p.t.Fatal(err)
	}
}

// choose selects an option of a list.
func (p tab) choose(id, value string) {
	p.t.Helper()
	read[bool](p, fmt.Sprintf("{ const list = document.getElementById(%q); list.value = %q; list.dispatchEvent(new Event('change', {bubbles: true})) }", id, value))
}

// openFresh loads an address into an empty tab.
func (p tab) openFresh(url string) {
	p.t.Helper()
	p.do(chromedp.Navigate("about:blank"), chromedp.Navigate(url))
}

// submit fills inputs by their ids, and presses Enter in one of them.
func (p tab) submit(values map[string]string) {
	p.t.Helper()
	last := ""
	for id, value := range values {
		read[string](p, fmt.Sprintf("document.getElementById(%q).value = %q", id, value))
		last = id
	}
	p.follow("#" + last)
}

func (p tab) lookUp(limit, key, plan string) {
	p.t.Helper()
	p.submit(map[string]string{"lookup-limit": limit, "lookup-key": key, "lookup-plan": plan})
}

// expectNowhere expects that a credential is neither in the page nor in the history of the tab.
func (p tab) expectNowhere(secret string) {
	p.t.Helper()
	const all = "location.href + document.documentElement.outerHTML + [...document.querySelectorAll('input')].map((e) => e.value)"
	if strings.Contains(read[string](p, all), secret) {
		p.t.Errorf("the page at %s has the key of a secret limit", read[string](p, "location.hash"))
	}
	// The browser learns of a change of the address later than the page.
	wait.For(p.t, harness.Slow, "the key of a secret limit to leave the history", func() bool {
		for _, entry := range get(p, chromedp.NavigationEntries()).Entries {
			if strings.Contains(entry.URL+entry.Title, secret) {
				return false
			}
		}
		return true
	})
}

// prefer sets the colour scheme to light or dark.
func (p tab) prefer(scheme string) {
	p.t.Helper()
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
	if _, err := chromedp.Call(p.Context, emulation.SetEmulatedMedia, media); err != nil {
		p.t.Fatal(err)
	}
}

// fitsAndPictures is fitsAllWidths, with further pictures in dark mode.
func fitsAndPictures(p tab, picture string) {
	p.t.Helper()
	fitsAllWidths(p, picture)
	if os.Getenv("PICTURES") != "" {
		p.prefer("dark")
		fitsAllWidths(p, picture+"-dark")
		p.prefer("light")
	}
}
