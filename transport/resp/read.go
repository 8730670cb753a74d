package resp

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Bounds of one command. The size limit is the same as for the body of /v1/check.
const (
	maxWords   = 1024
	maxCommand = 64 << 10 // bytes
)

// The errors of parse start with the same words as the corresponding errors of Redis.
var (
	errTooLarge = fmt.Errorf("ERR Protocol error: the command is too large: expected at most %d bytes", maxCommand)
	errWords    = fmt.Errorf("ERR Protocol error: invalid multibulk length: expected a command of at most %d words", maxWords)
	errLength   = fmt.Errorf("ERR Protocol error: invalid bulk length: expected the size of the argument, at most %d bytes", maxCommand)
	errQuotes   = errors.New("ERR Protocol error: unbalanced quotes in request")
	errBinary   = errors.New("ERR Protocol error: the command begins with a control character: expected the Redis protocol; TLS needs --tls-cert")
	errHTTP     = errors.New("ERR Protocol error: this port speaks the Redis protocol: send HTTP to the port of --http")
)

// A command is a name and its arguments.
type command [][]byte

// parse appends the words of the first command in data, and returns its length in bytes. The words may be parts of
// data. The length is 0 if the command has not arrived whole, and with an error.
func parse(data []byte, into command) (c command, length int, err error) {
	data = data[:min(len(data), maxCommand)]
	switch {
	case len(data) == 0:
	case data[0] == '*':
		c, length, err = parseArray(data, into)
	default:
		c, length, err = parseInline(data, into)
	}
	if length == 0 && err == nil && len(data) == maxCommand {
		err = errTooLarge
	}
	return c, length, err
}

// parseArray reads a command as client libraries send it: a RESP array of bulk strings.
func parseArray(data []byte, c command) (command, int, error) {
	count, at, ok := parseNumber(data)
	if !ok || count > maxWords {
		return nil, 0, errWords
	}
	for range count {
		if at == len(data) {
			return nil, 0, nil
		}
		if data[at] != '$' {
			return nil, 0, fmt.Errorf("ERR Protocol error: expected '$', got %q", data[at])
		}
		size, n, ok := parseNumber(data[at:])
		if !ok || size < 0 || size > maxCommand {
			return nil, 0, errLength
		}
		end := at + n + size
		if n == 0 || end+2 > len(data) {
			return nil, 0, nil
		}
		if data[end] != '\r' || data[end+1] != '\n' {
			return nil, 0, errLength
		}
		c, at = append(c, data[at+n:end]), end+2
	}
	return c, at, nil
}

// parseNumber reads a header line such as *3 or $5. n and length are 0 if the line is incomplete.
func parseNumber(data []byte) (n, length int, ok bool) {
	const longest = 24 // bytes
	end := bytes.IndexByte(data[:min(len(data), longest)], '\n')
	if end < 0 {
		return 0, 0, len(data) < longest
	}
	n, err := strconv.Atoi(string(bytes.TrimSuffix(data[1:end], []byte("\r"))))
	return n, end + 1, err == nil
}

const spaces = " \t\r\n\v\f"

func isSpace(b byte) bool { return strings.IndexByte(spaces, b) >= 0 }

// parseInline reads a command as people type it: words in one line, with quotes around those that have spaces.
func parseInline(data []byte, c command) (command, int, error) {
	if data[0] < ' ' && !isSpace(data[0]) {
		return nil, 0, errBinary
	}
	line, _, whole := bytes.Cut(data, []byte("\n"))
	if !whole {
		return nil, 0, nil
	}
	for rest := bytes.TrimLeft(line, spaces); len(rest) > 0; rest = bytes.TrimLeft(rest, spaces) {
		word, n := nextWord(rest)
		if n == 0 {
			return nil, 0, errQuotes
		}
		c, rest = append(c, word), rest[n:]
		if len(c) > maxWords {
			return nil, 0, errWords
		}
	}
	// A web page can make a browser on a trusted machine send a request here. Its body must not be read as commands.
	isRequestLine := len(c) == 3 && bytes.HasPrefix(c[2], []byte("HTTP/"))
	isHostHeader := len(c) > 0 && bytes.EqualFold(c[0], []byte("Host:"))
	if isRequestLine || isHostHeader {
		return nil, 0, errHTTP
	}
	return c, len(line) + 1, nil
}

// nextWord reads one word and returns its length in the line. The length is 0 if a quote is not closed, or if no space
// separates it from further text.
func nextWord(line []byte) (word []byte, n int) {
	n = bytes.IndexAny(line, spaces+`"'`)
	if n < 0 {
		return line, len(line)
	}
	if isSpace(line[n]) {
		return line[:n], n
	}
	word, quote := bytes.Clone(line[:n]), line[n]
	for n++; n < len(line) && line[n] != quote; {
		b, size := unescape(line[n:], quote)
		word, n = append(word, b), n+size
	}
	if n == len(line) || n+1 < len(line) && !isSpace(line[n+1]) {
		return nil, 0
	}
	return word, n + 1
}

// unescape decodes the first byte of quoted text, and returns its encoded size. As in Redis, "..." may have escapes
// such as \n and \x41, and '...' only \'.
func unescape(text []byte, quote byte) (b byte, size int) {
	if text[0] != '\\' || len(text) == 1 || (quote == '\'' && text[1] != '\'') {
		return text[0], 1
	}
	if text[1] == 'x' && len(text) >= 4 {
		if v, err := strconv.ParseUint(string(text[2:4]), 16, 8); err == nil {
			return byte(v), 4
		}
	}
	if i := strings.IndexByte("nrtba", text[1]); i >= 0 {
		return "\n\r\t\b\a"[i], 2
	}
	return text[1], 2
}
