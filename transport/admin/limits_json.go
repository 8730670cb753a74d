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

// Limits is the answer to GET /v1/limits. In YAML it is a limits file. In JSON it has the same fields and
// some more.
type Limits struct {
	Limits []Limit `json:"limits" yaml:"limits"`
	// Dormant has the number of overrides that do not apply since their limit is gone or has another kind, by its name.
	Dormant map[string]int `json:"dormant,omitempty" yaml:"-"`
}

// A Limit is one limit with its overrides.
type Limit struct {
	Name      string `json:"name" yaml:"name"`
	Terms     `yaml:",inline"`
	OnFailure string          `json:"on_failure,omitempty" yaml:"on_failure,omitempty"`
	Identify  string          `json:"identify,omitempty" yaml:"identify,omitempty"`
	Secret    bool            `json:"secret,omitempty" yaml:"secret,omitempty"`
	Shadow    bool            `json:"shadow,omitempty" yaml:"shadow,omitempty"`
	MaxWait   string          `json:"max_wait,omitempty" yaml:"max_wait,omitempty"`
	Lockout   string          `json:"lockout,omitempty" yaml:"lockout,omitempty"`
	Plans     map[string]Plan `json:"plans,omitempty" yaml:"plans,omitempty"`
	PlanFrom  string          `json:"plan_from,omitempty" yaml:"plan_from,omitempty"`
	KeepUsage string          `json:"keep_usage,omitempty" yaml:"keep_usage,omitempty"`
	NotifyAt  []int           `json:"notify_at,omitempty" yaml:"notify_at,omitempty,flow"`
	Overrides []Override      `json:"overrides,omitempty" yaml:"overrides,omitempty"`
	Bans      []Layer         `json:"bans,omitempty" yaml:"-"`
	Grants    []Layer         `json:"grants,omitempty" yaml:"-"`
}

// A Layer is the ban or the grant of a key or a network.
type Layer struct {
	Key     string `json:"key"`
	Amount  int64  `json:"amount,omitempty"`  // of a grant, in tokens
	Expires string `json:"expires,omitempty"` // in RFC 3339; "" for never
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

// A Plan has the parameters of one tier of a limit.
type Plan struct {
	Rate       string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst      *int64 `json:"burst,omitempty" yaml:"burst,omitempty"`
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`
	Unlimited  bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`
}

// Then has the fields of the override that follows one which expires.
type Then struct {
	Plan      `yaml:",inline"`
	Name      string `json:"plan,omitempty" yaml:"plan,omitempty"` // of a plan, in place of parameters
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
}

// A Resumed is a temporary override that a shorter one hides at present.
type Resumed struct {
	Then
	Expires string `json:"expires"`
}

// An Override has the rate and the burst of one key, in place of those of the limit.
type Override struct {
	Key   string `json:"key" yaml:"key"`
	Terms `yaml:",inline"`
}

// Terms are the fields that limits and overrides have in common.
type Terms struct {
	Rate      string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst     *int64 `json:"burst,omitempty" yaml:"burst,omitempty"` // nil if unlimited, or if there is no rate
	Unlimited bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`

	// In place of rate and burst. An override has the time zone and the hold of its limit.
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Timezone   string `json:"timezone,omitempty" yaml:"timezone,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Hold       string `json:"hold,omitempty" yaml:"hold,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`

	Plan      string `json:"plan,omitempty" yaml:"plan,omitempty"` // of an override, in place of all of the above
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
	Expires   string `json:"expires,omitempty" yaml:"expires,omitempty"` // of an override, in RFC 3339
	Then      *Then  `json:"then,omitempty" yaml:"then,omitempty"`
	Expired   bool   `json:"expired,omitempty" yaml:"-"` // by the clock of the node that responds; only those of files stay listed
	// Resumes has the longer temporary overrides that apply, in this order, between Expires and Then.
	Resumes *[]Resumed `json:"resumes,omitempty" yaml:"-"`

	Version uint64 `json:"version" yaml:"-"`           // the edit with the highest one counts; 0 if there was none
	Origin  string `json:"origin" yaml:"-"`            // built-in, file or command
	Node    string `json:"node,omitempty" yaml:"-"`    // id of the node where the last edit was made
	Changed string `json:"changed,omitempty" yaml:"-"` // time of the last edit, by the clock of that node
	By      string `json:"by,omitempty" yaml:"-"`      // name of the token of who made it; "" without a token
}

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

// showLimits converts entries, in which each limit comes before its overrides.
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

// limitOf converts one entry, without overrides.
func limitOf(e *limits.Entry) Limit {
	l := Limit{Name: e.Limit, Terms: termsOf(e), OnFailure: e.OnFailure, Secret: e.Secret, Shadow: e.Shadow}
	if e.Identify != "" {
		l.Identify = "header:" + e.Identify
	}
	extra := e.Extras.Terms()
	l.KeepUsage = extra.KeepUsage
	l.MaxWait = extra.MaxWait
	l.Lockout = extra.Lockout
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

// readOnly are the members that responses have in addition to the fields of a limits file.
var readOnly = []string{"version", "origin", "node", "changed", "by", "expired", "dormant", "resumes", "bans", "grants", "dropped", "warnings"}

// withoutReadOnly removes the read-only members from a response that is sent back as a request. Every limit and override
// in a response has an origin. Any other body is returned as it is, so that the parser reports its unknown fields.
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

// stripObject returns a file, a limit or an override without its read-only members, and whether it has an origin at any
// level. It does not descend into plans, whose names are the user's. Order and duplicates stay, for the parser to judge.
func stripObject(object []byte) (stripped []byte, found bool) {
	d := json.NewDecoder(bytes.NewReader(object))
	if open, _ := d.Token(); open != json.Delim('{') {
		return object, false
	}
	var members [][]byte
	for d.More() { // no call fails, since the JSON is valid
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
