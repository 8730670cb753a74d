package input

import (
	"strings"
	"testing"
)

// Each file has one mistake. The error names its line, and says what to do.
func TestMistakes(t *testing.T) {
	const top, end = "limits:\n  - name: a\n    rate: 1/s\n", "  - name: z\n    rate: 1/s\n"
	for _, c := range []struct {
		file string
		line int
	}{
		{top + "  -name: b\n    rate: 5/s\n" + end, 4},
		{"limits:\n  -name: b\n    rate: 5/s\n" + end, 2},
		{top + "  – name: b\n    rate: 5/s\n" + end, 4},
		{"limits:\n  • name: b\n    rate: 5/s\n" + end, 2},
		{top + "  * name: b\n    rate: 5/s\n" + end, 4},
		{top + "\t- name: b\n" + end, 4},
		{top + "\t\tburst: 3\n" + end, 4},
		{top + "    burst:3\n    shadow: true\n" + end, 4},
		{top + "  - name:b\n    rate: 5/s\n" + end, 4},
		{top + "    overrides:\n      - key: user: 1\n        burst: 3\n" + end, 5},
		{top + "   burst: 3\n" + end, 4},
		{top + "     burst: 3\n" + end, 4},
		{top + "    overrides:\n      - key: k\n        burst: 3\n     # more\n     burst: 3\n" + end, 8},
		{top + " - name: b\n   rate: 5/s\n", 4},
		{"id: a\n drain: 5s\n", 2},
		{top + "    burst: \x073\n" + end, 4},
		{top + "    # \x1b[0m\n" + end, 4},
		{"limits:\r\n<<<<<<< HEAD\r\n  - name: b\r\n=======\r\n  - name: c\r\n>>>>>>> other\r\n", 2},
	} {
		label := strings.TrimSuffix(strings.TrimPrefix(c.file, top), end)
		wantLineError(t, label, c.file, c.line)
	}

	// None of these has a usual mistake, so the library says what it says.
	for _, c := range []struct{ file, want string }{
		{"id: 'a\ndrain: 5s\n", "found unexpected end of stream"},
		{"join:\n  - node-1:7946\n  - fe80::1\nid a\ndrain: 5s\n", "line 4: could not find expected ':'"},
		{"a: [1, 2\n", "did not find expected ',' or ']'"},
	} {
		if root, err := Document([]byte(c.file)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s\n%v, %v, want %s", c.file, root, err, c.want)
		}
	}
	if got := Mistake([]byte(top + end)); got != nil {
		t.Errorf("a file without a mistake: %v", got)
	}
}
