package admin

import (
	"net/http"

	"github.com/tokenring/tokenring/transport/internal/optional"
)

// access serves GET /v1/access, with which check and bench need no credentials where the other commands need none. Its token would
// outlive the revocation of a remote operator's, so only this machine gets it.
func (o *reportCollector) access(w http.ResponseWriter, r *http.Request) {
	if !isLocal(r) {
		forbidden("only commands on the node's own host may use this route: expected a token with the permission key for checks").write(w)
		return
	}
	var a optional.Access
	if node, ok := o.config.Reports.(optional.AccessReporter); ok {
		a = node.Access()
	}
	w.Header().Set("Cache-Control", "no-store")
	respond(w, http.StatusOK, a)
}
