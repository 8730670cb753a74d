// Package adminapi is the client through which the commands call a node: the admin API, and checks and readiness on the
// HTTP port. It has a method for each route, and handles TLS, access tokens and nodes of older releases. Its errors are
// worded for users of the command line.
package adminapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"
)

const (
	requestTimeout = 10 * time.Second      // for a request and its response
	timeoutPerByte = 10 * time.Microsecond // added for each byte sent: a node needs time for 100,000 overrides
	maxResponse    = 256 << 20             // bytes; limits are longer in a response than in a file of up to 16 MiB
)

// confirmHeader asks a node without --protect-usage to refuse a request that would erase billed usage, so that the user
// can be prompted. Only such a node echoes the header. Older nodes ignore it.
const confirmHeader = "X-RateLimit-Confirm-Discard"

// A Client calls one port of one node, never through a proxy. It is not safe for concurrent use.
type Client struct {
	Addr string // host:port

	OnWarning        func(text string) // if not nil, receives each warning in a response header
	DiscardUsage     bool              // lets edits erase billed usage
	WantsDifferences bool              // responses with limits warn of those that differ from the limits file
	// ConfirmDiscard, if not nil, is called when the node wants consent to erase billed usage. Consent sets
	// DiscardUsage, so that a retried edit does not ask again.
	ConfirmDiscard func(refusal error) bool

	port Port
	own  ownScheme    // if set, forces HTTP or unverified HTTPS without a token, whatever the environment says
	kept *http.Client // see KeepAlive; nil if each request opens a connection

	ownToken       string // from the admin port of this machine: see useOwnNode
	ownCertificate []byte
}

type request struct {
	method, path string // the method "" means GET
	body         []byte
	err          error // from invalid arguments; the request is then not sent

	condition   Condition
	knownFields bool          // the edit must fail if it would remove a field that only a newer node knows
	extraTime   time.Duration // beyond requestTimeout
	noRoute     string        // the error message if the node lacks the route, with %s for its address
}

// A Response accompanies each decoded result.
type Response struct {
	JSON   []byte // as received, so it includes the fields of newer nodes
	status int
	header http.Header
}

// KeepAlive lets requests share a connection, until the returned function is called.
func (c *Client) KeepAlive() (end func(), err error) {
	settings, err := c.TLS()
	c.kept = &http.Client{Transport: &http.Transport{TLSClientConfig: settings}}
	return c.kept.CloseIdleConnections, err
}

// send makes one request. Any HTTP status counts as success.
func (c *Client) send(ctx context.Context, r request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout+r.extraTime+time.Duration(len(r.body))*timeoutPerByte)
	defer cancel()
	settings, err := c.TLS()
	if err != nil {
		return Response{}, err
	}
	scheme := "http://"
	if settings != nil {
		scheme = "https://"
	}
	req, err := http.NewRequestWithContext(ctx, r.method, scheme+c.Addr+r.path, bytes.NewReader(r.body))
	if err != nil {
		return Response{}, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Date", time.Now().UTC().Format(http.TimeFormat)) // lets GET /v1/doctor detect clock skew
	if r.body != nil {
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Prefer", "hints")
		req.Header.Set("User-Agent", "tokenring") // with Go's default, nodes assume an older CLI that drops newer fields
	}
	if c.WantsDifferences {
		req.Header.Set("Prefer", "differences")
	}
	maps.Copy(req.Header, r.condition)
	if r.knownFields { // without the header, nodes assume that this CLI knows only the limit fields of v0.4.0
		req.Header.Set("X-RateLimit-Known-Fields", strings.Join(fieldNames(), ","))
	}
	if c.ConfirmDiscard != nil && req.Method != http.MethodGet {
		req.Header.Set(confirmHeader, "true")
	}
	if token := c.Token(); token != "" && c.own == "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	oneShot := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: settings}}
	resp, err := cmp.Or(c.kept, oneShot).Do(req)
	if err != nil {
		return Response{}, c.ConnectionError(err)
	}
	defer resp.Body.Close()
	if warning := resp.Header.Get("X-RateLimit-Warning"); warning != "" && c.OnWarning != nil {
		c.OnWarning(warning)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return Response{}, fmt.Errorf("read response from %s: %w", c.Addr, err)
	}
	return Response{bytes.TrimSpace(body), resp.StatusCode, resp.Header}, nil
}

// call sends a request and decodes the response. The JSON of a server that is not a node may decode without an error,
// so valid reports whether the required fields are there.
func call[T any](ctx context.Context, c *Client, r request, valid func(*T) bool) (result T, resp Response, err error) {
	if r.err != nil {
		return result, resp, r.err
	}
	resp, err = c.send(ctx, r)
	if err == nil && (resp.status != http.StatusOK || json.Unmarshal(resp.JSON, &result) != nil || !valid(&result)) {
		err = c.refusal(resp, r.noRoute)
	}
	return result, resp, err
}

// callGuarded is call for a request that may erase billed usage. It applies DiscardUsage and ConfirmDiscard.
func callGuarded[T any](ctx context.Context, c *Client, r request, valid func(*T) bool) (T, Response, error) {
	if !c.DiscardUsage {
		result, resp, err := call(ctx, c, r, valid)
		wantsConsent := HasCode(err, "billed_usage") && resp.header.Get(confirmHeader) == "true"
		if !wantsConsent || c.ConfirmDiscard == nil {
			return result, resp, err
		}
		if !c.ConfirmDiscard(err) {
			return result, resp, errors.New("not confirmed, so nothing was changed")
		}
		c.DiscardUsage = true
	}
	discarding, separator := r, "?"
	if strings.Contains(r.path, "?") {
		separator = "&"
	}
	discarding.path += separator + "discard_usage=true"
	result, resp, err := call(ctx, c, discarding, valid)
	if rejectsDiscardUsage(err) {
		return call(ctx, c, r, valid)
	}
	return result, resp, err
}
