// Package page looks at the page on the admin port in a real browser.
package page

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/tokenring/tokenring/test/internal/netns"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A tab is a tab of a browser. The test fails if the page logs an error, or tries what its policy forbids.
type tab struct {
	context.Context
	t *testing.T
}

func open(t *testing.T, url string) tab {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.WindowSize(1200, 1900))
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 6*harness.Slow)
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	t.Cleanup(cancel)
	p := tab{ctx, t}
	messages := chromedp.Console(ctx)
	reading.Go(func() {
		for m, err := range messages {
			// A node that is stopped cannot send its figures, one whose token has lost its right
			// refuses to, and the page says so. It also says which names are not defined, and which rates are invalid.
			expected := strings.Contains(m.Text, "ERR_CONNECTION_REFUSED") || strings.Contains(m.Text, "status of 403") ||
				strings.Contains(m.Text, "status of 404") && strings.Contains(m.URL, "/v1/") ||
				strings.Contains(m.Text, "status of 400") && strings.Contains(m.URL, "/suggest?rate=")
			if err == nil && !expected {
				t.Errorf("the browser reports: %s (%s)", m, m.URL)
			}
		}
	})
	p.do(chromedp.Navigate(url))
	return p
}

func (p tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.Context, steps...); errors.Is(err, exec.ErrNotFound) {
		testneed.Missing(p.t, "chromium")
	} else if err != nil {
		p.t.Fatal(err)
	}
}

// get returns what an action finds.
func get[T any](p tab, action chromedp.Action[T]) T {
	p.t.Helper()
	found, err := chromedp.Run(p.Context, action)
	if err != nil {
		p.t.Fatal(err)
	}
	return found
}

// read returns the value of an expression in the page.
func read[T any](p tab, expression string) T {
	p.t.Helper()
	return get(p, chromedp.Evaluate[T](expression))
}

// waitFor waits until an element that is not hidden has a text.
func (p tab) waitFor(selector, text string) {
	p.t.Helper()
	found := ""
	err := wait.Until(harness.Slow, func() bool {
		found = read[string](p, fmt.Sprintf("document.querySelector(%q)?.innerText ?? ''", selector+":not([hidden], [hidden] *)"))
		return strings.Contains(found, text)
	})
	if err != nil {
		p.t.Fatalf("%s shows %q, want %q in it", selector, found, text)
	}
}

// picture saves a picture of the page if PICTURES names a directory for them.
func (p tab) picture(name string) {
	p.t.Helper()
	dir := os.Getenv("PICTURES")
	if dir == "" {
		return
	}
	if err := os.WriteFile(filepath.Join(dir, name+".png"), get(p, chromedp.FullScreenshot(100)), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

const file = `limits:
- {name: ten, rate: 0, burst: 10}
- {name: open, unlimited: true}
- {name: trial, quota: 5/month, timezone: America/Argentina/Buenos_Aires, shadow: true, secret: true}
- {name: a-limit-with-a-name-that-is-much-longer-than-a-phone-is-wide, concurrent: 3}
`

// credential is a key of the secret limit.
const credential = "sk-made-up-credential"

// hostile is a key that would run a script if the page took it for HTML.
const hostile = `<img src=x onerror="document.title='hacked'">`

// unseen is a key with characters that would turn the text around and begin a line.
const unseen = "a\u202eb\nc"

// The figures of the page are those of the metrics of all nodes. Somebody who looks at it while a node is killed
// reads what has happened.
func TestPageOfACluster(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: file, Flags: []string{"--cluster", "shop-eu", "--forward-timeout", "5s"}})
	c.WaitSettled(true)
	nodes := c.Nodes()
	p := open(t, "http://"+nodes[0].Admin+"/")
	p.waitFor("#advice", "Healthy. No action is needed.")
	p.waitFor("h1", "shop-eu")
	nodes[0].Command("limits", "set", "retired", "--rate", "1/s")
	load(t, nodes)
	for _, c := range []harness.Check{{Limit: "retired", Key: "x"}, {Rate: "1/s", Key: "x"}} {
		if a, err := nodes[0].Check(t.Context(), c); err != nil || !a.Allowed {
			t.Fatalf("%+v: %+v, %v", c, a, err)
		}
	}

	// All checks have their answers, so the metrics stand still.
	var overview struct {
		Total struct{ Allowed, Denied []int }
	}
	wait.For(t, harness.Slow, "the last step with checks to be over", func() bool {
		if err := json.Unmarshal([]byte(nodes[1].Operate("GET", "/v1/overview", "")), &overview); err != nil {
			t.Fatal(err)
		}
		steps := len(overview.Total.Allowed)
		if slices.Max(overview.Total.Allowed) == 0 {
			return false // the step with the first checks is not over
		}
		return overview.Total.Allowed[steps-1] == 0 && overview.Total.Allowed[steps-2] == 0
	})
	for result, history := range map[string][]int{"allowed": overview.Total.Allowed, "denied": overview.Total.Denied} {
		shown, counted := 0, 0.0
		for _, n := range history {
			shown += n
		}
		for _, n := range nodes {
			for _, limit := range []string{"ten", "open", "trial", "retired", "inline"} {
				counted += n.Metric(fmt.Sprintf(`tokenring_checks_total{limit="%s",result="%s"}`, limit, result))
			}
		}
		if float64(shown) != counted || counted == 0 {
			t.Errorf("the page shows %d %s checks, and the metrics of all nodes %v", shown, result, counted)
		}
	}

	p.waitFor("#denied", hostile)
	p.waitFor("#denied", `"a\u202eb\nc"`)
	p.waitFor("#busiest-limits", "burst 10")
	if title, images := read[string](p, "document.title"), read[int](p, "document.images.length"); title != "shop-eu · Tokenring" || images != 0 {
		t.Errorf("a key has become HTML: the title is %q, and there are %d images", title, images)
	}
	if got := strings.TrimSpace(nodes[2].Command("top", "ten")); !strings.Contains(got, hostile) {
		t.Errorf("tokenring top lists %q", got)
	}
	peek, err := nodes[0].Check(t.Context(), harness.Check{Limit: "trial", Key: credential, Cost: new(int64)})
	if err != nil {
		t.Fatal(err)
	}
	showsShadowMode(p, nodes[2], peek.Key)
	nodes[0].Command("limits", "rm", "retired")
	p.waitFor("#limits", "retired\tdeleted")
	p.waitFor("#limits", "inline\tinline, sent with each check")
	// With the tabulator key people reach each table that may be wider than the window.
	for _, tab := range []string{"#/limits", "#/nodes"} {
		p.openTab(tab)
		reached := false
		for range read[int](p, `document.querySelectorAll('a, input, button, [tabindex="0"]').length`) {
			p.do(chromedp.KeyEvent("\t"))
			reached = reached || read[bool](p, "document.activeElement.matches('.wide')")
		}
		if !reached {
			t.Errorf("the tabulator key does not reach the table of %s", tab)
		}
	}
	looksUpKeys(p, peek.Key)
	p.picture("light")
	p.openTab("#/nodes")
	p.waitFor("#events", "Member is active member node-")
	p.do(chromedp.Click("#log-warnings"))
	p.waitUntil("document.querySelector('#events').innerText.includes('Member is active')", "false")
	if nodes := read[string](p, "document.querySelector('#nodes').innerText"); strings.Contains(nodes, "zone") {
		t.Errorf("a cluster without zones mentions them: %s", nodes)
	}
	fitsAllWidths(p, "width")
	p.prefer("dark")
	if light := read[bool](p, "getComputedStyle(document.body).backgroundColor === 'rgb(246, 247, 248)'"); light {
		t.Error("the page is light in dark mode")
	}
	p.picture("dark")

	// A table in which somebody selects text stays as it is, and the advice does not.
	read[bool](p, "getSelection().selectAllChildren(document.querySelector('#nodes tbody')) ?? true")
	nodes[1].Kill()
	p.waitFor("#advice", "Dead nodes: "+nodes[1].ID)
	// It is the only warning: the lookup of an undefined limit has raised none.
	if warnings := read[[]string](p, "[...document.querySelectorAll('#advice .warning')].map((e) => e.innerText)"); len(warnings) != 1 ||
		!strings.HasPrefix(warnings[0], "Dead nodes: ") {
		t.Errorf("the warnings are %q, want one for the dead node", warnings)
	}
	if state := read[string](p, "getSelection().toString()"); !strings.Contains(state, nodes[1].ID) || strings.Contains(state, "dead") {
		t.Errorf("the selected text has become %q", state)
	}
	read[bool](p, "getSelection().removeAllRanges() ?? true")
	p.waitFor("#nodes", "dead")
	const highlighted = "[...document.querySelectorAll('#nodes tbody tr')].filter((r) => getComputedStyle(r).backgroundColor !== 'rgba(0, 0, 0, 0)')"
	if got := read[[]string](p, highlighted+".map((r) => r.cells[0].innerText)"); !slices.Equal(got, []string{nodes[1].ID}) {
		t.Errorf("the highlighted rows are those of %v, want only the dead node", got)
	}
	if _, err := nodes[2].Check(t.Context(), harness.Check{Limit: "lgin", Key: "x"}); err == nil {
		t.Fatal("a check of an undefined limit succeeds")
	}
	p.waitFor("#advice", `undefined limit: "lgin"`)
	p.picture("killed")
	p.visit("#/limits/ten")
	p.waitFor("#busiest-missing", "The counts of "+nodes[1].ID+" are missing: it is dead.")
	p.waitFor("#limit-denials", "Incomplete: ")
	p.picture("limit-incomplete")
	nodes[0].Kill()
	p.visit("#/limits/trial/keys/" + credential)
	p.waitFor("#stale", "This node is not responding")
	p.waitFor("#state-section", "Loading failed")
	p.expectNowhere(credential)
	p.visit("#/keys/" + credential)
	p.waitFor("#customer", "Loading failed")
	p.expectNowhere(credential)
	p.openTab("#/")
	p.waitFor("#advice", "This node is not responding, so the data below is stale")
}

// showsShadowMode expects the shadow denials of load, under the digest of their key and apart from real denials.
func showsShadowMode(p tab, n *harness.Node, digest string) {
	p.t.Helper()
	const denials = "145" // of 3 × 50 checks, with a quota of 5
	p.waitFor("#shadow", short(digest)+"\ttrial\t"+denials)
	if denied := read[string](p, "document.querySelector('#denied').innerText"); strings.Contains(denied, "trial") {
		p.t.Errorf("shadow denials are listed as real ones: %s", denied)
	}
	p.openTab("#/limits")
	p.waitFor("#limits", "shadow mode")
	const rates = "[...document.querySelectorAll('#limits td[data-label=\"Shadow denied\"]')].filter((c) => parseFloat(c.innerText) > 0)"
	if got := read[[]string](p, rates+".map((c) => c.parentNode.cells[0].innerText)"); !slices.Equal(got, []string{"trial"}) {
		p.t.Errorf("the limits with a rate of shadow denials are %v, want trial", got)
	}
	if got := n.Command("top", "trial", "-o", "json"); !strings.Contains(got, digest+`","denied":`+denials) {
		p.t.Errorf("tokenring top lists %s", got)
	}
}

func looksUpKeys(p tab, digest string) {
	p.t.Helper()
	for _, c := range []struct{ limit, key, shown, want string }{
		{"ten", "a&b=c #?/%", "a&b=c #?/%", "10 of 10"},
		{"open", "x", "x", "unlimited"},
		{"ten", "a&b=c #?/%", "a&b=c #?/%", "10 of 10"}, // the first lookup took nothing
		{"ten", hostile, hostile, "Remaining\n0 of 10\nFull again\nnever"},
		{"trial", credential, digest, "Remaining\n0 of 5"},
	} {
		p.lookUp(c.limit, c.key, "")
		p.waitFor("#view-title", "Key "+c.shown)
		p.waitFor("#state", c.want)
		if images := read[int](p, "document.images.length"); images != 0 {
			p.t.Errorf("after the lookup of %s there are %d images", c.key, images)
		}
	}
	p.waitFor("#state-meter", "150 of 5 used") // a shadow quota counts beyond its limit
	p.waitFor("#verdict", "Allowed, but only because trial is in shadow mode.")
	// Each of the three nodes has counted its own denials.
	p.waitFor("#key-events", "Shadow denied 145 times")
	p.expectNowhere(credential)
	p.lookUp("tne", "x", "")
	p.waitFor("#found", `limit "tne" is not defined`)
	p.openTab("#/events")
	p.waitFor("#feed", "Denied 140 times")
}

// fitsAllWidths expects that nothing is cut off or scrolls sideways, on a phone and on both sides of the width at which
// rows become cards.
func fitsAllWidths(p tab, picture string) {
	p.t.Helper()
	const tooWide = `[document.documentElement, ...document.querySelectorAll('header, section, .verdict, .wide, td, tbody th, dd, li, figure')].
		filter((e) => e.scrollWidth > e.clientWidth + 1).map((e) => e.tagName + ' ' + e.innerText.slice(0, 40))`
	const clippedLabels = `[...document.querySelectorAll('figure text')].filter((e) => {
		const [label, chart] = [e, e.closest('figure')].map((e) => e.getBoundingClientRect());
		return label.width && (label.left < chart.left - 1 || label.right > chart.right + 1) }).map((e) => e.textContent)`
	for _, width := range []int64{390, 768, 1000, 1200} {
		p.do(chromedp.EmulateViewport(width, 900))
		if got := read[int64](p, "innerWidth"); got != width {
			p.t.Fatalf("the window is %d px wide, want %d", got, width)
		}
		if cut := read[[]string](p, tooWide); len(cut) > 0 {
			p.t.Errorf("at %d px these are cut off: %q", width, cut)
		}
		if cut := read[[]string](p, clippedLabels); len(cut) > 0 {
			p.t.Errorf("at %d px these labels of axes leave their chart: %q", width, cut)
		}
		p.picture(fmt.Sprint(picture, "-", width))
	}
}

// From another machine a browser asks for a password, which is the token. The same URL with both in it works too.
func TestPageFromAnotherMachine(t *testing.T) {
	harness.NeedHosts(t)
	const token = "0123456789abcdef0123456789abcdef"
	// The browser's end of the link is in this machine's namespace, where a killed test leaves it. So each process has its own
	// name and subnet for it.
	pid := os.Getpid()
	host, link := netns.New(t), fmt.Sprint("page-", pid)
	addr := func(n int) string { return fmt.Sprintf("10.79.%d.%d", pid/64%256, pid%64*4+n) }
	here, there := addr(1), addr(2)
	netns.Own.IP(t, "link add "+link+" type veth peer name eth0 netns "+string(host))
	// Chromium aborts its requests when the machine gains an address, and a link-local one appears a second or two later.
	netns.Own.IP(t, "link set "+link+" addrgenmode none", "addr add "+here+"/30 dev "+link, "link set "+link+" up")
	host.IP(t, "addr add "+there+"/30 dev eth0", "link set eth0 up")
	if t.Failed() {
		return
	}
	tokens := filepath.Join(t.TempDir(), "tokens.yaml")
	allow := func(right string) {
		t.Helper()
		text := "tokens: [{name: operator, token: " + token + ", may: [" + right + "]}, {name: other, token: other-" + token + ", may: [admin]}]"
		if err := os.WriteFile(tokens, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	allow("admin")
	var out bytes.Buffer
	node := exec.Command(harness.Binary(t), "serve", "--id", "far", "--admin", there+":8082", "--tokens", tokens)
	node.Stdout, node.Stderr = &out, &out
	if err := host.Do(node.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = node.Process.Kill()
		_ = node.Wait() // it was killed
		if t.Failed() {
			t.Logf("the node logged:\n%s", &out)
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), harness.Slow)
	defer cancel()
	wait.For(t, harness.Slow, "the node to refuse a request without a token", func() bool {
		reply, err := harness.Do(ctx, "GET", "http://"+there+":8082/", nil, nil)
		return err == nil && reply.Status == 401
	})
	p := open(t, "http://anybody:"+token+"@"+there+":8082/")
	p.waitFor("#about", "1 node · seen from far")
	allow("check")
	p.waitFor("#advice", "This node refused the request, so the data below is stale: this token")
}

// load sends checks to all nodes at the same time, and waits for the answers.
func load(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Slow)
	defer cancel()
	var callers sync.WaitGroup
	for _, n := range nodes {
		callers.Go(func() {
			for i := range 200 {
				check := harness.Check{Limit: "open", Key: fmt.Sprint("client-", i%7)}
				switch i % 4 {
				case 0:
					check = harness.Check{Limit: "ten", Key: hostile}
				case 1:
					check = harness.Check{Limit: "ten", Key: unseen}
				case 2:
					check = harness.Check{Limit: "trial", Key: credential}
				}
				if _, err := n.Check(ctx, check); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}
