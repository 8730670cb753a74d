package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestVersionNamesTheZoneData(t *testing.T) {
	data := func(file, text string) string {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{"Africa/Casablanca": {Data: []byte("TZif")}, file: {Data: []byte(text)}}); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	system, newer, unnamed, empty := data("+VERSION", "2024a\n"), data("tzdata.zi", "# version 2026f\n"), data("README", ""), t.TempDir()
	defer func(dirs []string) { systemZones, builtInZones = dirs, "" }(systemZones)
	for _, c := range []struct{ variable, system, expected string }{
		{"", system, "2024a (" + system},
		{newer, system, "2026f (" + newer},
		{unnamed, system, "unknown (" + unnamed},
		{empty, system, "2024a (" + system},
		{empty + "/missing.zip", empty, "2025c (built in"},
	} {
		t.Setenv("ZONEINFO", c.variable)
		systemZones, builtInZones = []string{c.system}, "2025c"
		var out strings.Builder
		if code := run(t.Context(), []string{"version"}, &out, &out); code != 0 || !strings.Contains(out.String(), " tzdata "+c.expected+")") {
			t.Errorf("exit code %d with %q, expected %q", code, &out, c.expected)
		}
	}
}
