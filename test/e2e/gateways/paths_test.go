//go:build linux

package gateways

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tokenring/tokenring/test/support/repo"
)

// The configurations were released in test/gateways and test/compose, where links to them remain.
func TestReleasedPaths(t *testing.T) {
	moved := map[string]string{
		repo.Path("test/compose/haproxy.cfg"):        repo.Path("docs/deploy/compose/haproxy.cfg"),
		repo.Path("test/compose/limits/limits.yaml"): repo.Path("docs/deploy/compose/limits/limits.yaml"),
	}
	for _, name := range []string{"Caddyfile", "haproxy.cfg", "nginx-site.conf", "nginx.conf", "tokenring.lua", "traefik-site.yml", "traefik.yml"} {
		moved[repo.Path("test/gateways", name)] = filepath.Join(shipped, name)
	}
	for released, current := range moved {
		link, err := os.Stat(released)
		if err != nil {
			t.Fatal(err)
		}
		if file, err := os.Stat(current); err != nil || !os.SameFile(link, file) {
			t.Errorf("%s is not %s: %v", released, current, err)
		}
	}
	// A bind mount resolves a link to a directory, but not the links inside one.
	if file, err := os.Lstat(repo.Path("test/compose/limits/limits.yaml")); err != nil || !file.Mode().IsRegular() {
		t.Errorf("a container cannot read limits.yaml in a mount of test/compose/limits: %v", err)
	}
}
