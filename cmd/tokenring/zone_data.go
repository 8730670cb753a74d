package main

import (
	"archive/zip"
	"cmp"
	"io/fs"
	"os"
	"regexp"
)

// builtInZones is the version of Go's own time zone data. It is set at link time, from cmd/tokenring/packaging/tzdata.sh.
var builtInZones string

// zoneData names a copy of the IANA time zone database.
type zoneData struct {
	Version string `json:"version"`
	Source  string `json:"source"`
}

// systemZones are the directories that time.LoadLocation tries after $ZONEINFO, and before the built-in data.
var systemZones = []string{"/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo"}

// findZoneData returns the first time zone database in Go's search order. Go looks up any zone that it lacks in the later
// ones.
func findZoneData() zoneData {
	for _, source := range append([]string{os.Getenv("ZONEINFO")}, systemZones...) {
		if version, ok := zonesIn(source); ok {
			return zoneData{version, source}
		}
	}
	return zoneData{cmp.Or(builtInZones, "unknown"), "built in"}
}

var zoneVersion = regexp.MustCompile(`^(?:# version )?([0-9]{4}[a-z]+)`)

// zonesIn returns the version of the data in a directory or a zip file, and whether it has zones that Go can read.
func zonesIn(source string) (version string, ok bool) {
	if info, err := os.Stat(source); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
		return "", false
	}
	files := os.DirFS(source)
	if archive, err := zip.OpenReader(source); err == nil {
		defer archive.Close()
		for _, f := range archive.File {
			if f.Method != zip.Store {
				return "", false
			}
		}
		files = archive
	}
	for _, area := range []string{"Africa", "America", "Antarctica", "Asia", "Atlantic", "Australia", "Europe", "Indian", "Pacific"} {
		zones, _ := fs.ReadDir(files, area) // none after an error
		ok = ok || len(zones) > 0
	}
	for _, name := range []string{"tzdata.zi", "+VERSION"} { // as on Linux and macOS
		text, _ := fs.ReadFile(files, name) // empty after an error
		if found := zoneVersion.FindSubmatch(text); found != nil {
			return string(found[1]), ok
		}
	}
	return "unknown", ok
}
