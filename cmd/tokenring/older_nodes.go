package main

import (
	"regexp"
	"strings"

	"github.com/tokenring/tokenring/transport/apierror"
)

// These match the error messages of releases up to v0.4.0.
var (
	invalidFieldMessage     = regexp.MustCompile(`(?:^|; )(\w+)[.:]`)
	unknownFieldMessage     = regexp.MustCompile(`"(\w+)" is not a field`)
	unknownParameterMessage = regexp.MustCompile(`unknown parameter "(\w+)"`)
)

// inferReason fills in the reason and the fields of an error from its message, since releases up to v0.4.0 send
// neither. It must only be called for an error without a reason.
func inferReason(e *apierror.Error) {
	switch {
	case e.Code == "not_found" && strings.HasPrefix(e.Message, "there is nothing at"):
		e.Reason = apierror.UnknownAdminPath
	case e.Code == "not_found" && strings.HasPrefix(e.Message, `there is no "`):
		e.Reason = apierror.UnknownClientPath
	case e.Code == "invalid_argument":
		inferFields(e)
	}
}

func inferFields(e *apierror.Error) {
	for _, m := range invalidFieldMessage.FindAllStringSubmatch(e.Message, -1) {
		e.Fields = append(e.Fields, m[1])
	}
	if m := unknownFieldMessage.FindStringSubmatch(e.Message); m != nil {
		path := m[1]
		if strings.HasPrefix(e.Message, "plans.") {
			path = "plans." + path
		}
		e.UnknownFields = append(e.UnknownFields, path)
	}
	if m := unknownParameterMessage.FindStringSubmatch(e.Message); m != nil {
		e.UnknownFields = append(e.UnknownFields, m[1])
	}
	if e.Fields != nil || e.UnknownFields != nil {
		e.Reason = apierror.InvalidFields
	}
}

// unexpectedQueryMessage matches what the routes for limits, overrides, files and keys say if they lack discard_usage.
var unexpectedQueryMessage = regexp.MustCompile(
	`^(a limit has no parameters|key: expected one in the query|all: expected|(unknown parameter )?"discard_usage")`)

// rejectsDiscardUsage reports whether a route does not know discard_usage, and so does not need it either. That holds for
// all routes of a release without --protect-usage, and for those of overrides.
func rejectsDiscardUsage(err error) bool {
	return refusedWith(err, "invalid_argument") && unexpectedQueryMessage.MatchString(err.Error())
}
