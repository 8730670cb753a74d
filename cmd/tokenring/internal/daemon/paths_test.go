package daemon

import (
	"maps"
	"testing"
)

func TestPathsRelativeToFile(t *testing.T) {
	const fields = "id: a\nlimits: limits.yaml\ndata: ../data\nenvoy-config: rules\ntokens: /etc/tokens.yaml\ntls-cert: ''\n"
	asWritten := map[string]string{
		"id": "a", "limits": "limits.yaml", "data": "../data", "envoy-config": "rules", "tokens": "/etc/tokens.yaml", "tls-cert": "",
	}
	besideFile := map[string]string{
		"id": "a", "limits": "node/limits.yaml", "data": "node/../data", "envoy-config": "node/rules", "tokens": "/etc/tokens.yaml", "tls-cert": "",
	}
	for _, c := range []struct {
		path, field string
		want        map[string]string
	}{
		{"node/config.yaml", "", asWritten},
		{"node/config.yaml", "paths-relative-to: working-directory", asWritten},
		{"node/config.yaml", "paths-relative-to: file", besideFile},
		{"config.yaml", "paths-relative-to: file", asWritten},
	} {
		all, err := parseFile(c.path, []byte(fields+c.field))
		got := map[string]string{}
		for name, g := range all {
			got[name] = g.value
		}
		if err != nil || !maps.Equal(got, c.want) {
			t.Errorf("%s with %q: %v, %v, want %v", c.path, c.field, got, err, c.want)
		}
	}
	for text, want := range map[string]string{
		"paths-relative-to: /etc": `f.yaml:1: paths-relative-to: "/etc" is unknown: expected file or working-directory`,
		"paths_relative_to: file": `f.yaml:1: "paths_relative_to" is not a field: did you mean paths-relative-to?`,
	} {
		if _, err := parseFile("f.yaml", []byte(text)); message(err) != want {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestPathsOfVariablesStayRelativeToWorkingDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	directory(t, "node")
	file(t, "node/config.yaml", "paths-relative-to: file\nlimits: a.yaml\ntokens: b.yaml\n")
	all, err := collect(noFlags(), []string{"TOKENRING_CONFIG=node/config.yaml", "TOKENRING_LIMITS=c.yaml"})
	if err != nil || all["limits"].value != "c.yaml" || all["tokens"].value != "node/b.yaml" {
		t.Errorf("%v, %v", all, err)
	}
}
