package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Keys come from untrusted clients, and may contain terminal control characters. This file escapes those in JSON and YAML
// output. Text output uses the function printable.

// controlsTerminal reports whether a terminal acts on a character, or reorders the text around it.
func controlsTerminal(r rune) bool {
	return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}

// escapeControls writes the characters that control a terminal as \uXXXX, which means the same in a double-quoted string
// of JSON or YAML. It leaves characters below U+0020 alone: encoders escape them in strings, and lay out the document with
// them.
func escapeControls(document []byte) []byte {
	needsEscape := func(r rune) bool { return r > '~' && controlsTerminal(r) }
	var escaped []byte
	for {
		at := bytes.IndexFunc(document, needsEscape)
		switch {
		case at < 0 && escaped == nil:
			return document
		case at < 0:
			return append(escaped, document...)
		}
		r, size := utf8.DecodeRune(document[at:])
		escaped = fmt.Appendf(append(escaped, document[:at]...), `\u%04x`, r)
		document = document[at+size:]
	}
}

// quoteControls prepares YAML for escapeControls, since only double quotes have escapes.
func quoteControls(n *yaml.Node) {
	if strings.ContainsFunc(n.Value, controlsTerminal) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		quoteControls(child)
	}
}

func writesToTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && isTerminal(f)
}
