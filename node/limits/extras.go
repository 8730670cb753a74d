package limits

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket"
)

// ExtraTerms are the terms for plans, billing, expiry, reservations and lockouts.
type ExtraTerms struct {
	// Of limits:
	Plans     string `json:"plans,omitempty"`     // see ParsePlans
	PlanFrom  string `json:"plan_from,omitempty"` // canonical name of a header
	KeepUsage string `json:"keep_usage,omitempty"`
	MaxWait   string `json:"max_wait,omitempty"`
	Lockout   string `json:"lockout,omitempty"`
	NotifyAt  string `json:"notify_at,omitempty"` // a JSON list of percentages, sorted

	AnchorDay int64 `json:"anchor_day,omitempty"`

	// Of overrides:
	Plan     string `json:"plan,omitempty"`
	Expires  string `json:"expires,omitempty"`  // RFC 3339, in UTC
	Then     string `json:"then,omitempty"`     // see Spec.Then
	Inherits bool   `json:"inherits,omitempty"` // the override has no numbers of its own

	// Of layers, which have Expires too:
	Layer     string `json:"layer,omitempty"`      // Ban, Grant or a boost
	Grant     int64  `json:"grant,omitempty"`      // tokens
	Boosts    string `json:"boosts,omitempty"`     // a JSON list of Terms; in an override, see Terms.Resumed
	KeptUntil int64  `json:"kept_until,omitempty"` // Unix seconds at which the layer can be forgotten; 0 for never
}

// Extras holds ExtraTerms in one word, since a million overrides may have none. It can be compared with ==.
type Extras struct{ terms unique.Handle[ExtraTerms] }

func extrasOf(x ExtraTerms) Extras {
	if x == (ExtraTerms{}) {
		return Extras{}
	}
	return Extras{unique.Make(x)}
}

// Terms returns what e holds.
func (e Extras) Terms() ExtraTerms {
	if e == (Extras{}) {
		return ExtraTerms{}
	}
	return e.terms.Value()
}

// MarshalJSON writes the terms.
func (e Extras) MarshalJSON() ([]byte, error) { return json.Marshal(e.Terms()) }

// UnmarshalJSON reads the terms.
func (e *Extras) UnmarshalJSON(data []byte) error {
	var x ExtraTerms
	err := json.Unmarshal(data, &x)
	*e = extrasOf(x)
	return err
}

func (t *Terms) inherits() bool { return t.Extras.Terms().Inherits }

// Expired reports whether an override has stopped applying by a time.
func (t *Terms) Expired(now time.Time) bool {
	at := t.Extras.Terms().expiry()
	return at != 0 && at <= now.UnixNano()
}

// Expiry returns when an override or a layer stops applying, or the zero time.
func (t *Terms) Expiry() (at time.Time) {
	if nanos := t.Extras.Terms().expiry(); nanos != 0 {
		at = time.Unix(0, nanos)
	}
	return at
}

// expiry returns Expires in Unix nanoseconds, or 0.
func (x ExtraTerms) expiry() int64 {
	if x.Expires == "" {
		return 0
	}
	at, _ := ParseExpires(x.Expires) // entries are validated when they are read
	return at.UnixNano()
}

func (x ExtraTerms) describe() (parts []string) {
	plans, _ := ParsePlans(x.Plans)
	for _, name := range slices.Sorted(maps.Keys(plans)) {
		t, _ := plans[name].terms()
		parts = append(parts, fmt.Sprintf("plan %s (%v)", name, &t))
	}
	if x.PlanFrom != "" {
		parts = append(parts, "plan_from header:"+x.PlanFrom)
	}
	if x.AnchorDay != 0 {
		parts = append(parts, fmt.Sprint("anchor_day ", x.AnchorDay))
	}
	if x.KeepUsage != "" {
		parts = append(parts, "keep_usage "+x.KeepUsage)
	}
	if x.NotifyAt != "" {
		parts = append(parts, "notify_at "+x.NotifyAt)
	}
	if x.MaxWait != "" {
		parts = append(parts, "max_wait "+x.MaxWait)
	}
	if x.Lockout != "" {
		parts = append(parts, "lockout "+x.Lockout)
	}
	if x.Expires != "" {
		parts = append(parts, "expires "+x.Expires)
	}
	for _, t := range x.boosts(0) {
		parts = append(parts, "resumes ("+(&Entry{Terms: t}).Describe()+")")
	}
	if x.Then != "" {
		parts = append(parts, "then "+x.Then)
	}
	return parts
}

func (x ExtraTerms) options() (o bucket.Options, err error) {
	if x.MaxWait != "" {
		o.MaxWait, err = parseMaxWait(x.MaxWait)
	}
	if x.Lockout != "" && err == nil {
		o.Lockout, err = parseLockout(x.Lockout)
	}
	return o, err
}

// A key has one override. So that a temporary boost or ban does not end its plan, an override that expires can name the
// terms that follow it.

const thenAllowed = "expected the fields of the override that follows, such as {plan: pro}"

var thenFields = append(FieldNames(InPlan), "plan", "anchor_day")

// readThen returns the terms in ExtraTerms.Then.
func readThen(text string) (t Terms, err error) {
	var s Spec
	if err := json.Unmarshal([]byte(text), &s); err != nil || s == (Spec{}) {
		return Terms{}, errors.New("then: " + thenAllowed)
	}
	x := ExtraTerms{Inherits: s.Amount == Amount{}}
	if !x.Inherits {
		if t, err = s.terms(); err != nil {
			return Terms{}, fmt.Errorf("then: %w", err)
		}
	}
	if s.Plan != nil {
		x.Plan = *s.Plan
	}
	if s.AnchorDay != nil {
		x.AnchorDay = *s.AnchorDay
	}
	t.Extras = extrasOf(x)
	return t, nil
}

// thenTerms returns the terms that follow an override, or nil.
func (t *Terms) thenTerms() *Terms {
	if text := t.Extras.Terms().Then; text != "" {
		then, _ := readThen(text) // entries are validated when they are read
		return &then
	}
	return nil
}

// activeAt returns the terms of an override that apply at a time under a limit, or nil if there are none.
func (t *Terms) activeAt(at time.Time, parent *Terms) *Terms {
	if !t.Expired(at) {
		return t
	}
	if then := t.thenTerms(); then != nil && then.fits(parent) {
		return then
	}
	return nil
}

// split returns the temporary and the permanent part of an override at a time, or nil.
func (t *Terms) split(now time.Time) (temporary, permanent *Terms) {
	x := t.Extras.Terms()
	if x.Expires == "" {
		return nil, t
	}
	if !t.Expired(now) {
		temporary = new(*t)
		x.Then, x.Boosts = "", ""
		temporary.Extras = extrasOf(x)
	}
	return temporary, t.thenTerms()
}

// sameExceptExpiry reports whether two overrides differ at most in their expiry.
func sameExceptExpiry(a, b Terms) bool {
	x, y := a.Extras.Terms(), b.Extras.Terms()
	x.Expires, y.Expires = "", ""
	a.Extras, b.Extras = extrasOf(x), extrasOf(y)
	return a == b
}
