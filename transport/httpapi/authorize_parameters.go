package httpapi

import (
	"bytes"
	"net/url"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// This file reads the target of a gateway's request. Its parts differ in who can have written them:
//
//	/v1/authorize/LIMITS;NAME=VALUE   the gateway
//	?QUERY                            the gateway, or its client: Caddy's forward_auth passes the query on
//	/PATH?QUERY after the limits      the client: Envoy's ext_authz appends both, so they are ignored
//
// So dry_run, which would let a client past the limit, is only a path parameter.

const maxWaitName = "max_wait_ms"

// An authorization is what a gateway requests.
type authorization struct {
	admission.GatewayRequest
	denyStatus int
}

func (s *Server) readAuthorization(x *exchange) (a authorization, err error) {
	segment, _, appended := strings.Cut(string(x.parameter), "/")
	// Generated clients percent-encode the separators. A segment that cannot be decoded fails validation later.
	if decoded, err := url.PathUnescape(segment); err == nil {
		segment = decoded
	}
	names, parameters, hasParameters := strings.Cut(segment, ";")
	a.Limits, a.denyStatus = strings.Split(names, ","), 429
	if hasParameters {
		err = a.readPathParameters(parameters)
	}
	if err != nil || appended || len(x.query) == 0 {
		return a, err
	}
	query, _ := url.ParseQuery(string(x.query)) // after an error, query has the parameters that could be read
	if a.MaxWaitMS == nil && query.Has(maxWaitName) && !sentByClient(x.sent, maxWaitName) {
		// Only log an invalid value. It may still come from the client, and an error status makes some gateways fail open.
		if err := a.readQueryWait(query.Get(maxWaitName)); err != nil {
			s.complaints.Warn("a gateway sent a max_wait_ms that is ignored, so its request did not wait", "error", err)
		}
	}
	a.denyStatus, err = denyStatus(query.Get("deny_status"))
	return a, err
}

func (a *authorization) readPathParameters(parameters string) (err error) {
	hasDryRun := false
	for parameter := range strings.SplitSeq(parameters, ";") {
		switch name, value, _ := strings.Cut(parameter, "="); {
		case name == maxWaitName && a.MaxWaitMS == nil:
			a.MaxWaitMS = new(int64)
			if err := parseNumber([]byte(name), value, a.MaxWaitMS); err != nil {
				return err
			}
		case name == "dry_run" && !hasDryRun:
			hasDryRun = true
			if a.DryRun, err = input.Bool(value); err != nil {
				return request.Invalid("dry_run: %v", err)
			}
		default:
			return request.Invalid("path parameter %s is unknown or given twice: expected max_wait_ms or dry_run, each at most once", request.Quote(name))
		}
	}
	return nil
}

// readQueryWait sets a.MaxWaitMS, unless that would make the request invalid.
func (a *authorization) readQueryWait(value string) error {
	r := request.Request{Limits: a.Limits, MaxWaitMS: new(int64)}
	if err := parseNumber([]byte(maxWaitName), value, r.MaxWaitMS); err != nil {
		return err
	}
	if _, err := r.Append(nil, admission.InProcess); err != nil {
		return err
	}
	a.MaxWaitMS = r.MaxWaitMS
	return nil
}

// sentByClient reports whether the URI of the gateway's client has a query parameter. forward_auth reports that URI in a
// header. Only names are decoded, so that a malformed value cannot hide one.
func sentByClient(sent admission.Headers, name string) bool {
	for _, uri := range sent.PeekAll("X-Forwarded-Uri") {
		_, query, _ := bytes.Cut(uri, []byte("?"))
		for parameter := range bytes.SplitSeq(query, []byte("&")) {
			escaped, _, _ := bytes.Cut(parameter, []byte("="))
			if got, _ := url.QueryUnescape(string(escaped)); got == name {
				return true
			}
		}
	}
	return false
}

// denyStatus returns the status for denied requests. Only 4xx is accepted: a client could otherwise let itself through
// with 2xx, or with 5xx if the gateway takes that for a failed limiter.
func denyStatus(text string) (int, error) {
	if text == "" {
		return 429, nil
	}
	status, err := strconv.Atoi(text)
	if err != nil || status < 400 || status > 499 {
		return 0, request.Invalid("deny_status: %s is not a status that denies: expected 400 to 499", request.Quote(text))
	}
	return status, nil
}
