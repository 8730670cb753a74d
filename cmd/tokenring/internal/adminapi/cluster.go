package adminapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/admin"
)

// Members lists the nodes, and the broken links between them.
func (c *Client) Members(ctx context.Context) (admin.MemberList, Response, error) {
	return call(ctx, c, request{path: "/v1/members?links=all"}, func(v *admin.MemberList) bool { return v.Members != nil })
}

// Ring returns the node's view of the partitions.
func (c *Client) Ring(ctx context.Context) (admin.RingView, Response, error) {
	return call(ctx, c, request{path: "/v1/ring"}, func(v *admin.RingView) bool { return v.Partitions != nil })
}

// Overview returns what each node has reported about itself.
func (c *Client) Overview(ctx context.Context) (admin.Overview, Response, error) {
	return call(ctx, c, request{path: "/v1/overview"}, func(v *admin.Overview) bool { return v.Nodes != nil })
}

// A Diagnosis is the response to GET /v1/doctor. The node runs all the checks.
type Diagnosis struct {
	OK     bool
	Checks []struct {
		Name, Status, Summary string
		Findings              []admin.Advice
	}
}

// Doctor runs the diagnostic checks, of which the ignored ones may fail.
func (c *Client) Doctor(ctx context.Context, ignored []string, beforeStop bool) (Diagnosis, Response, error) {
	query := url.Values{}
	if len(ignored) > 0 {
		query.Set("ignore", strings.Join(ignored, ","))
	}
	if beforeStop {
		query.Set("before_stop", "true")
	}
	r := request{path: strings.TrimSuffix("/v1/doctor?"+query.Encode(), "?"), noRoute: tooOld}
	return call(ctx, c, r, func(v *Diagnosis) bool { return len(v.Checks) > 0 })
}

// Keyring lists the gossip keys.
func (c *Client) Keyring(ctx context.Context) (admin.KeyList, Response, error) {
	return call(ctx, c, request{path: "/v1/keyring"}, func(v *admin.KeyList) bool { return v.Keys != nil })
}

// ChangeKeyring installs, uses or removes a gossip key on all nodes, and lists the keys afterwards.
func (c *Client) ChangeKeyring(ctx context.Context, change members.KeyChange, key string) (admin.KeyList, Response, error) {
	r := request{method: http.MethodPost, path: "/v1/keyring/" + string(change)}
	r.body, r.err = json.Marshal(map[string]string{"key": key})
	return call(ctx, c, r, func(v *admin.KeyList) bool { return v.Keys != nil })
}
