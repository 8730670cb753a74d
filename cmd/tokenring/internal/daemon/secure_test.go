package daemon

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func logTo(out *bytes.Buffer) *slog.Logger { return slog.New(slog.NewTextHandler(out, nil)) }

// When the tokens file has changed, the log says how many tokens there are. It warns if clients without a
// token may send checks from then on, or after the next start.
func TestTokensReadAgain(t *testing.T) {
	t.Chdir(t.TempDir())
	const one = "tokens: [{name: a, token: 0123456789abcdef, may: [check]}]"
	file(t, "tokens.yaml", "anonymous: false\n"+one)
	s, err := loadFrom(t, []string{"--tokens=tokens.yaml"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	w := s.watchTokens(logTo(&out))
	for _, c := range []struct {
		text, want string
		warned     bool
	}{
		{"", "level=ERROR", false},
		{"anonymous: false\ntokens: []", "tokens=0 anonymous=false", false},
		{one, "tokens=1 anonymous=false", true}, // after the next start, they may
		{"anonymous: true\n" + one, "tokens=1 anonymous=true", true},
		{"anonymous: true\n" + one + "\n", "tokens=1 anonymous=true", false},
	} {
		out.Reset()
		w.onChange([][]byte{[]byte(c.text)})
		if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), "level=WARN") != c.warned {
			t.Errorf("%q: want %q, warned %t:\n%s", c.text, c.want, c.warned, &out)
		}
		if c.text == "" {
			expectLogged(t, out.String(), c.want)
		}
	}
}
