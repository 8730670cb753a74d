package adminapi

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/apierror"
)

// Messages for a node that lacks a route or a parameter. Each takes the node's address.
const (
	tooOld         = "the node at %s is too old for this command: upgrade it, or name another node with --admin"
	tooOldToEdit   = "the node at %s is too old for this command, and nothing was changed: upgrade all nodes first"
	tooOldForAll   = "the node at %s is too old for --all, and nothing was changed: upgrade all nodes first"
	tooOldForDiff  = "the node at %s is too old for --dry-run, and nothing was changed: upgrade it, or name a newer node with --admin"
	tooOldForGaps  = "%s cannot list gaps: upgrade the node, or name the admin port of a newer one with --admin"
	tooOldForUsage = "%s has no usage reports: upgrade the node, or name the admin port of a newer one with --admin"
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

// unexpectedQueryMessage matches the errors of routes that do not know the query parameter discard_usage.
var unexpectedQueryMessage = regexp.MustCompile(
	`^(a limit has no parameters|key: expected one in the query|all: expected|(unknown parameter )?"discard_usage")`)

// rejectsDiscardUsage reports whether err says that a route does not know the query parameter discard_usage. Such a route needs no
// consent to erase usage. That holds for the routes of overrides, and for all routes of releases before --protect-usage.
func rejectsDiscardUsage(err error) bool {
	return HasCode(err, "invalid_argument") && unexpectedQueryMessage.MatchString(err.Error())
}

// explainOldNode turns an error about an unknown field into advice to upgrade the node. Commands send only valid field
// names, except in --plans, whose JSON the user writes.
func (c *Client) explainOldNode(err error) error {
	for _, path := range details(err).UnknownFields {
		name := path[strings.LastIndex(path, ".")+1:]
		if !strings.HasPrefix(path, "plans.") && slices.Contains(fieldNames(), name) {
			return fmt.Errorf("the node at %s is too old for the field %s, and nothing was changed: upgrade all nodes first", c.Addr, name)
		}
	}
	return err
}

// AddVersionsOfOlderNode fills in each member's version from GET /v1/overview. Up to v0.4.0, the member list lacks it.
func (c *Client) AddVersionsOfOlderNode(ctx context.Context, all []admin.Member) {
	// If the request fails, as with v0.1.0, the versions just stay empty.
	overview, _, _ := call(ctx, c, request{path: "/v1/overview"}, func(*struct{ Nodes []admin.Member }) bool { return true })
	for _, n := range overview.Nodes {
		if at := slices.IndexFunc(all, func(m admin.Member) bool { return m.ID == n.ID }); at >= 0 {
			all[at].Version = n.Version
		}
	}
}

// fromOlderNode fills in the fields that a node of v0.4.0 does not send.
func (s *Suggestion) fromOlderNode(addr string) {
	s.Kind = "rate"
	if !s.Enough {
		s.Note = s.Peaks[len(s.Peaks)-1].Note
	}
	s.Caveats = []string{"The node at " + addr + " is older: it ignores refunds, the limit's kind and periods beyond its sample. " +
		"Upgrade it, or name another node with --admin."}
}

// overrideOfOlderNode searches a limit's overrides for any spelling of a key, such as the key itself or its hash. A node that is
// too old to send ETags would find only one spelling.
func overrideOfOlderNode(of *admin.Limit, key string) (found *admin.Override) {
	digest := digestIn(of, key)
	for i, o := range of.Overrides {
		if digestIn(of, o.Key) == digest {
			found = &of.Overrides[i]
		}
	}
	return found
}
