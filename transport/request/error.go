package request

import (
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
)

// A Code says what is wrong with a request, for programs. docs/api.md lists the codes.
type Code string

// The codes. The first four concern a check, NotFound also a lease, and the others a request over HTTP.
const (
	InvalidArgument      Code = "invalid_argument"
	PermissionDenied     Code = "permission_denied"
	UnknownLimit         Code = "unknown_limit"
	Unauthenticated      Code = "unauthenticated"
	NotFound             Code = "not_found"
	MethodNotAllowed     Code = "method_not_allowed"
	BodyTooLarge         Code = "body_too_large"
	UnsupportedMediaType Code = "unsupported_media_type"

	Internal Code = "internal" // the request has panicked, on any port
)

// An Error tells a client what is wrong with its request.
type Error struct {
	Code    Code
	Message string // for humans
}

func (e *Error) Error() string { return e.Message }

// Invalid returns an error with the code InvalidArgument.
func Invalid(format string, args ...any) *Error {
	return &Error{InvalidArgument, fmt.Sprintf(format, args...)}
}

// AsError returns what a client is told if its check has failed with err.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if _, ok := errors.AsType[*node.UnknownLimitError](err); ok {
		return &Error{UnknownLimit, err.Error()}
	}
	if errors.Is(err, node.ErrNoLease) {
		return &Error{NotFound, err.Error()}
	}
	if errors.Is(err, identity.ErrToken) {
		return &Error{Unauthenticated, err.Error()}
	}
	if _, ok := errors.AsType[*identity.RightError](err); ok {
		return &Error{PermissionDenied, err.Error()}
	}
	return &Error{InvalidArgument, err.Error()}
}
