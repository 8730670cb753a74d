package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/rivo/uniseg"

	"github.com/tokenring/tokenring/transport/admin"
)

// A usageFormat appends the parts of a usage report to a buffer. The heading is written with the first row, or by end if
// there is no row.
type usageFormat interface {
	row(b []byte, u *admin.KeyUsage, first bool) []byte
	end(b []byte, empty bool, status *admin.UsageStatus) []byte
}

func newUsageFormat(e *export) usageFormat {
	switch e.port.format {
	case formatJSON:
		return usageJSON{}
	case formatCSV:
		return usageCSV{e.wide, e.port.toTerminal}
	}
	return newUsageTable(&e.page, e.wide, e.noRows())
}

// noRows returns what stands in for an empty table. It does not repeat the key, which may be a credential.
func (e *export) noRows() string {
	nobody, whose := "No key has used ", ""
	if e.key != "" {
		nobody, whose = "This key has not used ", " by this key"
	}
	switch {
	case e.above != nil:
		return nobody + strings.TrimSuffix(*e.above, "%") + "% of its quota of " + e.limit + ".\n"
	case e.period == admin.PreviousPeriod: // say "is kept": with per-key billing days, some usage may have expired
		return "No usage of " + e.limit + whose + " is kept from the previous period.\n"
	}
	return nobody + e.limit + " in the current period.\n"
}

// usageJSON writes the whole report in the form of one API page, with each row on its own line.
type usageJSON struct{}

func (usageJSON) row(b []byte, u *admin.KeyUsage, first bool) []byte {
	before := ",\n"
	if first {
		before = admin.UsageOpening + "\n"
	}
	return escapeControls(u.AppendJSON(append(b, before...)))
}

func (usageJSON) end(b []byte, empty bool, status *admin.UsageStatus) []byte {
	before := "\n"
	if empty {
		before = admin.UsageOpening
	}
	return escapeControls(status.AppendClosing(append(b, before...)))
}

type usageCSV struct{ wide, toTerminal bool }

// text appends a CSV field. It escapes control characters only for a terminal: CSV has no escape syntax, and a program that reads
// the output needs the exact key.
func (f usageCSV) text(b []byte, text string) []byte {
	if f.toTerminal && strings.ContainsFunc(text, controlsTerminal) {
		text = printable(text)
	}
	return appendCSVText(b, text)
}

func (f usageCSV) heading(b []byte) []byte {
	b = append(b, "key,used,period_start,period_end"...)
	if f.wide {
		b = append(b, ",plan,quota,overage"...)
	}
	return append(b, '\n')
}

// allowance returns the quota and the overage of a row, which are empty if an older node has not sent them.
func allowance(u *admin.KeyUsage) (quota, overage string) {
	switch {
	case u.Quota == 0:
		return "", ""
	case u.Quota < 0:
		return "unlimited", "0"
	}
	return strconv.FormatInt(u.Quota, 10), strconv.FormatInt(u.Overage, 10)
}

func (f usageCSV) row(b []byte, u *admin.KeyUsage, first bool) []byte {
	if first {
		b = f.heading(b)
	}
	b = strconv.AppendInt(append(f.text(b, u.Key), ','), u.Used, 10)
	b = append(append(b, ','), u.PeriodStart...)
	b = append(append(b, ','), u.PeriodEnd...)
	if f.wide {
		quota, overage := allowance(u)
		b = append(f.text(append(b, ','), u.Plan), ","+quota+","+overage...)
	}
	return append(b, '\n')
}

func (f usageCSV) end(b []byte, empty bool, _ *admin.UsageStatus) []byte {
	if empty {
		return f.heading(b)
	}
	return b
}

// cellBreaks are the characters that end a cell in a spreadsheet whose separator is not the comma. Such a spreadsheet splits there
// even inside a quoted field, so the text after one could run as a formula.
const cellBreaks = ";\t\r\n"

// appendCSVText appends a field that a spreadsheet neither evaluates nor changes. Unlike encoding/csv, it also quotes the separators
// of other locales.
func appendCSVText(b []byte, text string) []byte {
	text = guardCells(text)
	if !strings.ContainsAny(text, `", `+cellBreaks) {
		return append(b, text...)
	}
	return append(append(append(b, '"'), strings.ReplaceAll(text, `"`, `""`)...), '"')
}

// guardCells puts an apostrophe at the start of a text and after each of its cellBreaks, if the cell that may begin there needs one.
func guardCells(text string) string {
	if text == "" {
		return ""
	}
	var guarded strings.Builder
	for rest := text; ; {
		end := strings.IndexAny(rest, cellBreaks)
		if end < 0 {
			end = len(rest)
		}
		firstOfSeveral := len(rest) == len(text) && end < len(text)
		if needsGuard(rest[:end]) || firstOfSeveral && needsGuard(text) {
			guarded.WriteByte('\'')
		}
		if end == len(rest) {
			return guarded.String() + rest
		}
		guarded.WriteString(rest[:end+1])
		rest = rest[end+1:]
	}
}

// needsGuard reports whether a cell needs a leading apostrophe to stay text in a spreadsheet. A cell that begins with an
// apostrophe gets another, so that readers can always remove one. An empty cell gets one, since a spreadsheet with another
// separator could take the characters after it for the start of the cell.
func needsGuard(cell string) bool {
	if cell == "" || cell[0] == '\'' {
		return true
	}
	return !isExactInteger(cell) && !staysText(cell)
}

// isExactInteger reports whether a cell is an integer of which spreadsheets keep every digit.
func isExactInteger(cell string) bool {
	const mostDigits = 15
	n, err := strconv.ParseUint(cell, 10, 64)
	return err == nil && len(cell) <= mostDigits && strconv.FormatUint(n, 10) == cell
}

// staysText reports whether spreadsheets leave a cell as it is. Quotes do not keep them from evaluating it.
func staysText(cell string) bool {
	first, _ := utf8.DecodeRuneInString(cell)
	if strings.ContainsRune("=+-@#\"＝＋－＠", first) || unicode.IsSpace(first) || !unicode.IsPrint(first) {
		return false
	}
	if !strings.ContainsFunc(cell, unicode.IsDigit) {
		trimmed := strings.TrimSpace(cell)
		return !strings.EqualFold(trimmed, "true") && !strings.EqualFold(trimmed, "false")
	}
	words, plain := 0, false
	for word := range strings.FieldsFuncSeq(cell, func(r rune) bool { return !unicode.IsLetter(r) }) {
		words++
		plain = plain || !isOfDate(word)
	}
	// A number with a single word may be converted: the word could be an exponent, a currency or a month in any language.
	return plain && (words > 1 || unicode.IsLetter(first))
}

var dateWords = strings.Fields("am pm t z january february march april may june july august september october november december")

// isOfDate reports whether a word can be part of a date or a time, also as an abbreviation.
func isOfDate(word string) bool {
	return slices.ContainsFunc(dateWords, func(known string) bool {
		return len(word) >= min(len(known), 3) && len(word) <= len(known) && strings.EqualFold(word, known[:len(word)])
	})
}

// A usageTable prints rows as they arrive, so it takes its column widths from the first page.
type usageTable struct {
	keyWidth, usedWidth, timeWidth int
	wide                           bool
	ifEmpty                        string
}

func newUsageTable(first *admin.UsagePage, wide bool, ifEmpty string) usageTable {
	t := usageTable{len("KEY"), len("USED"), len("2006-01-02T15:04:05Z"), wide, ifEmpty}
	if first.NextCursor != "" {
		t.keyWidth, t.usedWidth = columns, 10
	}
	for _, u := range first.Usage {
		t.keyWidth = max(t.keyWidth, uniseg.StringWidth(printable(u.Key)))
		t.usedWidth = max(t.usedWidth, len(strconv.FormatInt(u.Used, 10)))
		t.timeWidth = max(t.timeWidth, len(u.PeriodStart), len(u.PeriodEnd))
	}
	t.keyWidth = max(min(t.keyWidth, columns-t.usedWidth-2*t.timeWidth-3*len("  ")), len("KEY"))
	return t
}

func (t usageTable) row(b []byte, u *admin.KeyUsage, first bool) []byte {
	if first {
		b = t.line(b, "KEY", "USED", "PERIOD START", t.last("PERIOD END", "QUOTA", "OVERAGE", "PLAN"))
	}
	quota, overage := allowance(u)
	return t.line(b, printable(u.Key), strconv.FormatInt(u.Used, 10), u.PeriodStart, t.last(u.PeriodEnd, quota, overage, printable(u.Plan)))
}

// last returns the columns from PERIOD END on.
func (t usageTable) last(end, quota, overage, plan string) string {
	if !t.wide {
		return end
	}
	return strings.TrimRight(fmt.Sprintf("%-*s  %10s  %10s  %s", t.timeWidth, end, quota, overage, plan), " ")
}

func (t usageTable) line(b []byte, key, used, start, end string) []byte {
	b = append(b, key...)
	space := max(t.keyWidth-uniseg.StringWidth(key), 0) // a long key shifts its row, which stays one line for grep
	return fmt.Appendf(b, "%*s  %*s  %-*s  %s\n", space, "", t.usedWidth, used, t.timeWidth, start, end)
}

func (t usageTable) end(b []byte, empty bool, status *admin.UsageStatus) []byte {
	switch {
	case !status.Complete:
		return append(b, "This report is incomplete.\n"...)
	case empty:
		return append(b, t.ifEmpty...)
	}
	return b
}
