package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/apierror"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/audit"
	"github.com/tokenring/tokenring/transport/internal/turns"
	"github.com/tokenring/tokenring/transport/request"
)

// The maximum sizes of request bodies in bytes. Parsing a body takes about fifty times its size in memory.
const (
	maxBody       = 64 << 10
	maxLimitsBody = 16 << 20 // for the routes in limitsRoutes
)

// limitsRoutes are the patterns whose body is a limits file or a limit, with any number of overrides.
var limitsRoutes = []string{"PUT /v1/limits", "POST /v1/limits/diff", "PUT /v1/limits/{name}"}

var errTooLarge = errors.New("the body is too large")

func tooLarge(most int64) error {
	return fmt.Errorf("%w: expected at most %d bytes", errTooLarge, most)
}

// limitBodies rejects a request whose body is too large for its route in mux. If the request has a Content-Length, the
// body is not read for this.
func limitBodies(mux *http.ServeMux, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		most := int64(maxBody)
		if _, pattern := mux.Handler(r); slices.Contains(limitsRoutes, pattern) {
			most = maxLimitsBody
		}
		if err := limitBody(w, r, most); err != nil {
			w.Header().Set("Connection", "close") // otherwise net/http would wait for the rest of the body before it responds
			respondError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func limitBody(w http.ResponseWriter, r *http.Request, most int64) error {
	if r.ContentLength > most {
		return tooLarge(most)
	}
	if r.ContentLength >= 0 {
		return nil
	}
	// The length of a chunked body is only known after reading it. Read it here, since some routes act without reading
	// their body.
	r.Body = http.MaxBytesReader(w, r.Body, most)
	body, err := readBody(w, r)
	r.Body = io.NopCloser(bytes.NewReader(body))
	return err
}

// readBody returns the body of a request, whose size limitBodies has already restricted.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	if bound, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, tooLarge(bound.Limit)
	} else if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	// The body is complete, so clear its read deadline. This fails only in tests, which have no connection.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return body, nil
}

// An unknownParameterError rejects a query parameter that the route does not have.
type unknownParameterError struct {
	name     string
	expected string // the route's parameters, as text for the message
}

func (e *unknownParameterError) Error() string {
	return fmt.Sprintf("unknown parameter %s: expected %s", request.Quote(e.name), e.expected)
}

// readQuery returns the query parameters of a request. It returns an error if one is not in known, or is repeated.
func readQuery(r *http.Request, known ...string) (url.Values, error) {
	expected := "none"
	if len(known) > 0 {
		expected = known[len(known)-1]
	}
	if len(known) > 1 {
		expected = strings.Join(known[:len(known)-1], ", ") + " or " + expected
	}
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("query: %w: expected %s, URL-encoded", err, expected)
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		switch {
		case !slices.Contains(known, name):
			return nil, &unknownParameterError{name: name, expected: expected}
		case len(params[name]) > 1:
			return nil, fmt.Errorf("%s: given %d times: expected it once", name, len(params[name]))
		}
	}
	return params, nil
}

// An auditor identifies the sender of a request, and opens the audit log for the request's changes.
type auditor struct {
	tokens *identity.Tokens // may be nil
	logger *slog.Logger     // may be nil
}

// author returns the name of the token with which a request came, or "" if it had none.
func (a auditor) author(r *http.Request) string {
	if a.tokens == nil {
		return ""
	}
	return a.tokens.NameOf(r.Header.Get("Authorization"))
}

// withNote returns an auditor whose lines also have the note.
func (a auditor) withNote(note string) auditor {
	if a.logger != nil {
		a.logger = a.logger.With("note", note)
	}
	return a
}

// audit returns the log for the changes that a request makes.
func (a auditor) audit(r *http.Request) audit.Log {
	who := audit.Actor{Via: audit.ViaAdmin, Remote: r.RemoteAddr, Token: a.author(r)}
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		who.Cert = audit.CertName(c.stream)
	}
	return audit.For(a.logger, who)
}

// respond sends body as JSON, with the HTTP status code.
func respond(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	// An error means that the connection is broken, so it cannot be reported to the client.
	_ = json.NewEncoder(w).Encode(body)
}

// withJSONErrors replaces the mux's plain-text 404 and 405 responses with JSON errors, like those of the routes.
func withJSONErrors(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern != "" {
			mux.ServeHTTP(w, r)
			return
		}
		probe := &statusProbe{header: http.Header{}}
		mux.ServeHTTP(probe, r)
		if probe.status != http.StatusMethodNotAllowed {
			respondNoRoute(w, r)
			return
		}
		w.Header().Set("Allow", probe.header.Get("Allow"))
		respond(w, probe.status, errorBody("method_not_allowed", fmt.Sprintf("%s is not allowed here, but %s", r.Method, probe.header.Get("Allow"))))
	})
}

func respondNoRoute(w http.ResponseWriter, r *http.Request) {
	body := errorBody("not_found", fmt.Sprintf("there is nothing at %q", r.URL.Path))
	body.Error.Reason = apierror.UnknownAdminPath
	respond(w, http.StatusNotFound, body)
}

func errorBody(code, message string) apierror.Body {
	return apierror.Body{Error: apierror.Error{Code: code, Message: message}}
}

// respondError sends err with the HTTP status and the error code for its type. An error of no special type is a 400.
func respondError(w http.ResponseWriter, err error) {
	missing, isMissing := errors.AsType[*limits.NotDefinedError](err)
	_, isUnknown := errors.AsType[*node.UnknownLimitError](err)
	status, code := http.StatusBadRequest, "invalid_argument"
	switch {
	case isUnknown || isMissing && missing.Key == "":
		status, code = http.StatusNotFound, "unknown_limit"
	case isMissing, errors.Is(err, usage.ErrNoGap):
		status, code = http.StatusNotFound, "not_found"
	case errors.Is(err, errTooLarge):
		status, code = http.StatusRequestEntityTooLarge, "body_too_large"
	case isBilledUsage(err):
		status, code = http.StatusConflict, "billed_usage"
	case errors.Is(err, errChanged):
		status, code = http.StatusPreconditionFailed, "precondition_failed"
	case errors.Is(err, errUnreachable), errors.Is(err, errAbandoned), errors.Is(err, members.ErrMissing),
		errors.Is(err, turns.ErrBusy), errors.Is(err, usage.ErrNotSaved):
		status, code = http.StatusServiceUnavailable, "unavailable"
	}
	body := errorBody(code, err.Error())
	addFaultyFields(&body.Error, err)
	respond(w, status, body)
}

// maxFaultyFields is how many validation errors of a request have their field listed in the error response. The
// response's message describes the same number.
const maxFaultyFields = 20

// unknownFieldFault matches the error that the parser of limits reports for an unknown field. A limits.Fault has the
// name of such a field only in its message. The parser is part of this binary and a test covers the match, so clients
// need not depend on the wording.
var unknownFieldFault = regexp.MustCompile(`^"(\w+)" is not a field`)

// addFaultyFields lists the invalid and the unknown fields in the response e, if err identifies any.
func addFaultyFields(e *apierror.Error, err error) {
	if unknown, ok := errors.AsType[*unknownParameterError](err); ok {
		e.UnknownFields = []string{input.Cut(unknown.name, 64)}
	}
	if file, ok := errors.AsType[*limits.FileError](err); ok {
		for _, f := range file.Faults[:min(len(file.Faults), maxFaultyFields)] {
			if m := unknownFieldFault.FindStringSubmatch(f.Message); m != nil {
				e.UnknownFields = append(e.UnknownFields, strings.TrimPrefix(f.Field+"."+m[1], "."))
			} else if f.Field != "" && !slices.Contains(e.Fields, f.Field) {
				e.Fields = append(e.Fields, f.Field)
			}
		}
	}
	if e.Fields != nil || e.UnknownFields != nil {
		e.Reason = apierror.InvalidFields
	}
	if billed, ok := errors.AsType[*limits.BilledUsageError](err); ok && billed.Field != "" {
		e.Fields = []string{billed.Field}
	}
}

// A statusProbe is a ResponseWriter that records the status and the headers of a response, and discards its body.
type statusProbe struct {
	header http.Header
	status int
}

func (p *statusProbe) Header() http.Header         { return p.header }
func (p *statusProbe) WriteHeader(status int)      { p.status = status }
func (p *statusProbe) Write(b []byte) (int, error) { return len(b), nil }
