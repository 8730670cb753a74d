// Package golden compares messages and other texts with recorded ones, so that rewording needs no change to a test.
//
// Each top-level test has one file, testdata/golden/TestName.txt, with a section for each text. With GENERATE=1, tests
// write their files instead. Review the difference before you commit it.
package golden

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/tools/txtar"
)

var (
	dir, _ = filepath.Abs("testdata/golden") // before any test changes the working directory

	mu    sync.Mutex
	files = map[string]map[string]string{} // the sections of each file, by path and title
)

// Error is Text for the message of an error. It fails if there is none, even with GENERATE=1.
func Error(tb testing.TB, label string, err error, replacements ...string) {
	tb.Helper()
	if err == nil {
		tb.Errorf("%s: got no error", label)
		return
	}
	Text(tb, label, err.Error(), replacements...)
}

// Text fails the test if a text differs from the recorded one. The label tells the texts of a test or subtest apart, and
// may be empty. Replacements are pairs of a value that changes with each run, such as an address, and its placeholder.
func Text(tb testing.TB, label, text string, replacements ...string) {
	tb.Helper()
	text = strings.NewReplacer(replacements...).Replace(text)
	text = strings.TrimSuffix(text, "\n") + "\n"
	test, subtest, _ := strings.Cut(tb.Name(), "/")
	if subtest != "" && label != "" {
		subtest += ": "
	}
	if err := compare(filepath.Join(dir, test+".txt"), strconv.Quote(subtest+label), text); err != nil {
		tb.Error(err)
	}
}

func compare(path, title, text string) error {
	mu.Lock()
	defer mu.Unlock()
	generates := os.Getenv("GENERATE") == "1"
	if files[path] == nil {
		files[path] = map[string]string{}
		// A generated file starts empty, so that unused sections go. An unreadable file has no sections.
		if archive, err := txtar.ParseFile(path); err == nil && !generates {
			for _, section := range archive.Files {
				files[path][section.Name] = string(section.Data)
			}
		}
	}
	recorded, found := files[path][title]
	if generates && !found {
		files[path][title] = text
		return write(path, files[path])
	}
	if text != recorded {
		return fmt.Errorf("%s, section %s: got\n%sexpected\n%sIf the new text is right, run the whole test with GENERATE=1", path, title, text, recorded)
	}
	return nil
}

func write(path string, sections map[string]string) error {
	var archive txtar.Archive
	for _, title := range slices.Sorted(maps.Keys(sections)) {
		archive.Files = append(archive.Files, txtar.File{Name: title, Data: []byte(sections[title])})
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, txtar.Format(&archive), 0o644)
}
