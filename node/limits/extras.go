package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"unique"
	"weak"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// ExtraTerms are the less common fields of an entry: plans, billing, expiry, reservations, lockouts, bans and grants.
type ExtraTerms struct {
	// Fields of limits.
	Plans     string `json:"plans,omitempty"`     // a JSON object; see ParsePlans
	PlanFrom  string `json:"plan_from,omitempty"` // canonical name of the header in which gateways send the plan
	KeepUsage string `json:"keep_usage,omitempty"`
	MaxWait   string `json:"max_wait,omitempty"`
	Lockout   string `json:"lockout,omitempty"`
	NotifyAt  string `json:"notify_at,omitempty"` // a JSON list of percentages, sorted

	AnchorDay int64 `json:"anchor_day,omitempty"`

	// Fields of overrides. AnchorDay is valid for both limits and overrides.
	Plan     string `json:"plan,omitempty"`
	Expires  string `json:"expires,omitempty"`  // RFC 3339, in UTC
	Then     string `json:"then,omitempty"`     // the override that applies after the expiry, as a JSON object
	Inherits bool   `json:"inherits,omitempty"` // the override has no parameters of its own, and uses those of its limit or plan

	// Fields of bans, grants (extra quota for a key) and temporary overrides, which also use Expires.
	Layer     string `json:"layer,omitempty"`      // Ban, Grant, or "boost" for temporary overrides
	Grant     int64  `json:"grant,omitempty"`      // tokens that a grant adds to the quota
	Boosts    string `json:"boosts,omitempty"`     // temporary overrides as a JSON list of Terms; see also Terms.Resumed
	KeptUntil int64  `json:"kept_until,omitempty"` // Unix seconds at which nodes may discard the entry; 0 for never

	// Further fields of limits.
	MaxPause     string `json:"max_pause,omitempty"`
	ColocateWith string `json:"colocate_with,omitempty"` // the name of another limit
}

// Extras holds ExtraTerms in a single pointer, so that overrides without any, of which there may be a million, stay
// small. It can be compared with ==.
type Extras struct{ handle unique.Handle[parsedExtras] }

// parsedExtras is ExtraTerms with its text fields parsed. Readers use the accessors of Extras, which return no errors,
// since Entry.validate or the file parser has already rejected invalid text. The original text is kept too, because
// nodes hash it and must pass it on unchanged.
type parsedExtras struct {
	plans        *parsed[map[string]Spec]
	keepUsage    *parsed[time.Duration]
	maxWait      *parsed[time.Duration]
	lockout      *parsed[time.Duration]
	maxPause     *parsed[time.Duration]
	colocateWith *parsed[string]
	notifyAt     *parsed[[]int]
	then         *parsed[Terms]

	// Expiry times differ from key to key, so they are stored inline instead of in a shared value.
	expires      string
	expiresNanos int64 // Unix nanoseconds, or 0 if expires is empty
	badExpires   bool  // expires is not a valid time

	inherits              bool
	planFrom, plan, layer string
	anchorDay             int64
	grant                 int64
	keptUntil             int64

	// boosts stays JSON, since a parsed copy would make each temporary override much larger. Checks never decode it:
	// they use the rules in layer.boosts.
	boosts string
}

// validateValues validates plan_from, plan, anchor_day, `expires`, `then`, max_pause and colocate_with, each
// without regard to other fields.
func (x *parsedExtras) validateValues() error {
	switch {
	case x.planFrom != "" && input.HeaderName(x.planFrom) != nil:
		return fmt.Errorf("plan_from: %s is not the name of a header", quote(x.planFrom))
	case x.plan != "" && !ValidName(x.plan):
		return fmt.Errorf("plan: %s is not a name: %s", quote(x.plan), nameAllowed)
	case x.anchorDay < 0 || x.anchorDay > bucket.MaxAnchorDay:
		return fmt.Errorf("anchor_day: %d is out of range: %s", x.anchorDay, AnchorDaysAllowed)
	case x.badExpires:
		_, err := ParseExpires(x.expires)
		return err
	}
	return cmp.Or(x.then.Err(), x.maxPause.Err(), x.colocateWith.Err())
}

// extrasOf parses and interns x. All Extras are created here, whether they come from a file, a command, another node
// or a journal. A parse error is kept with its field, for Entry.validate to report.
func extrasOf(x ExtraTerms) Extras {
	if x == (ExtraTerms{}) {
		return Extras{}
	}
	p := parsedExtras{
		plans:        parsePlansOnce(x.Plans),
		keepUsage:    parseOnce("keep_usage", x.KeepUsage, parseKeep),
		maxWait:      parseOnce("max_wait", x.MaxWait, parseMaxWait),
		lockout:      parseOnce("lockout", x.Lockout, parseLockout),
		maxPause:     parseOnce("max_pause", x.MaxPause, parseMaxPause),
		colocateWith: parseOnce("colocate_with", x.ColocateWith, parseColocateWith),
		notifyAt:     parseOnce("notify_at", x.NotifyAt, parseNotifyAt),
		then:         parseOnce("then", x.Then, readThen),
		expires:      x.Expires,
		inherits:     x.Inherits,
		planFrom:     x.PlanFrom,
		plan:         x.Plan,
		layer:        x.Layer,
		anchorDay:    x.AnchorDay,
		grant:        x.Grant,
		keptUntil:    x.KeptUntil,
		boosts:       x.Boosts,
	}
	if x.Expires != "" {
		at, err := ParseExpires(x.Expires)
		p.expiresNanos = at.UnixNano()
		p.badExpires = err != nil
	}
	return Extras{unique.Make(p)}
}

// fields returns the parsed fields, which are all zero for the zero Extras.
func (e Extras) fields() parsedExtras {
	if e == (Extras{}) {
		return parsedExtras{}
	}
	return e.handle.Value()
}

// Terms returns the fields in the text form in which they are stored and sent.
func (e Extras) Terms() ExtraTerms {
	if e == (Extras{}) {
		return ExtraTerms{}
	}
	p := e.handle.Value()
	return ExtraTerms{
		Plans:        p.plans.Text(),
		PlanFrom:     p.planFrom,
		KeepUsage:    p.keepUsage.Text(),
		MaxWait:      p.maxWait.Text(),
		Lockout:      p.lockout.Text(),
		NotifyAt:     p.notifyAt.Text(),
		AnchorDay:    p.anchorDay,
		Plan:         p.plan,
		Expires:      p.expires,
		Then:         p.then.Text(),
		Inherits:     p.inherits,
		Layer:        p.layer,
		Grant:        p.grant,
		Boosts:       p.boosts,
		KeptUntil:    p.keptUntil,
		MaxPause:     p.maxPause.Text(),
		ColocateWith: p.colocateWith.Text(),
	}
}

// MarshalJSON encodes the fields as ExtraTerms.
func (e Extras) MarshalJSON() ([]byte, error) { return json.Marshal(e.Terms()) }

// UnmarshalJSON decodes ExtraTerms.
func (e *Extras) UnmarshalJSON(data []byte) error {
	var x ExtraTerms
	err := json.Unmarshal(data, &x)
	*e = extrasOf(x)
	return err
}

// plans returns the plans of a limit by name, or nil. The map is shared, so the caller must not modify it.
func (e Extras) plans() map[string]Spec { return e.fields().plans.Value() }

// copyOfPlans is like plans, but returns a non-nil map that the caller may modify.
func (e Extras) copyOfPlans() map[string]Spec {
	plans := map[string]Spec{}
	maps.Copy(plans, e.plans())
	return plans
}

// options returns the max_wait and the lockout of a limit.
func (e Extras) options() bucket.Options {
	p := e.fields()
	if p.maxWait.Err() != nil {
		return bucket.Options{}
	}
	return bucket.Options{MaxWait: p.maxWait.Value(), Lockout: p.lockout.Value()}
}

// expiry returns when an override, a ban or a grant expires, in Unix nanoseconds, or 0 if it never does.
func (e Extras) expiry() int64 { return e.fields().expiresNanos }

// keptUntil returns when nodes may discard an expired ban, grant or temporary override, in Unix nanoseconds.
func (e Extras) keptUntil() int64 {
	seconds := e.fields().keptUntil
	if seconds == 0 {
		return forever
	}
	return seconds * int64(time.Second)
}

// boosts returns the temporary overrides in ExtraTerms.Boosts that have not expired by the given Unix time in
// nanoseconds. The caller may modify the slice.
func (e Extras) boosts(at int64) (all []Terms) {
	if text := e.fields().boosts; text != "" {
		_ = json.Unmarshal([]byte(text), &all) // cannot fail, since validateBoosts has accepted the text
	}
	return slices.DeleteFunc(all, func(t Terms) bool { return t.Expired(time.Unix(0, at)) })
}

// inherits reports whether an override has no parameters of its own, and uses those of its limit or plan.
func (t *Terms) inherits() bool { return t.Extras.fields().inherits }

// Expired reports whether an override, a ban or a grant has expired by the time now.
func (t *Terms) Expired(now time.Time) bool {
	at := t.Extras.expiry()
	return at != 0 && at <= now.UnixNano()
}

// Expiry returns when an override, a ban or a grant expires, or the zero time if it never does.
func (t *Terms) Expiry() (at time.Time) {
	if nanos := t.Extras.expiry(); nanos != 0 {
		at = time.Unix(0, nanos)
	}
	return at
}

// describe returns one phrase for each field that is set, for Entry.Describe.
func (e Extras) describe() (parts []string) {
	x, plans := e.Terms(), e.plans()
	for _, name := range slices.Sorted(maps.Keys(plans)) {
		t, _ := plans[name].terms() // planTerms has validated each plan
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
	if x.MaxPause != "" {
		parts = append(parts, "max_pause "+x.MaxPause)
	}
	if x.ColocateWith != "" {
		parts = append(parts, "colocate_with "+x.ColocateWith)
	}
	if x.Expires != "" {
		parts = append(parts, "expires "+x.Expires)
	}
	for _, t := range e.boosts(0) {
		parts = append(parts, "resumes ("+(&Entry{Terms: t}).Describe()+")")
	}
	if x.Then != "" {
		parts = append(parts, "then "+x.Then)
	}
	return parts
}

// thenAllowed ends an error about the field `then`. A key has only one override, so a temporary one names in `then` the
// override that applies after it expires. Otherwise a temporary change would end the key's plan.
const thenAllowed = "expected the fields of the override that follows, such as {plan: pro}"

// thenFields are the fields that are valid inside `then`, the override that follows a temporary one.
var thenFields = append(FieldNames(InPlan), "plan", "anchor_day")

// readThen parses the JSON in ExtraTerms.Then, which has the override that applies after a temporary one expires.
func readThen(text string) (t Terms, err error) {
	var s Spec
	if err := json.Unmarshal([]byte(text), &s); err != nil || s == (Spec{}) {
		return Terms{}, errors.New("then: " + thenAllowed)
	}
	x := ExtraTerms{Inherits: s.Amount == Amount{}}
	if !x.Inherits {
		t, err = s.terms()
		if err != nil {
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

// thenTerms returns the override that takes effect when this one expires, or nil. The caller must not modify it.
func (t *Terms) thenTerms() *Terms {
	if then := t.Extras.fields().then; then != nil {
		return &then.value
	}
	return nil
}

// activeAt returns the terms of an override that apply at a given time: its own until it expires, and afterwards those
// of the override that follows it (field `then`), if their kind fits the limit parent. It returns nil if none apply.
func (t *Terms) activeAt(at time.Time, parent *Terms) *Terms {
	if !t.Expired(at) {
		return t
	}
	if then := t.thenTerms(); then != nil && then.fits(parent) {
		return then
	}
	return nil
}

// split returns the temporary and the permanent part of an override. temporary is nil if the override has no expiry or
// has expired. permanent is nil if it has an expiry and no override follows it. The caller must not modify either.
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

// A parsed is the text of a field together with the result of parsing it. It is immutable. A nil *parsed stands for an
// empty field.
type parsed[T any] struct {
	text  string
	value T
	err   error
}

// Text returns the original text.
func (p *parsed[T]) Text() string {
	if p == nil {
		return ""
	}
	return p.text
}

// Value returns the parsed value, or the zero value if the field is empty or invalid.
func (p *parsed[T]) Value() (value T) {
	if p == nil {
		return value
	}
	return p.value
}

// Err returns the parse error, or nil if the field is valid or empty.
func (p *parsed[T]) Err() error {
	if p == nil {
		return nil
	}
	return p.err
}

// parsedTexts maps a fieldText to a weak pointer to its parsed value. An entry is removed when nothing uses the value.
var parsedTexts sync.Map

type fieldText struct{ field, text string }

// parseOnce parses the text of a field, or returns the earlier result if that is still in use. Equal texts therefore
// have equal pointers, which keeps Extras comparable with == although parsed values include maps and slices. All calls
// for one field must pass the same parse function.
func parseOnce[T any](field, text string, parse func(string) (T, error)) *parsed[T] {
	if text == "" {
		return nil
	}
	for {
		stored, found := parsedTexts.Load(fieldText{field, text})
		if found {
			if p := stored.(weak.Pointer[parsed[T]]).Value(); p != nil {
				return p
			}
			parsedTexts.CompareAndDelete(fieldText{field, text}, stored) // garbage-collected, but not yet cleaned up
		}
		p := &parsed[T]{text: strings.Clone(text)} // the text may be a slice of a large message
		p.value, p.err = parse(p.text)
		entry := parsedEntry{fieldText{field, p.text}, weak.Make(p)}
		_, lostRace := parsedTexts.LoadOrStore(entry.key, entry.pointer)
		if !lostRace {
			runtime.AddCleanup(p, parsedEntry.remove, entry)
			return p
		}
	}
}

// A parsedEntry is an entry of parsedTexts.
type parsedEntry struct {
	key     fieldText
	pointer any // a weak.Pointer
}

// remove deletes the entry, unless the text has been parsed again in the meantime.
func (e parsedEntry) remove() { parsedTexts.CompareAndDelete(e.key, e.pointer) }
