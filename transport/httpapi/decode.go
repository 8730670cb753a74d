package httpapi

import (
	"bytes"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/tokenring/tokenring/transport/request"
)

// maxDepth bounds the nesting of skipped values, since skip is recursive.
const maxDepth = 32

// A decoder reads JSON more strictly than encoding/json. That package accepts duplicate fields, names in another letter
// case, and invalid Unicode. Each of these could split one key into two buckets, or merge two keys into one.
type decoder struct {
	data []byte
	pos  int
}

// byteOrderMark is what some editors on Windows put in front of a text.
var byteOrderMark = []byte("\ufeff")

// newDecoder returns a decoder for the body of a request.
func newDecoder(data []byte) (decoder, error) {
	if !utf8.Valid(data) {
		return decoder{}, request.Invalid("the body is not valid UTF-8")
	}
	return decoder{data: bytes.TrimPrefix(data, byteOrderMark)}, nil
}

func (d *decoder) malformed(want string) error {
	if d.pos >= len(d.data) {
		return request.Invalid("malformed JSON: ends after %d bytes: expected %s", len(d.data), want)
	}
	return request.Invalid("malformed JSON at byte %d: expected %s", d.pos, want)
}

// peek skips white space and returns the next byte, or 0 at the end of the body.
func (d *decoder) peek() byte {
	for d.pos < len(d.data) {
		switch c := d.data[d.pos]; c {
		case ' ', '\t', '\n', '\r':
			d.pos++
		default:
			return c
		}
	}
	return 0
}

func (d *decoder) null() bool { return d.word("null") }

// word skips a word such as null if it comes next, and reports whether it did.
func (d *decoder) word(word string) bool {
	if d.peek() != word[0] || len(d.data)-d.pos < len(word) || string(d.data[d.pos:d.pos+len(word)]) != word {
		return false
	}
	d.pos += len(word)
	return true
}

// take skips c if it comes next, and reports whether it did.
func (d *decoder) take(c byte) bool {
	if d.peek() != c {
		return false
	}
	d.pos++
	return true
}

// end returns an error if anything but white space is left.
func (d *decoder) end() error {
	d.peek()
	if d.pos < len(d.data) {
		return d.malformed("nothing more")
	}
	return nil
}

// object reads an object. It calls member after each name, and member has to read the value.
func (d *decoder) object(member func(name []byte) error) error {
	return d.sequence('{', '}', func() error {
		name, err := d.text()
		if err != nil {
			return err
		}
		if !d.take(':') {
			return d.malformed("a colon")
		}
		return member(name)
	})
}

// sequence reads an object or a list, which begins with first and ends with last. It calls item in front of
// each entry, and item has to read the entry.
func (d *decoder) sequence(first, last byte, item func() error) error {
	if !d.take(first) {
		return d.malformed(string(first))
	}
	if d.take(last) {
		return nil
	}
	for {
		if err := item(); err != nil {
			return err
		}
		if d.take(last) {
			return nil
		}
		if !d.take(',') {
			return d.malformed("a comma or " + string(last))
		}
	}
}

// text reads a string. The result may share memory with the body.
func (d *decoder) text() ([]byte, error) {
	if !d.take('"') {
		return nil, d.malformed("a string")
	}
	var unescaped []byte
	for start := d.pos; d.pos < len(d.data); {
		switch c := d.data[d.pos]; {
		case c == '"':
			s := d.data[start:d.pos]
			d.pos++
			if unescaped != nil {
				s = append(unescaped, s...)
			}
			return s, nil
		case c < ' ':
			return nil, d.malformed("no control character in a string")
		case c == '\\':
			unescaped = append(unescaped, d.data[start:d.pos]...)
			r, err := d.escape()
			if err != nil {
				return nil, err
			}
			unescaped = utf8.AppendRune(unescaped, r)
			start = d.pos
		default:
			d.pos++
		}
	}
	return nil, d.malformed("the end of a string")
}

// escape reads an escape sequence, which begins with a backslash. One half of a surrogate pair alone is an
// error, since it stands for no character.
func (d *decoder) escape() (rune, error) {
	rest := d.data[d.pos+1:]
	if len(rest) > 0 {
		if i := strings.IndexByte(`"\/bfnrt`, rest[0]); i >= 0 {
			d.pos += 2
			return rune("\"\\/\b\f\n\r\t"[i]), nil
		}
	}
	r, ok := unit(d.data[d.pos:])
	if ok && utf16.IsSurrogate(r) {
		low, _ := unit(d.data[d.pos+6:])
		r = utf16.DecodeRune(r, low)
		ok = r != utf8.RuneError
		d.pos += 6
	}
	if !ok {
		return 0, d.malformed("a valid escape sequence")
	}
	d.pos += 6
	return r, nil
}

// unit reads a UTF-16 code unit, written as \u and four hexadecimal digits.
func unit(b []byte) (rune, bool) {
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return 0, false
	}
	var r rune
	for _, c := range b[2:6] {
		digit := strings.IndexByte("0123456789abcdef", c|0x20)
		if c < '0' || digit < 0 {
			return 0, false
		}
		r = r<<4 | rune(digit)
	}
	return r, true
}

// number reads a number and returns its text.
func (d *decoder) number() ([]byte, error) {
	d.peek()
	start := d.pos
	d.accept("-")
	if !d.accept("0") && !d.digits() {
		return nil, d.malformed("a digit")
	}
	if d.accept(".") && !d.digits() {
		return nil, d.malformed("a digit")
	}
	if d.accept("eE") {
		d.accept("+-")
		if !d.digits() {
			return nil, d.malformed("a digit")
		}
	}
	return d.data[start:d.pos], nil
}

// accept skips the next byte if it is in set, and reports whether it did. Unlike take, it does not skip white
// space.
func (d *decoder) accept(set string) bool {
	if d.pos == len(d.data) || strings.IndexByte(set, d.data[d.pos]) < 0 {
		return false
	}
	d.pos++
	return true
}

func (d *decoder) digits() bool {
	start := d.pos
	for d.accept("0123456789") {
	}
	return d.pos > start
}

// skip reads a value of any type and returns the name of the type, for error messages.
func (d *decoder) skip(depth int) (kind string, err error) {
	switch c := d.peek(); {
	case depth == 0:
		return "", d.malformed("values that are nested less deeply")
	case c == '{':
		return "an object", d.object(func([]byte) error { _, err := d.skip(depth - 1); return err })
	case c == '[':
		return "a list", d.sequence('[', ']', func() error { _, err := d.skip(depth - 1); return err })
	case c == '"':
		_, err = d.text()
		return "a string", err
	case c == '-' || '0' <= c && c <= '9':
		_, err = d.number()
		return "a number", err
	}
	for _, word := range []string{"true", "false", "null"} {
		if rest := d.data[d.pos:]; len(rest) >= len(word) && string(rest[:len(word)]) == word {
			d.pos += len(word)
			return word, nil
		}
	}
	return "", d.malformed("a value")
}
