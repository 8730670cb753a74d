package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// This file diagnoses YAML syntax errors. The YAML library reports only where an unfinished construct began or where
// parsing stopped, and not how to fix it. The messages here quote nothing from the file, since it may contain secrets.

// A slip is a common YAML mistake that a pattern can detect in a single line.
type slip struct {
	pattern *regexp.Regexp
	message string
}

// control matches the control characters that YAML allows nowhere, not even in a comment.
var control = regexp.MustCompile(`[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x{84}\x{86}-\x{9f}]`)

// Text that was copied from a web page brings along Markdown fences, and spaces that YAML does not take for spaces.
var (
	fence      = regexp.MustCompile("(?m)^```")
	otherSpace = regexp.MustCompile(`(?m)^[^#\n]*?([\x{a0}\x{2000}-\x{200b}\x{202f}\x{3000}])`)
)

var slips = []slip{
	{regexp.MustCompile(`^(<{7}|={7}|>{7}|\|{7})( |$)`),
		"has a merge conflict marker: keep one of the two versions, and remove the markers"},
	{regexp.MustCompile(`^ *\t`), "begins with a tab: expected spaces"},
	{regexp.MustCompile(`^ *[‐‑‒–—―−•·◦▪*] *[\w"']`), "begins with a long dash or a bullet: expected -"},
	{regexp.MustCompile(`^ *-[A-Za-z_"'{]`), "has a dash without a space after it: expected one, as in - name: api"},
	{regexp.MustCompile(`^ *(- +)*[\w-]+: +[^\s"'\[{|>&!#][^#]*:( |$)`),
		"has a second colon: put the text after the first one in quotes"},
	// In a list item, a colon before a port number or a slash is no mistake: the item may be host:port or a URL.
	{regexp.MustCompile(`^ *([A-Za-z_][\w-]*:[^\s:/]|- +[A-Za-z_][\w-]*:[^\s:/]*[^\s:/0-9])`),
		"has a colon without a space after it: expected one, as in rate: 5/s"},
}

// Mistake explains why a YAML text cannot be parsed, or returns nil if it finds none of the common mistakes. Its message
// quotes nothing from the text.
func Mistake(text []byte) *LineError {
	if bytes.Count(text, []byte{0}) > len(text)/4 {
		return &LineError{1, "seems to be in UTF-16: save the file as UTF-8"}
	}
	if at := control.FindIndex(text); at != nil {
		return &LineError{lineOf(text, at[0]), "has a control character: remove it"}
	}
	if at := fence.FindIndex(text); at != nil {
		return &LineError{lineOf(text, at[0]), "has \"```\", as text that was copied from a web page: remove it"}
	}
	if at := otherSpace.FindSubmatchIndex(text); at != nil {
		return &LineError{lineOf(text, at[2]), fmt.Sprintf("has a no-break or other special space, %+q, as text that was copied from a web page: "+
			"expected an ordinary space", text[at[2]:at[3]])}
	}
	lines := strings.Split(strings.ReplaceAll(string(text), "\r\n", "\n"), "\n")
	const longest = 1000 // bytes of each line to examine; matching a line of megabytes would take seconds
	for i, line := range lines {
		lines[i] = line[:min(len(line), longest)]
	}
	last := min(gaveUp(text), len(lines))
	// The parser often fails a line or two after the mistake, since a value can span lines. So search this many lines backwards.
	const most = 4
	for at, seen := last, 0; at > 0 && seen < most; at-- {
		line := lines[at-1]
		if isBlank(line) {
			continue
		}
		seen++
		for _, s := range slips {
			if s.pattern.MatchString(line) {
				return &LineError{at, s.message}
			}
		}
	}
	return misplaced(lines[:last])
}

func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// gaveUp returns the line at which the YAML parser fails, or 0 if the text parses.
func gaveUp(text []byte) int {
	r := &lineReader{rest: text}
	for d := yaml.NewDecoder(r); ; {
		if err := d.Decode(new(yaml.Node)); errors.Is(err, io.EOF) {
			return 0
		} else if err != nil {
			return r.lines
		}
	}
}

// A lineReader feeds the YAML parser one line per Read and counts the lines, which shows where the parser has stopped.
type lineReader struct {
	rest  []byte
	lines int
	begun bool // set while a line is only partly read, so that it is counted once
}

func (r *lineReader) Read(to []byte) (int, error) {
	if len(r.rest) == 0 {
		return 0, io.EOF
	}
	if !r.begun {
		r.lines++
	}
	line, _, _ := bytes.Cut(r.rest, []byte("\n"))
	n := copy(to, r.rest[:min(len(line)+1, len(r.rest))])
	r.begun = r.rest[n-1] != '\n'
	r.rest = r.rest[n:]
	return n, nil
}

// A place is the column at which a field or a list's dash begins.
type place struct {
	isDash bool
	column int // counted from 0
}

var fieldName = regexp.MustCompile(`^[^\s#:{\[][^:#]*:( |$)`)

// placesIn returns the columns of the list dashes in a YAML line, and of the field that follows them.
func placesIn(line string) (all []place) {
	rest := strings.TrimLeft(line, " ")
	for strings.HasPrefix(rest, "- ") {
		all = append(all, place{true, len(line) - len(rest)})
		rest = strings.TrimLeft(rest[1:], " ")
	}
	if fieldName.MatchString(rest) {
		all = append(all, place{false, len(line) - len(rest)})
	}
	return all
}

// misplaced returns an error if the indentation of the last line does not match the lines before it.
func misplaced(lines []string) *LineError {
	at := len(lines)
	for at > 0 && isBlank(lines[at-1]) {
		at--
	}
	if at == 0 || len(placesIn(lines[at-1])) == 0 {
		return nil
	}
	is := placesIn(lines[at-1])[0]
	open := openPlaces(lines[:at-1])
	nearest, found := place{}, false
	for p := range open {
		closer := abs(p.column-is.column) - abs(nearest.column-is.column)
		winsTie := closer == 0 && p.column > nearest.column
		if p.isDash == is.isDash && (!found || closer < 0 || winsTie) {
			nearest, found = p, true
		}
	}
	if !found || nearest == is {
		return nil
	}
	what := "field"
	if is.isDash {
		what = "dash"
	}
	return &LineError{at, fmt.Sprintf("is indented by %d: expected %d, as the %s on line %d",
		is.column, nearest.column, what, open[nearest])}
}

func abs(n int) int { return max(n, -n) }

// openPlaces returns the columns at which the next line may continue a mapping or a list, each with the last line that used it.
func openPlaces(lines []string) map[place]int {
	open := map[place]int{}
	least := math.MaxInt // smallest indentation so far; earlier blocks that are indented further are closed
	for at := len(lines); at > 0 && least > 0; at-- {
		if isBlank(lines[at-1]) {
			continue
		}
		all := placesIn(lines[at-1])
		for _, p := range all {
			if open[p] == 0 && p.column <= least {
				open[p] = at
			}
		}
		if len(all) > 0 {
			least = min(least, all[0].column)
		}
	}
	return open
}
