package main

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/admin"
)

const january, february = "2027-01-01T00:00:00Z", "2027-02-01T00:00:00Z"

func usagePage(next string, gaps []usage.Gap, keys ...string) admin.UsagePage {
	p := admin.UsagePage{
		Usage: []admin.KeyUsage{}, UsageStatus: admin.UsageStatus{Gaps: []admin.UsageInterval{}, NextCursor: next, Complete: gaps == nil, Incomplete: gaps},
	}
	for _, key := range keys {
		p.Usage = append(p.Usage, admin.KeyUsage{Key: key, Used: int64(len(key)), PeriodStart: january, PeriodEnd: february})
	}
	return p
}

// serveUsage serves pages by their cursors, and breaks the connection for any other.
func serveUsage(t *testing.T, pages map[string]admin.UsagePage) (addr string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page, ok := pages[r.FormValue("cursor")]
		if !ok {
			panic(http.ErrAbortHandler)
		}
		_ = json.NewEncoder(w).Encode(page)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestUsageFormats(t *testing.T) {
	const period, long = january + "  " + february + "\n", "a-key-that-is-too-long-for-its-column"
	some := serveUsage(t, map[string]admin.UsagePage{"": usagePage("", nil, "acme", "日本", "a\x1b[2J", long)})
	none := serveUsage(t, map[string]admin.UsagePage{"": usagePage("1", nil), "1": usagePage("", nil)})
	for _, c := range []struct{ addr, format, expected string }{
		{some, "text", "" +
			"KEY                             USED  PERIOD START          PERIOD END\n" +
			"acme                               4  " + period +
			"日本                               6  " + period +
			`"a\x1b[2J"                         5  ` + period +
			long + "    37  " + period},
		{none, "text", "No key has used api in the current period.\n"},
		{none, "csv", "key,used,period_start,period_end\n"},
		{none, "json", `{"usage":[],"next_cursor":"","complete":true,"gaps":[]}` + "\n"},
	} {
		if code, out, errs := runAt(t, c.addr, "--admin", "usage", "api", "-o", c.format); code != 0 || out != c.expected || errs != "" {
			t.Errorf("%s: exit code %d, %s\n%s\nexpected\n%s", c.format, code, errs, out, c.expected)
		}
	}
}

func TestUsageKeysStayText(t *testing.T) {
	guarded := []string{
		"=1+1", "+49 30 1234", "-2", "@SUM(A1)", "\tx", "\rx", " =1", "＝1", `=HYPERLINK("x","y")`, `"=1"`, "#N/A", "'quoted",
		"007", "1e5", "1E+5", "12345678901234567890", "1,5", "(5)", "$5", "5%", "1/2", "192.168.100.200", "12:30", "1:30 PM",
		"2027-01-17", "2027-01-17T00:00:00Z", "SEPT2", "Mar-1", "1 mai", "TRUE", "false", "00", "1234567890123456", "+7", "1_0", "7 ", "Mar\t1",
	}
	plain := []string{
		"acme", "user:123", "k1", "a=b", "a,b", "a;b", "a;1", `say "hi"`, "two\nlines", "Müller", "日本", "marketing2", "/v1/users",
		"550e8400-e29b-41d4-a716-446655440000", "2001:db8:ab::/64", "o'neil@example.com", "0", "7", "12345", "999999999999999",
	}
	keys := append(guarded, plain...)
	addr := serveUsage(t, map[string]admin.UsagePage{"": usagePage("1", nil, guarded...), "1": usagePage("", nil, plain...)})
	_, out, _ := runAt(t, addr, "--admin", "usage", "api", "-o", "csv")
	rows, err := csv.NewReader(strings.NewReader(out)).ReadAll()
	if err != nil || len(rows) != 1+len(keys) || !strings.Contains(out, "\n\"a;b\",3,"+january+","+february+"\n") {
		t.Fatalf("%v:\n%s", err, out)
	}
	for i, key := range keys {
		if read, found := strings.CutPrefix(rows[1+i][0], "'"); read != key || found != (i < len(guarded)) {
			t.Errorf("%q is written as %q", key, rows[1+i][0])
		}
	}
	_, out, _ = runAt(t, addr, "--admin", "usage", "api", "-o", "json")
	var all admin.UsagePage
	if err := json.Unmarshal([]byte(out), &all); err != nil || !reflect.DeepEqual(all, usagePage("", nil, keys...)) {
		t.Errorf("%v:\n%s", err, out)
	}
}

// However a spreadsheet splits an export, no cell begins a formula. The rule in the help restores each key and plan.
func TestCSVHasNoFormulasAndIsReversible(t *testing.T) {
	rnd := testseed.Rand(t)
	pieces := []string{";", ";", "\t", "\r", "\n", ",", `"`, "'", " ", "=", "+", "-", "@", "＝", "0", "1", "a", "=1+1", "\xff"}
	text := func() (s string) {
		for range 1 + rnd.IntN(6) {
			s += pieces[rnd.IntN(len(pieces))]
		}
		return s
	}
	formula, guard := regexp.MustCompile(`^["\s]*[-=+@＝]`), regexp.MustCompile("(^|[;\t\r\n])'")
	for n := range 5000 {
		rows := []admin.KeyUsage{{Key: text(), Plan: text()}, {Key: text()}}
		if n == 0 {
			rows[0].Key = "a;=1+1"
		}
		var out []byte
		for i := range rows {
			out = usageCSV{wide: true}.row(out, &rows[i], false)
		}
		var cells []string
		for _, breaks := range []string{";\n", "\t\n", ";\t\r\n"} {
			cells = append(cells, strings.FieldsFunc(string(out), func(r rune) bool { return strings.ContainsRune(breaks, r) })...)
		}
		for _, delimiter := range ",;\t" {
			r := csv.NewReader(bytes.NewReader(out))
			r.Comma, r.LazyQuotes, r.FieldsPerRecord = delimiter, true, -1
			cells = append(cells, slices.Concat(succeeds(r.ReadAll())...)...)
		}
		if i := slices.IndexFunc(cells, formula.MatchString); i >= 0 {
			t.Fatalf("%q has the cell %q", out, cells[i])
		}
		for i, read := range succeeds(csv.NewReader(bytes.NewReader(out)).ReadAll()) {
			if guard.ReplaceAllString(read[0], "$1") != rows[i].Key || guard.ReplaceAllString(read[4], "$1") != rows[i].Plan {
				t.Fatalf("%q and %q are written as %q", rows[i].Key, rows[i].Plan, read)
			}
		}
	}
}

// Two pages have a gap, and the request for the fourth fails.
func TestIncompleteUsage(t *testing.T) {
	down := []usage.Gap{{Reason: usage.Unreachable, Node: "b", Partitions: 2, Message: "node b is unreachable"}}
	addr := serveUsage(t, map[string]admin.UsagePage{
		"": usagePage("1", down, "first"), "1": usagePage("2", down), "2": usagePage("3", []usage.Gap{{Reason: usage.EarlierPage}}, "last"),
	})
	for _, format := range []string{"text", "csv", "json"} {
		code, out, errs := runAt(t, addr, "--admin", "usage", "api", "-o", format)
		if code != exitIncomplete || !strings.Contains(out, "first") || !strings.Contains(out, "last") {
			t.Errorf("%s: exit code %d\n%s\n%s", format, code, out, errs)
		}
		said, _, _ := strings.Cut(errs, addr) // the rest is from the network
		expectPart(t, "", said, "\n  node b is unreachable (partitions: 4)\n  …")
		var all admin.UsagePage
		if format == "json" && (json.Unmarshal([]byte(out), &all) != nil || all.Complete || len(all.Incomplete) != 2) {
			t.Errorf("the JSON is\n%s", out)
		}
	}
}

func TestUsageErrors(t *testing.T) {
	for _, c := range []struct {
		node fakeNode
		said string
	}{
		{fakeNode{status: 400, body: `{"error":{"code":"invalid_argument","message":"period: why"}}`}, "tokenring: period: why"},
		{fakeNode{status: 404, body: `{"error":{"code":"not_found","message":"there is nothing at"}}`}, "…usage reports"},
		{fakeNode{status: 200, body: `{"complete":true}`}, "…admin port"},
	} {
		addr := c.node.start(t)
		code, out, errs := runAt(t, addr, "--admin", "usage", "api", "--period", "previous", "-o", "json")
		if code != 1 || out != "" || c.node.got != "GET /v1/usage/api?cursor=&period=previous " {
			t.Errorf("%s: exit code %d, %q, %q", c.node.got, code, out, errs)
		}
		expectPart(t, fmt.Sprint(c.node.status), errs, c.said, addr, "ADDR")
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestUsageFailsIfItCannotPrint(t *testing.T) {
	for _, next := range []string{"", "1"} {
		addr := serveUsage(t, map[string]admin.UsagePage{"": usagePage(next, nil, "acme")})
		var errs bytes.Buffer
		if code := run(t.Context(), []string{"usage", "api", "--admin", addr}, fullDisk{}, &errs); code != 1 || !strings.Contains(errs.String(), "print usage: ") {
			t.Errorf("exit code %d: %s", code, &errs)
		}
	}
}

func TestUsageProgress(t *testing.T) {
	first := usagePage("1", nil, "a", "b")
	first.Progress = 0.25
	port := &adminPort{format: formatCSV}
	port.Client = adminapi.Admin.At(serveUsage(t, map[string]admin.UsagePage{"": first, "1": usagePage("", nil, "c")}))
	var terminal, out bytes.Buffer
	e := export{port: port, limit: "api", progress: progressLine{terminal: &terminal}}
	if err := e.run(t.Context(), &out, io.Discard); err != nil || terminal.String() != "2 keys, 25%\r           \r" || strings.Count(out.String(), "\n") != 4 {
		t.Errorf("%v: the terminal shows %q beside\n%s", err, &terminal, &out)
	}
}

// The key may be in the part that is missing. An older node must not list all keys in its place.
func TestUsageOfOneKeyCanFail(t *testing.T) {
	down := []usage.Gap{{Reason: usage.Unreachable, Message: "node b is unreachable"}}
	addr := serveUsage(t, map[string]admin.UsagePage{"": usagePage("1", nil), "1": usagePage("", down)})
	if code, out, errs := runAt(t, addr, "--admin", "usage", "api", "acme"); code != exitIncomplete || !strings.Contains(errs, "node b is unreachable") {
		t.Errorf("exit code %d, %q, %q", code, out, errs)
	}
	older := fakeNode{status: 400, body: `{"error":{"code":"invalid_argument","message":"unknown parameter \"key\": expected period or cursor"}}`}
	if code, out, errs := runAt(t, older.start(t), "--admin", "usage", "api", "acme"); code != 1 || out != "" || !strings.Contains(errs, "is too old") {
		t.Errorf("an older node: exit code %d, %q, %q", code, out, errs)
	}
}
