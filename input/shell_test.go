package input

import (
	"os/exec"
	"strings"
	"testing"
	"unicode"

	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestShellWordSurvivesAShell(t *testing.T) {
	bash := testneed.Program(t, "bash")
	for _, text := range []string{
		"", "user:123", "a b", " a ", "it's", `"$HOME" $(echo x) ; * ~ \ !`, "`echo x`", "é", "a\nb", "a\u202e1'\\", "\x1b[2J", "\xff",
	} {
		word := ShellWord(text)
		got, err := exec.Command(bash, "-c", "printf '<%s>' "+word).Output()
		if err != nil || string(got) != "<"+text+">" {
			t.Errorf("%q is quoted as %s, which arrives as %q, %v", text, word, got, err)
		}
		if strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Errorf("%q is quoted as %q, which a terminal does not show as it is", text, word)
		}
	}
	if got := ShellWord("203.0.113.0/24"); got != "203.0.113.0/24" {
		t.Errorf("a plain word is quoted as %s", got)
	}
}
