// Package input reads files and values that users have written, for the program and its packages. It accepts
// files as editors, Windows and templates save them. Numbers, switches and durations mean the same in a flag,
// an environment variable, a file and a request.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package input

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A LineError says what is wrong with a file, and on which line.
type LineError struct {
	Line    int // line number, starting at 1
	Message string
}

func (e *LineError) Error() string { return fmt.Sprintf("line %d: %s", e.Line, e.Message) }

// Text returns the text of a file in UTF-8, without the byte order mark that some editors write. It converts
// a file in UTF-16 if that has a byte order mark. The error is a *LineError.
func Text(file []byte) ([]byte, error) {
	for mark, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
		if rest, ok := bytes.CutPrefix(file, []byte(mark)); ok {
			file = fromUTF16(rest, order)
		}
	}
	file = bytes.TrimPrefix(file, []byte("\ufeff"))
	if utf8.Valid(file) {
		return file, nil
	}
	at := 0
	for at < len(file) {
		r, size := utf8.DecodeRune(file[at:])
		if r == utf8.RuneError && size == 1 {
			break
		}
		at += size
	}
	return nil, &LineError{1 + bytes.Count(file[:at], []byte("\n")), "has a character that is not in UTF-8: save the file as UTF-8"}
}

func fromUTF16(file []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, len(file)/2)
	for i := range units {
		units[i] = order.Uint16(file[2*i:])
	}
	return []byte(string(utf16.Decode(units)))
}

// A ThousandsError rejects a number such as 20.000 as ambiguous: the dot may be a decimal point or a thousands separator.
type ThousandsError struct{ Text string }

func (e *ThousandsError) Error() string {
	want := strings.ReplaceAll(e.Text, ".", "")
	if whole, zeros := strings.CutSuffix(e.Text, ".000"); zeros && !strings.Contains(whole, ".") {
		want += " or " + whole
	}
	return fmt.Sprintf("%.40q is ambiguous, since the dot may separate thousands: expected %.80s", e.Text, want)
}

var thousands = regexp.MustCompile(`^[+-]?[0-9]+(\.[0-9]{3})+$`)

// Int reads a decimal number that is whole. Leading zeros do not make it octal, and 20.0 is 20, since some
// programs write all numbers with a decimal point. For 20.000 the error is a *ThousandsError.
func Int(s string) (int64, error) {
	if thousands.MatchString(s) {
		return 0, &ThousandsError{s}
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if whole, ok := Whole(s); ok && !strings.ContainsAny(s, "eE") {
		n, err = whole, nil
	}
	if err != nil {
		return 0, fmt.Errorf("%.40q is not a whole number", s)
	}
	return n, nil
}

// Whole reads a number in JSON and reports whether it is whole. It accepts 1.0 and 2e3 too, since some
// programs know only floating-point numbers.
func Whole(s string) (int64, bool) {
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		return n, strconv.FormatInt(n, 10) == s // JSON allows neither leading zeros nor a plus sign
	}
	const exact = 1 << 53
	f, err := strconv.ParseFloat(s, 64)
	return int64(f), err == nil && strings.ContainsAny(s, ".eE") && f == math.Trunc(f) && f > -exact && f < exact
}

// Bool reads true or false, in all forms of strconv.ParseBool.
func Bool(s string) (bool, error) {
	on, err := strconv.ParseBool(s)
	if err != nil {
		return false, fmt.Errorf("%.40q is not a boolean: expected true or false", s)
	}
	return on, nil
}

// Cut truncates a UTF-8 text to a number of bytes, without splitting a character.
func Cut(s string, most int) string {
	if len(s) <= most {
		return s
	}
	for most > 0 && !utf8.RuneStart(s[most]) {
		most--
	}
	return s[:most]
}
