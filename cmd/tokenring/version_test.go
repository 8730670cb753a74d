package main

import (
	"bytes"
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"golang.org/x/mod/semver"

	"github.com/tokenring/tokenring/test/support/released"
)

func TestVersionFlagIgnoresArguments(t *testing.T) {
	for _, line := range []string{"-v", "--version health", "-v limits get", "unknown --version"} {
		var out, errs bytes.Buffer
		if code := run(t.Context(), strings.Fields(line), &out, &errs); code != 0 || out.String() != buildInfo().String() {
			t.Errorf("%s: exit code %d, %q, %q, want the version", line, code, &out, &errs)
		}
	}
}

func TestVersionOfABuild(t *testing.T) {
	const hash = "0123456789abcdef0123456789abcdef01234567"
	development := strings.TrimSpace(developmentVersion)
	for _, c := range []struct{ how, linked, module, revision, version, commit string }{
		{"make on a tag", "v1.2.3", "v1.2.3", hash, "v1.2.3", hash},
		{"go install of a release", "", "v1.2.3", "", "v1.2.3", "unknown"},
		{"make without tags", development, "v0.0.0-20261229140000-0123456789ab", hash, development + "+0123456", hash},
		{"go build without tags", "", "v0.0.0-20261229140000-0123456789ab+dirty", hash, development + "+0123456", hash},
		{"go install of a commit", "", "v0.3.1-0.20261229140000-0123456789ab", "", development + "+0123456", "0123456789ab"},
		{"a source archive", "", "(devel)", "", development, "unknown"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.module}}
		if c.revision != "" {
			info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: c.revision}}
		}
		if version, commit := versionOf(c.linked, info); version != c.version || commit != c.commit || !semver.IsValid(version) {
			t.Errorf("%s: %s, commit %s, expected %s and %s", c.how, version, commit, c.version, c.commit)
		}
	}
}

func TestReleasesHaveNumbers(t *testing.T) {
	page := string(succeeds(os.ReadFile("../../docs/upgrading.md")))
	for commit, version := range released.Versions(t) {
		if !strings.Contains(page, "| "+version+" | `"+commit+"` |") {
			t.Errorf("the table in docs/upgrading.md lacks %s as %s", commit, version)
		}
		if development := strings.TrimSpace(developmentVersion); !semver.IsValid(version) || semver.Compare(development, version) <= 0 {
			t.Errorf("version.txt has %s, which does not sort after the release %s", development, version)
		}
	}
}
