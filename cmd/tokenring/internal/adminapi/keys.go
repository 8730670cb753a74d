package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

// keyRequest returns a request about one key. The suffix follows the name of the limit in the path.
func keyRequest(method, limit, suffix, key string, who Customer) request {
	path := "/v1/keys/" + url.PathEscape(limit) + suffix + "?key=" + url.QueryEscape(key) + who.query()
	return request{method: method, path: path, err: cmp.Or(CheckLimitName(limit), CheckKey(key)), noRoute: tooOldToEdit}
}

// CheckKey returns an error if a text cannot be a key.
func CheckKey(key string) error {
	if len(key) > bucket.MaxKeyBytes { // probably a signed token, so it is not quoted
		return fmt.Errorf("a text of %d bytes is not a key: expected 1 to %d bytes of UTF-8, or its digest, %s",
			len(key), bucket.MaxKeyBytes, bucket.Digest(key))
	}
	if !limits.ValidKey(key) {
		return fmt.Errorf("%.64q is not a key: expected 1 to %d bytes of UTF-8", key, bucket.MaxKeyBytes)
	}
	return nil
}

// A KeyState is the admin port's response about a key. Durations are in milliseconds.
type KeyState struct {
	CheckResult
	Window      int64 `json:"window_ms"`
	LockedFor   int64 `json:"locked_for_ms"`
	ReservedFor int64 `json:"reserved_for_ms"`

	Ban         *admin.Layer `json:"ban"`
	Grant       *admin.Layer `json:"grant"`
	AnchorDay   int          `json:"anchor_day"`
	PlanUnknown bool         `json:"plan_unknown"`
	Rule        *AppliedRule `json:"rule"` // nil from an older node, and for a rule for Envoy
	Verdict     *KeyVerdict  `json:"verdict"`
	Restored
}

// An AppliedRule says which parameters apply to a key, and where they come from.
type AppliedRule struct {
	Parameters   string
	Shadow       bool
	Lockout      string
	MaxPause     string `json:"max_pause"`
	ColocateWith string `json:"colocate_with"`
	Limit        admin.Terms
	Override     *admin.Override
	PlanFrom     string `json:"plan_from"`
}

// A KeyVerdict is the node's summary of whether a key is allowed, with the commands that would change that.
type KeyVerdict struct {
	State    string
	Summary  string
	Until    time.Time
	Commands []string
	Effect   string
}

// Restored is what a reset or an unlock has done.
type Restored struct {
	Keys     *int  `json:"count"`    // how many keys had usage, a lockout or a pause; nil from an older node
	Unlocked int   `json:"unlocked"` // how many lockouts and pauses were ended
	Unpaused int   `json:"unpaused"`
	Erased   int64 `json:"erased"`
	Billed   bool  `json:"billed"`
	EditNotes
}

// Lockouts returns how many lockouts were ended.
func (r *Restored) Lockouts() int { return r.Unlocked - r.Unpaused }

// Key returns the state of a key, without consuming tokens.
func (c *Client) Key(ctx context.Context, limit, key string, who Customer) (KeyState, Response, error) {
	return c.callKey(ctx, keyRequest(http.MethodGet, limit, "", key, who), "")
}

// A RestoreOp is a way to unblock a key. Its value is the end of the route's path.
type RestoreOp string

const (
	Reset  RestoreOp = ""      // erases the usage, and ends a lockout or a pause
	Unlock RestoreOp = "/lock" // ends a lockout or a pause, and keeps the usage of a quota
)

// Restore resets or unlocks a key, and returns its state afterwards.
func (c *Client) Restore(ctx context.Context, op RestoreOp, limit, key string, who Customer) (KeyState, Response, error) {
	advice := ""
	if op == Unlock { // a retry may not help: an unlock clears reserved tokens only if it finds the key still paused
		advice = ". If a pause has ended but its reservations remain, use key reset"
	}
	return c.callKey(ctx, keyRequest(http.MethodDelete, limit, string(op), key, who), advice)
}

// callKey sends a request that returns the state of a key. If the bucket is unreachable, the error ends with the advice.
func (c *Client) callKey(ctx context.Context, r request, advice string) (KeyState, Response, error) {
	state, resp, err := callGuarded(ctx, c, r, (*KeyState).valid)
	if HasCode(err, "unavailable") || err == nil && state.Degraded {
		err = fmt.Errorf("%w%s", c.Unreachable(ctx, r.method != http.MethodGet), advice)
	}
	return state, resp, err
}

// Unreachable returns the error for a bucket that the node could not reach. It queries the ring for the cause: a node without
// partitions uses Redis. changes is true for a reset or an unlock, and adds that it may still take effect.
func (c *Client) Unreachable(ctx context.Context, changes bool) error {
	ring, _, err := c.Ring(ctx)
	if err == nil && len(ring.Partitions) == 0 {
		return fmt.Errorf("%s got no response from Redis, or Redis refuses writes: try again, or check Redis and the node's log", ring.Node)
	}
	if err == nil && ring.BelowMinNodes {
		return fmt.Errorf("%s reaches fewer members than --min-nodes, so it cannot read or change this key: see %s", ring.Node, c.Command("members"))
	}
	late := ""
	if changes {
		late = ", and may still apply a reset or unlock"
	}
	return fmt.Errorf("the owner of this key did not respond in time%s: try again, or see %s", late, c.Command("members"))
}

// RestoreAll resets or unlocks every key of a limit.
func (c *Client) RestoreAll(ctx context.Context, op RestoreOp, limit string) (Restored, Response, error) {
	path := "/v1/keys/" + url.PathEscape(limit) + string(op) + "?all=true"
	r := request{method: http.MethodDelete, path: path, err: CheckLimitName(limit), noRoute: tooOldToEdit}
	r.extraTime = time.Hour // there may be millions of keys
	result, resp, err := callGuarded(ctx, c, r, func(v *Restored) bool { return v.Keys != nil })
	if RejectsField(err, "key") { // a node that does not know all=true requires a key
		err = fmt.Errorf(tooOldForAll, c.Addr)
	}
	return result, resp, err
}

// A KeyLookup is the admin port's response about a key under all limits.
type KeyLookup struct {
	Verdict  *KeyVerdict
	DeniedBy []string `json:"denied_by"`
	Limits   []KeyState
	Unknown  []string
	Complete bool
}

// LookUpKey returns the state of a key under all limits.
func (c *Client) LookUpKey(ctx context.Context, key string, who Customer) (KeyLookup, Response, error) {
	r := request{path: "/v1/keys?key=" + url.QueryEscape(key) + who.query(), err: CheckKey(key), noRoute: tooOld}
	return call(ctx, c, r, func(v *KeyLookup) bool { return v.Verdict != nil })
}

// An EditedLayer is a ban or a grant after an edit.
type EditedLayer struct {
	admin.Layer
	EditNotes
}

// PutLayer sets a ban or a grant. kind is limits.Ban or limits.Grant.
func (c *Client) PutLayer(ctx context.Context, kind, limit, key string, fields map[string]string) (EditedLayer, Response, error) {
	r := keyRequest(http.MethodPut, limit, "/"+kind, key, Customer{})
	r.body, _ = json.Marshal(fields) // cannot fail for this type
	return call(ctx, c, r, func(v *EditedLayer) bool { return v.Key != "" })
}

// DeleteLayer removes a ban or a grant.
func (c *Client) DeleteLayer(ctx context.Context, kind, limit, key string) (Deletion, Response, error) {
	return call(ctx, c, keyRequest(http.MethodDelete, limit, "/"+kind, key, Customer{}), func(v *Deletion) bool { return v.Key != "" })
}
