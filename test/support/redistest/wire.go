package redistest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A Wire is a Redis client that sends nothing by itself, and shows the types of answers.
type Wire struct {
	net.Conn
	tb testing.TB
	in *bufio.Reader
}

// NewWire returns a client that closes its connection when the test ends.
func NewWire(tb testing.TB, c net.Conn) *Wire {
	tb.Cleanup(func() { c.Close() })
	return &Wire{c, tb, bufio.NewReader(c)}
}

// Encode returns commands as client libraries send them. The words of a command have one space between them.
func Encode(commands ...string) string {
	var b strings.Builder
	for _, c := range commands {
		words := strings.Split(c, " ")
		fmt.Fprintf(&b, "*%d\r\n", len(words))
		for _, w := range words {
			fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(w), w)
		}
	}
	return b.String()
}

// Send writes bytes in the background, since the server may answer before it has read them all. Next shows an error.
func (w *Wire) Send(raw string) { go io.WriteString(w.Conn, raw) }

// Do sends commands in one write, and returns their answers.
func (w *Wire) Do(commands ...string) (answers []string) {
	w.Send(Encode(commands...))
	for range commands {
		answers = append(answers, w.Next())
	}
	return answers
}

// Expect sends commands in one write. Each line has a command, " -> " and its answer, in which … stands for any text.
func (w *Wire) Expect(lines ...string) {
	w.tb.Helper()
	var commands, wants []string
	for _, line := range lines {
		command, want, _ := strings.Cut(line, " -> ")
		commands, wants = append(commands, command), append(wants, want)
	}
	for i, got := range w.Do(commands...) {
		if !regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(wants[i]), "…", ".*") + "$").MatchString(got) {
			w.tb.Errorf("%.80q: got %s, want %s", commands[i], got, wants[i])
		}
	}
}

// Next returns the next answer, such as +OK, -ERR, 7, 'text', [a list] or {a map}, or else the error of reading.
func (w *Wire) Next() string {
	_ = w.SetReadDeadline(time.Now().Add(time.Minute)) // if it fails, so does reading
	line, err := w.in.ReadString('\n')
	if err != nil {
		return err.Error()
	}
	line = strings.TrimSuffix(line, "\r\n")
	n, _ := strconv.Atoi(line[1:]) // 0 for types without a number
	values := func(n int) string {
		all := make([]string, n)
		for i := range all {
			all[i] = w.Next()
		}
		return strings.Join(all, " ")
	}
	switch sign := line[0]; {
	case sign == ':':
		return line[1:]
	case sign == '*':
		return "[" + values(n) + "]"
	case sign == '%':
		return "{" + values(2*n) + "}"
	case (sign == '$' || sign == '=') && n >= 0:
		text := make([]byte, n+2)
		if _, err := io.ReadFull(w.in, text); err != nil {
			return err.Error()
		}
		return "'" + string(text[:n]) + "'"
	}
	return line
}
