package input

import (
	"testing"
)

func TestCommentsInJSON(t *testing.T) {
	for file, line := range map[string]int{
		"// limits\n{\"a\": 1}":                              1,
		"{\n  // why\n  \"a\": 1\n}":                         2,
		"{\r\n\t\"a\": 1, /* two\r\nlines */ \"b\": 2}":      2,
		"{\"url\": \"http://a\",\n\"key\": 7 // it's \"x\n}": 2,
		"{\"a\": [1,\n2, // 3,\n],\n}":                       2,
		"{\"a\": 1}\n// the end":                             2,
	} {
		wantLineError(t, file, file, line)
	}
	for _, file := range []string{
		`{"a": "// text", "b": "\" /* text */"}`, "{a: redis://host, b: /*, c: //x}", "{\"a\": \"//\", # YAML\n\"b\": 1,}", "a: 1 // b",
	} {
		if _, err := Document([]byte(file)); err != nil {
			t.Errorf("%q: %v", file, err)
		}
	}
}
