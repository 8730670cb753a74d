package admin

import (
	"embed"
	"io/fs"
	"net/http"
)

// page has the files of the admin page, which loads nothing from other sites.
//
//go:embed page
var page embed.FS

// contentSecurityPolicy lets the page load only its own files and call only this port. So text from a client, such as a
// key, cannot run as a script even if the page failed to escape it.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

func registerPage(mux router) {
	for path, file := range map[string]string{"/{$}": "page/page.html", "/page.css": "page/page.css", "/page.js": "page/page.js", "/favicon.ico": "page/icon.svg"} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) { servePageFile(w, r, file) })
	}
	mux.HandleFunc("GET /scripts/{file}", serveModule)
}

// serveModule serves one of the JavaScript modules that page.js imports.
func serveModule(w http.ResponseWriter, r *http.Request) {
	file := "page/scripts/" + r.PathValue("file")
	if _, err := fs.Stat(page, file); err != nil {
		respond(w, http.StatusNotFound, errorBody("not_found", "the admin page has no such script: reload the page"))
		return
	}
	servePageFile(w, r, file)
}

func servePageFile(w http.ResponseWriter, r *http.Request, file string) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache") // an upgraded node has a new page
	http.ServeFileFS(w, r, page, file)
}
