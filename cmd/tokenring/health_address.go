package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"slices"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/transport/admin"
)

// ownHealth is health for the node on this host.
func ownHealth(ctx context.Context) (warning string, err error) {
	addr := ownNode(ctx, os.Environ())
	warning, err = readHealth(ownReadyz(ctx, addr))
	isGuess := addr == httpAddress().addr && os.Getenv(httpVariable) == ""
	if !isGuess || !errors.Is(err, errNothingListens) {
		return warning, err
	}
	// A settings file may have moved the HTTP port, or bound it to another address.
	view, found := ownRing(ctx)
	switch {
	case !found:
		return "", err
	case !view.Ready:
		return "", errors.New("not ready: " + view.NotReady)
	}
	return view.Warning, nil
}

// ownRing asks the admin port on this host.
func ownRing(ctx context.Context) (view admin.RingView, found bool) {
	a := adminAddress()
	addr, err := addressIn(adminVariable, a.addr)
	a.addr, a.own = addr, ownPlain
	if err != nil || !a.local() {
		return view, false
	}
	_, err = a.read(ctx, http.MethodGet, "/v1/ring", nil, &view, func() bool { return view.Node != "" })
	return view, err == nil
}

// ownNode returns the HTTP address of the node that runs with the same variables as this command, as it does for
// the health check of a container.
func ownNode(ctx context.Context, environ []string) string {
	candidates := daemon.OwnAddresses(environ, httpAddress().addr)
	if len(candidates) > 1 {
		if at := slices.IndexFunc(candidates, func(addr string) bool { return isNode(ctx, addr) }); at >= 0 {
			return candidates[at]
		}
	}
	return candidates[0]
}

// isNode reports whether a node responds at an address, and not another program that PORT is meant for.
func isNode(ctx context.Context, addr string) bool {
	_, answer, err := ownReadyz(ctx, addr)
	var body struct{ Status string }
	return err == nil && json.Unmarshal(answer, &body) == nil && (body.Status == "ready" || body.Status == "not ready")
}

func readyz(ctx context.Context, addr string) (status int, answer []byte, err error) {
	a := httpAddress()
	a.addr = addr
	return a.ask(ctx, http.MethodGet, "/readyz", nil)
}

// An ownScheme is a way to call a node on loopback. Its certificate need not name that address, so it is not verified, and no
// token is sent.
type ownScheme string

const (
	ownPlain ownScheme = "http"
	ownTLS   ownScheme = "https"
)

// ownReadyz is readyz for a node whose settings are unknown. On loopback it tries plain text, and then TLS.
func ownReadyz(ctx context.Context, addr string) (status int, answer []byte, err error) {
	a := httpAddress()
	a.addr = addr
	if !a.local() {
		return readyz(ctx, addr)
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	a.own = ownPlain
	status, answer, err = a.ask(ctx, http.MethodGet, "/readyz?probe", nil) // a node with TLS does not count this one as a failure
	if err == nil && status != http.StatusBadRequest {                     // with 400, proxies ask for TLS
		return status, answer, nil
	}
	a.own = ownTLS
	if status, answer, err := a.ask(ctx, http.MethodGet, "/readyz", nil); err == nil {
		return status, answer, nil
	}
	return status, answer, err
}
