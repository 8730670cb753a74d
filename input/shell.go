package input

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ShellWord quotes a text as one argument of a command line that people copy. Characters that cannot be seen become escapes
// within $'...', so the result is one visible line. No argument can have a NUL byte: a shell would cut the text there.
func ShellWord(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789:._/@-"
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	isUnseen := func(r rune) bool { return !unicode.IsPrint(r) }
	if utf8.ValidString(s) && !strings.ContainsFunc(s, isUnseen) {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	quoted := []byte("$'")
	for _, b := range []byte(s) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			quoted = fmt.Appendf(quoted, `\%03o`, b) // unlike \x, this ends after three digits in every shell
		} else {
			quoted = append(quoted, b)
		}
	}
	return string(quoted) + "'"
}
