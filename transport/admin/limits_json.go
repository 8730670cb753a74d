package admin

import (
	"bytes"
	"encoding/json"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// Limits is the response to GET /v1/limits. Encoded as YAML, it is a limits file. Its JSON has the same fields, and
// some read-only ones.
type Limits struct {
	Limits []Limit `json:"limits" yaml:"limits"`
	// Dormant counts, by limit name, the overrides that are kept but do not apply, because their limit was deleted or
	// has changed its kind.
	Dormant map[string]int `json:"dormant,omitempty" yaml:"-"`
}

// A Limit is one limit with its overrides.
type Limit struct {
	Name         string `json:"name" yaml:"name"`
	Terms        `yaml:",inline"`
	OnFailure    string          `json:"on_failure,omitempty" yaml:"on_failure,omitempty"`
	Identify     string          `json:"identify,omitempty" yaml:"identify,omitempty"`
	Secret       bool            `json:"secret,omitempty" yaml:"secret,omitempty"`
	Shadow       bool            `json:"shadow,omitempty" yaml:"shadow,omitempty"`
	MaxWait      string          `json:"max_wait,omitempty" yaml:"max_wait,omitempty"`
	Lockout      string          `json:"lockout,omitempty" yaml:"lockout,omitempty"`
	MaxPause     string          `json:"max_pause,omitempty" yaml:"max_pause,omitempty"`
	ColocateWith string          `json:"colocate_with,omitempty" yaml:"colocate_with,omitempty"`
	Plans        map[string]Plan `json:"plans,omitempty" yaml:"plans,omitempty"`
	PlanFrom     string          `json:"plan_from,omitempty" yaml:"plan_from,omitempty"`
	KeepUsage    string          `json:"keep_usage,omitempty" yaml:"keep_usage,omitempty"`
	NotifyAt     []int           `json:"notify_at,omitempty" yaml:"notify_at,omitempty,flow"`
	Overrides    []Override      `json:"overrides,omitempty" yaml:"overrides,omitempty"`
	Bans         []Layer         `json:"bans,omitempty" yaml:"-"`
	Grants       []Layer         `json:"grants,omitempty" yaml:"-"`
}

// A Layer is a ban, or a grant of extra quota, for a key or a network.
type Layer struct {
	Key     string `json:"key"`
	Amount  int64  `json:"amount,omitempty"`  // the tokens that a grant adds to the key's quota; 0 for a ban
	Expires string `json:"expires,omitempty"` // in RFC 3339; "" if it never expires
	Changed string `json:"changed,omitempty"`
	By      string `json:"by,omitempty"`
}

func layerOf(e *limits.Entry) Layer {
	t := termsOf(e)
	return Layer{Key: e.Key, Amount: e.Extras.Terms().Grant, Expires: t.Expires, Changed: t.Changed, By: t.By}
}

// withBansAndGrants adds the bans and grants of each limit.
func (all Limits) withBansAndGrants(set *limits.Set) Limits {
	for i := range all.Limits {
		all.Limits[i].addBansAndGrants(set)
	}
	return all
}

func (l *Limit) addBansAndGrants(set *limits.Set) {
	for _, e := range set.Layers(l.Name, limits.Ban) {
		l.Bans = append(l.Bans, layerOf(e))
	}
	for _, e := range set.Layers(l.Name, limits.Grant) {
		l.Grants = append(l.Grants, layerOf(e))
	}
}

// A Plan is a named set of parameters of a limit, such as "free" or "pro", that a check or an override can select.
type Plan struct {
	Rate       string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst      *int64 `json:"burst,omitempty" yaml:"burst,omitempty"`
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`
	Unlimited  bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`
}

// Then is the permanent override that takes effect when a temporary override expires.
type Then struct {
	Plan      `yaml:",inline"`
	Name      string `json:"plan,omitempty" yaml:"plan,omitempty"` // the name of a plan, used instead of explicit parameters
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
}

// A Resumed is a temporary override that does not apply now, because the same key has another one that expires sooner.
// It applies again after that one has expired.
type Resumed struct {
	Then
	Expires string `json:"expires"`
}

// An Override replaces the parameters of a limit for one key.
type Override struct {
	Key   string `json:"key" yaml:"key"`
	Terms `yaml:",inline"`
}

// Terms are the fields that limits and overrides have in common.
type Terms struct {
	Rate      string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst     *int64 `json:"burst,omitempty" yaml:"burst,omitempty"` // nil if unlimited, or if there is no rate
	Unlimited bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`

	// Quotas, concurrency limits and sliding windows have these parameters instead of Rate and Burst. An override
	// inherits Timezone and Hold from its limit.
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Timezone   string `json:"timezone,omitempty" yaml:"timezone,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Hold       string `json:"hold,omitempty" yaml:"hold,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`

	Plan      string `json:"plan,omitempty" yaml:"plan,omitempty"` // only in an override: a plan to use instead of explicit parameters
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
	Expires   string `json:"expires,omitempty" yaml:"expires,omitempty"` // when a temporary override ends, in RFC 3339
	Then      *Then  `json:"then,omitempty" yaml:"then,omitempty"`
	Expired   bool   `json:"expired,omitempty" yaml:"-"` // Expires has passed by this node's clock; such an override stays listed only if it is from the limits file
	// Resumes lists longer temporary overrides of the same key. Once this override has expired, they apply in this
	// order, followed by the permanent override in the field Then.
	Resumes *[]Resumed `json:"resumes,omitempty" yaml:"-"`

	Version uint64 `json:"version" yaml:"-"`           // orders edits: the highest version wins; 0 if never edited
	Origin  string `json:"origin" yaml:"-"`            // where the entry comes from: built-in, file or command
	Node    string `json:"node,omitempty" yaml:"-"`    // id of the node where the last edit was made
	Changed string `json:"changed,omitempty" yaml:"-"` // time of the last edit, by the clock of Node
	By      string `json:"by,omitempty" yaml:"-"`      // name of the access token that made the last edit; "" without a token
}

// termsOf converts the fields that limits and overrides share from their stored form to that of the API.
func termsOf(e *limits.Entry) Terms {
	extra := e.Extras.Terms()
	t := Terms{
		Plan: extra.Plan, AnchorDay: extra.AnchorDay, Expires: extra.Expires, Expired: extra.Expires != "" && e.Expired(time.Now()),
		Version: e.Version, Origin: e.Origin, Node: e.Node, By: e.By,
	}
	if !extra.Inherits {
		t.Rate = e.Rate
		t.Unlimited = e.Unlimited
		t.Quota = e.Quota
		t.Timezone = e.Timezone
		t.Concurrent = e.Concurrent
		t.Hold = e.Hold
		t.Window = e.Window
		isRate := !e.Unlimited && e.Quota == "" && e.Concurrent == 0 && e.Window == ""
		if isRate {
			t.Burst = &e.Burst
		}
	}
	if extra.Then != "" {
		t.Then = new(Then)
		decodeStored(e, "then", extra.Then, t.Then)
	}
	if extra.Boosts != "" {
		t.Resumes = new([]Resumed)
		for _, later := range e.Resumed() {
			r := termsOf(&limits.Entry{Terms: later})
			then := Then{Plan{r.Rate, r.Burst, r.Quota, r.Concurrent, r.Window, r.Unlimited}, r.Plan, r.AnchorDay}
			*t.Resumes = append(*t.Resumes, Resumed{then, r.Expires})
		}
	}
	if e.Time != 0 {
		t.Changed = time.Unix(e.Time, 0).UTC().Format(time.RFC3339)
	}
	return t
}

// showLimits converts stored entries to the form of the API. In entries, each limit must come directly before its
// overrides.
func showLimits(entries iter.Seq[*limits.Entry]) Limits {
	all := Limits{Limits: []Limit{}}
	for e := range entries {
		if e.Key != "" {
			l := &all.Limits[len(all.Limits)-1]
			l.Overrides = append(l.Overrides, Override{Key: e.Key, Terms: termsOf(e)})
			continue
		}
		all.Limits = append(all.Limits, limitOf(e))
	}
	return all
}

// limitOf converts one stored entry to the form of the API, without adding its overrides.
func limitOf(e *limits.Entry) Limit {
	l := Limit{Name: e.Limit, Terms: termsOf(e), OnFailure: e.OnFailure, Secret: e.Secret, Shadow: e.Shadow}
	if e.Identify != "" {
		l.Identify = "header:" + e.Identify
	}
	extra := e.Extras.Terms()
	l.KeepUsage = extra.KeepUsage
	l.MaxWait = extra.MaxWait
	l.Lockout = extra.Lockout
	l.MaxPause = extra.MaxPause
	l.ColocateWith = extra.ColocateWith
	if extra.PlanFrom != "" {
		l.PlanFrom = "header:" + extra.PlanFrom
	}
	if extra.Plans != "" {
		decodeStored(e, "plans", extra.Plans, &l.Plans)
	}
	if extra.NotifyAt != "" {
		decodeStored(e, "notify_at", extra.NotifyAt, &l.NotifyAt)
	}
	return l
}

// decodeStored decodes a field that the registry stores as JSON text. The text cannot be passed on as it is, since
// the exported response types have typed fields. The registry has validated it, so a failure is a bug. It is logged and
// not returned, so that one bad entry does not make every limit unreadable.
func decodeStored(e *limits.Entry, field, text string, into any) {
	if err := json.Unmarshal([]byte(text), into); err != nil {
		slog.Error("a stored field of a limit cannot be decoded, so the admin API shows it incompletely",
			"limit", e.Limit, "field", field, "error", err)
	}
}

// readOnly lists the JSON fields that responses have, but that a limits file does not allow.
var readOnly = []string{"version", "origin", "node", "changed", "by", "expired", "dormant", "resumes", "bans", "grants", "dropped", "warnings"}

// withoutReadOnly lets clients send a response back as a request, by removing its read-only fields. It recognizes a
// response by the field "origin", which each of its limits and overrides has. Any other body is returned unchanged, so
// that the parser reports its unknown fields.
func withoutReadOnly(body []byte) []byte {
	if !bytes.Contains(body, []byte(`"origin"`)) || !json.Valid(body) {
		return body
	}
	stripped, found := stripObject(body)
	if !found {
		return body
	}
	return stripped
}

// stripObject removes the read-only fields from the JSON of a limits file, a limit or an override. It also reports
// whether it found "origin" at any level. It does not descend into the field "plans", since a user may name a plan like
// a read-only field. It keeps the order of fields and any duplicates, so that the parser can report those.
func stripObject(object []byte) (stripped []byte, found bool) {
	d := json.NewDecoder(bytes.NewReader(object))
	if open, _ := d.Token(); open != json.Delim('{') {
		return object, false
	}
	var members [][]byte
	for d.More() { // no call of the decoder fails, since the JSON is valid
		token, _ := d.Token()
		name, _ := token.(string)
		var value json.RawMessage
		_ = d.Decode(&value)
		found = found || name == "origin"
		if slices.Contains(readOnly, name) {
			continue
		}
		var list []json.RawMessage
		mayNest := name == "limits" || name == "overrides"
		if mayNest && json.Unmarshal(value, &list) == nil && list != nil {
			items := make([][]byte, len(list))
			for i := range list {
				item, inside := stripObject(list[i])
				items[i] = item
				found = found || inside
			}
			value = enclose('[', items, ']')
		}
		quoted, _ := json.Marshal(name)
		members = append(members, slices.Concat(quoted, []byte(":"), value))
	}
	return enclose('{', members, '}'), found
}

func enclose(open byte, parts [][]byte, end byte) []byte {
	return slices.Concat([]byte{open}, bytes.Join(parts, []byte(",")), []byte{end})
}
