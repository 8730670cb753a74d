package httpapi

import (
	"bytes"
	"cmp"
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
	// Generated clients encode the separators. What cannot be decoded is no valid name or parameter either.
	if decoded, err := url.PathUnescape(segment); err == nil {
		segment = decoded
	}
	names, parameters, hasParameters := strings.Cut(segment, ";")
	a.Limits, a.denyStatus = strings.Split(names, ","), 429
	if hasParameters {
		err = a.readPathParameters(parameters)
	}
	if err == nil {
		err = s.validateJointWait(a.Limits, a.MaxWaitMS)
	}
	if err != nil || appended || len(x.query) == 0 {
		return a, err
	}
	query, _ := url.ParseQuery(string(x.query)) // after an error, query has the parameters that could be read
	if a.MaxWaitMS == nil && query.Has(maxWaitName) && !sentByClient(x.sent, maxWaitName) {
		// An error status makes some gateways fail open, and the client may still be the author.
		if err := s.readQueryWait(&a, query.Get(maxWaitName)); err != nil {
			s.complain("a gateway sent a max_wait_ms that is ignored, so its request did not wait", "error", err)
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
func (s *Server) readQueryWait(a *authorization, value string) error {
	r := request.Request{Limits: a.Limits, MaxWaitMS: new(int64)}
	if err := parseNumber([]byte(maxWaitName), value, r.MaxWaitMS); err != nil {
		return err
	}
	if _, err := r.Append(nil, admission.InProcess); err != nil {
		return err
	}
	if err := s.validateJointWait(a.Limits, r.MaxWaitMS); err != nil {
		return err
	}
	a.MaxWaitMS = r.MaxWaitMS
	return nil
}

// A colocator is a Limiter whose limits can be colocated: see node.Node.ColocateWith.
type colocator interface {
	ColocateWith(limit string) string
}

// validateJointWait returns an error if a request would wait for limits that are not colocated. It looks only at the
// limits, and not at the keys: a client can influence those, and could make its gateway fail open with an error.
func (s *Server) validateJointWait(names []string, maxWaitMS *int64) error {
	if maxWaitMS == nil || *maxWaitMS <= 0 {
		return nil
	}
	for _, name := range names[1:] {
		if s.placementOf(name) != s.placementOf(names[0]) {
			return request.Invalid("max_wait_ms: %s and %s are not colocated, so waiting for the slower would bunch up the other: "+
				"expected one limit, or rates with colocate_with", request.Quote(names[0]), request.Quote(name))
		}
	}
	return nil
}

// placementOf returns a name that colocated limits have in common.
func (s *Server) placementOf(limit string) string {
	if s.colocator == nil {
		return limit
	}
	return cmp.Or(s.colocator.ColocateWith(limit), limit)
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
