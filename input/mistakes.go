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

// This file finds out why a YAML file cannot be read. The library names the line where a part began that it
// could not finish, or the one where it gave up, and neither says what to do. The messages here quote nothing
// of the file, since it may have secrets.

// A slip is a usual mistake that can be seen in a single line.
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
	// An entry of a list may be an address with a port, or a URL.
	{regexp.MustCompile(`^ *([A-Za-z_][\w-]*:[^\s:/]|- +[A-Za-z_][\w-]*:[^\s:/]*[^\s:/0-9])`),
		"has a colon without a space after it: expected one, as in rate: 5/s"},
}

// Mistake returns the mistake because of which a YAML text cannot be read, or nil if it is none of the usual
// ones. Its message contains nothing of the text.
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
	const longest = 1000 // bytes; a line of megabytes would take seconds
	for i, line := range lines {
		lines[i] = line[:min(len(line), longest)]
	}
	last := min(gaveUp(text), len(lines))
	// The library often reads on for a line or two, since a value can have several lines.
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

// gaveUp returns the line at which the library gives up, or 0 if it can read the text.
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

// A lineReader returns one line at a time, and counts them. So it knows how far the library has read.
type lineReader struct {
	rest  []byte
	lines int
	begun bool // a line was longer than the buffer, and is not at its end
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
	column int // from 0 on
}

var fieldName = regexp.MustCompile(`^[^\s#:{\[][^:#]*:( |$)`)

// placesIn returns the places of all dashes in a line, and of the field behind them.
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

// misplaced returns an error if the last line is indented otherwise than its neighbours.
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
