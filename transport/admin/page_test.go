package admin

import (
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"
)

// One module that is missing, or has another type, keeps a browser from running any of them.
func TestPageServesAllImports(t *testing.T) {
	h, imports := overviewOf(t, reporting{}), regexp.MustCompile(`(?m)^import .* from '(.*)';$`)
	served := map[string]bool{}
	var follow func(script string)
	follow = func(script string) {
		if served[script] {
			return
		}
		served[script] = true
		w := ask(h, http.MethodGet, script)
		if w.Code != http.StatusOK || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/javascript") || w.Header().Get("Cache-Control") != "no-cache" {
			t.Errorf("%s: %d, %v", script, w.Code, w.Header())
		}
		for _, match := range imports.FindAllStringSubmatch(w.Body.String(), -1) {
			follow(path.Join(path.Dir(script), match[1]))
		}
	}
	follow("/page.js")
	modules, err := page.ReadDir("page/scripts")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range modules {
		if !served["/scripts/"+m.Name()] {
			t.Errorf("no script imports %s", m.Name())
		}
	}
}

func TestPageServesOnlyItsModules(t *testing.T) {
	h := overviewOf(t, reporting{})
	for _, name := range []string{"missing.js", "..%2Fpage.html", "%2E"} {
		if w := ask(h, http.MethodGet, "/scripts/"+name); w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), `"not_found"`) {
			t.Errorf("%s: %d, %s", name, w.Code, w.Body)
		}
	}
}
