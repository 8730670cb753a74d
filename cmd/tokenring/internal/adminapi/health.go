package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/transport/admin"
)

// Health calls GET /readyz. The error says why the node is not ready, and the warning what is wrong although it is.
func (c *Client) Health(ctx context.Context) (warning string, err error) {
	return readHealth(c.send(ctx, request{path: "/readyz"}))
}

// readHealth interprets the result of a request for /readyz.
func readHealth(resp Response, err error) (warning string, _ error) {
	var body struct{ Reason, Warning string }
	_ = json.Unmarshal(resp.JSON, &body) // other bodies, such as that of a proxy, are printed below as they are
	switch {
	case err != nil:
		return "", err
	case resp.status == http.StatusOK:
		return body.Warning, nil
	case len(resp.JSON) == 0:
		return "", errors.New("not ready: " + http.StatusText(resp.status))
	case body.Reason != "":
		return "", errors.New("not ready: " + body.Reason)
	}
	return "", fmt.Errorf("not ready: %.200s", resp.JSON)
}

// OwnHealth is Health for the node on this host, or on a workstation for that in TOKENRING_ADMIN.
func OwnHealth(ctx context.Context) (warning string, err error) {
	addr := ownNode(ctx, os.Environ())
	if !hostsANode() {
		if remote := HTTP.At(addr).onSecuredAdminHost(ctx); remote != nil {
			return remote.Health(ctx)
		}
	}
	warning, err = readHealth(ownReadyz(ctx, addr))
	isGuess := addr == HTTP.Default && os.Getenv(HTTP.Variable) == ""
	if !isGuess || !errors.Is(err, errNothingListens) {
		return warning, err
	}
	// A settings file may have moved the HTTP port, or bound it to another address.
	view, found := askOwnAdmin(ctx, "/v1/ring", func(r *admin.RingView) bool { return r.Node != "" })
	switch {
	case !found:
		return "", err
	case !view.Ready:
		return "", errors.New("not ready: " + view.NotReady)
	}
	return view.Warning, nil
}

// hostsANode reports whether this machine is set up to run a node. If that node is down, another must not answer for its health.
func hostsANode() bool {
	_, err := os.Stat("/var/lib/tokenring") // the package's service creates it at its first start
	return err == nil || cmp.Or(os.Getenv("TOKENRING_CONFIG"), os.Getenv("TOKENRING_DATA"), os.Getenv("TOKENRING_JOIN")) != ""
}

// ownNode returns the HTTP address of the node that runs with the same variables as this command, as it does for
// the health check of a container.
func ownNode(ctx context.Context, environ []string) string {
	candidates := daemon.OwnAddresses(environ, HTTP.Default)
	if len(candidates) > 1 {
		if at := slices.IndexFunc(candidates, func(addr string) bool { return isNode(ctx, addr) }); at >= 0 {
			return candidates[at]
		}
	}
	return candidates[0]
}

// isNode reports whether a Tokenring node responds at addr. An address from the variable PORT may belong to another program.
func isNode(ctx context.Context, addr string) bool {
	resp, err := ownReadyz(ctx, addr)
	var body struct{ Status string }
	return err == nil && json.Unmarshal(resp.JSON, &body) == nil && (body.Status == "ready" || body.Status == "not ready")
}

// An ownScheme is the URL scheme for a health check of the local node. The node's certificate need not name the loopback address,
// so the client does not verify it, and therefore sends no access token.
type ownScheme string

const (
	ownPlain ownScheme = "http"
	ownTLS   ownScheme = "https"
)

// ownReadyz calls GET /readyz on a node whose settings are unknown. On loopback it tries plain text, and then TLS.
func ownReadyz(ctx context.Context, addr string) (resp Response, err error) {
	c := HTTP.At(addr)
	if !c.local() {
		return c.send(ctx, request{path: "/readyz"})
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	c.own = ownPlain
	// With ?probe, a TLS port does not count this plain HTTP request as a failed handshake.
	resp, err = c.send(ctx, request{path: "/readyz?probe"})
	if err == nil && resp.status != http.StatusBadRequest { // a proxy that requires TLS responds with 400
		return resp, nil
	}
	c.own = ownTLS
	if resp, err := c.send(ctx, request{path: "/readyz"}); err == nil {
		return resp, nil
	}
	return resp, err
}
