package limits

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A Spec has the fields of a limit or an override as they were written, before validation. Fields that were left out
// are nil or false. Its JSON is the body of a PUT to the admin API.
type Spec struct {
	Amount
	OnFailure *string
	Identify  *string
	Secret    bool
	Shadow    bool
	MaxWait   *string
	Lockout   *string

	MaxPause     *string
	ColocateWith *string // the name of another limit

	Plans     *string // a JSON object; see ParsePlans
	PlanFrom  *string
	KeepUsage *string
	NotifyAt  *string // percentages, separated by commas or as a JSON list
	AnchorDay *int64
	Plan      *string
	Expires   *string
	Then      *string // the override that applies after Expires, as a JSON object
}

// A Value points to one field of a Spec. Exactly one of the pointers is set, which gives the type of the field.
type Value struct {
	Text   **string
	Number **int64
	Switch *bool
	JSON   bool // the text is a JSON object or list
}

// Given reports whether the field has a value. A boolean that is false counts as absent.
func (v Value) Given() bool {
	hasText := v.Text != nil && *v.Text != nil
	hasNumber := v.Number != nil && *v.Number != nil
	isOn := v.Switch != nil && *v.Switch
	return hasText || hasNumber || isOn
}

// Set copies the value of from, which must point to the same field of another Spec.
func (v Value) Set(from Value) {
	switch {
	case v.Text != nil:
		*v.Text = *from.Text
	case v.Number != nil:
		*v.Number = *from.Number
	default:
		*v.Switch = *from.Switch
	}
}

// Clear removes the value.
func (v Value) Clear() {
	var (
		text   *string
		number *int64
		off    bool
	)
	v.Set(Value{Text: &text, Number: &number, Switch: &off})
}

// String returns the value without quotes, or "" if there is none.
func (v Value) String() string {
	switch {
	case !v.Given():
		return ""
	case v.Text != nil:
		return **v.Text
	case v.Number != nil:
		return strconv.FormatInt(**v.Number, 10)
	}
	return "true"
}

// target returns whichever pointer is set, as an argument for json.Marshal or json.Unmarshal.
func (v Value) target() any {
	switch {
	case v.Text != nil:
		return v.Text
	case v.Number != nil:
		return v.Number
	}
	return v.Switch
}

// Canonical returns the spec in the spellings that older nodes parse too. The error names the invalid field.
func (s Spec) Canonical() (Spec, error) {
	for f := range Fields(InLimit | InOverride) {
		if v := f.Of(&s); f.canonical != nil && v.Given() {
			text, err := f.canonical(**v.Text)
			if err != nil {
				return Spec{}, &fieldError{f.Name, err}
			}
			*v.Text = &text
		}
	}
	return s, nil
}

// MarshalJSON returns an object with the fields that have a value.
func (s Spec) MarshalJSON() ([]byte, error) { return append(s.appendMembers([]byte("{")), '}'), nil }

// appendMembers appends the fields that have a value to b, which ends inside an open JSON object.
func (s *Spec) appendMembers(b []byte) []byte {
	for f := range Fields(InLimit | InOverride) {
		if v := f.Of(s); v.Given() {
			if b[len(b)-1] != '{' {
				b = append(b, ',')
			}
			value, _ := json.Marshal(v.target()) // cannot fail for these types
			if v.JSON && json.Valid([]byte(**v.Text)) {
				value = []byte(**v.Text)
			}
			b = fmt.Appendf(b, "%q:%s", f.Name, value)
		}
	}
	return b
}

// UnmarshalJSON reads a limit or an override as the admin API returns it. It ignores members that are not fields.
func (s *Spec) UnmarshalJSON(data []byte) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(data, &members); err != nil {
		return err
	}
	for f := range Fields(InLimit | InOverride) {
		raw, v := members[f.Name], f.Of(s)
		isObjectOrList := len(raw) > 0 && (raw[0] == '{' || raw[0] == '[')
		if v.JSON && isObjectOrList {
			var text bytes.Buffer
			_ = json.Compact(&text, raw) // cannot fail, since it has been parsed
			*v.Text = new(text.String())
		} else if raw != nil {
			if err := json.Unmarshal(raw, f.Of(s).target()); err != nil {
				return &fieldError{f.Name, err}
			}
		}
	}
	return nil
}

// An Amount has the parameters that say how much is allowed, as a user has written them in a limit, an override, a plan
// or the inline limit of a check. Fields that were left out are nil.
type Amount struct {
	Rate       *string // see ParseRate
	Burst      *int64  // bucket capacity in tokens
	Quota      *string // such as 10000/day
	Timezone   *string // time zone in which the quota's periods begin
	Concurrent *int64  // number of slots of a concurrency limit
	Hold       *string // time after which an unreleased slot expires
	Unlimited  bool
	Window     *string // such as 5/15m
}

// Limit validates the parameters, which must not be unlimited, and converts them to a bucket.Limit. The error names the
// invalid field.
func (a Amount) Limit() (bucket.Limit, error) {
	if a.Rate != nil && a == (Amount{Rate: a.Rate, Burst: a.Burst}) {
		return Inline(*a.Rate, a.Burst) // fast path that parses the rate only once
	}
	t, err := a.terms()
	if err != nil {
		return bucket.Limit{}, err
	}
	return t.parseLimit(&t)
}

// terms validates the parameters and returns them as Terms in canonical form. The error is a *fieldError if a single
// field is wrong.
func (a Amount) terms() (Terms, error) {
	var given []string // names of the mutually exclusive fields that are set
	for _, f := range []struct {
		name string
		is   bool
	}{{"unlimited", a.Unlimited}, {"window", a.Window != nil}, {"concurrent", a.Concurrent != nil}, {"quota", a.Quota != nil},
		{"rate", a.Rate != nil}, {"burst", a.Burst != nil && a.Rate == nil}} {
		if f.is {
			given = append(given, f.name)
		}
	}
	switch {
	case len(given) > 1 && a.Unlimited && (given[1] == "rate" || given[1] == "burst"):
		return Terms{}, &fieldError{"unlimited", errors.New("cannot be combined with rate or burst")}
	case len(given) > 1:
		return Terms{}, &fieldError{given[0], fmt.Errorf("cannot be combined with %s: expected one of the two", given[1])}
	case a.Timezone != nil && a.Quota == nil:
		return Terms{}, &fieldError{"timezone", errors.New("only applies to a quota")}
	case a.Hold != nil && a.Concurrent == nil:
		return Terms{}, &fieldError{"hold", errors.New("only applies to a concurrency limit")}
	case a.Unlimited:
		return Terms{Unlimited: true}, nil
	case a.Quota != nil:
		return quotaTerms(*a.Quota, a.Timezone)
	case a.Concurrent != nil:
		return concurrencyTerms(*a.Concurrent, a.Hold)
	case a.Window != nil:
		window, err := canonicalWindow(*a.Window)
		if err != nil {
			return Terms{}, &fieldError{"window", err}
		}
		return Terms{Window: window}, nil
	case a.Rate != nil:
		l, err := Inline(*a.Rate, a.Burst)
		if err != nil {
			return Terms{}, err
		}
		rate, err := canonicalRate(*a.Rate)
		return Terms{Rate: rate, Burst: l.Burst()}, err
	case a.Burst != nil && *a.Burst == 0:
		return Terms{}, nil
	}
	return Terms{}, &fieldError{"rate", errors.New("is missing: " + ratesAllowed)}
}

// inheritRate copies the rate of the limit parent into the parameters of an override or a plan that only has a burst.
// It returns an error if that burst is positive and the limit is of another kind than a rate.
func (a *Amount) inheritRate(parent *Terms) error {
	switch kind := parent.kindOf(); {
	case a.Rate != nil || a.Quota != nil || a.Concurrent != nil || a.Window != nil:
	case parent.Rate != "" && !a.Unlimited:
		a.Rate = new(parent.Rate)
	case a.Burst != nil && *a.Burst > 0 && kind != "":
		return fmt.Errorf("only applies to a rate, and the limit has a %s: expected %s", kindNouns[kind], kind)
	}
	return nil
}

func quotaTerms(quota string, timezone *string) (Terms, error) {
	t := Terms{Quota: quota}
	if timezone != nil {
		t.Timezone = *timezone
		if t.Timezone == "" {
			return Terms{}, &fieldError{"timezone", errors.New("is empty: expected a name such as Europe/Berlin, or no timezone for UTC")}
		}
	}
	count, _, text, err := parseQuota(quota, t.Timezone)
	switch {
	case errors.Is(err, bucket.ErrZone):
		return Terms{}, &fieldError{"timezone", err}
	case err != nil:
		return Terms{}, &fieldError{"quota", err}
	}
	t.Quota = fmt.Sprint(count, "/", text)
	if t.Timezone == time.UTC.String() {
		t.Timezone = ""
	}
	return t, nil
}

func concurrencyTerms(slots int64, hold *string) (Terms, error) {
	t := Terms{Concurrent: slots}
	if slots < 1 || slots > bucket.MaxPlaces {
		return Terms{}, &fieldError{"concurrent", fmt.Errorf("%d is out of range: %s", slots, slotsAllowed)}
	}
	if hold != nil {
		d, err := parseHold(*hold)
		if err != nil {
			return Terms{}, &fieldError{"hold", err}
		}
		if d != defaultHold {
			t.Hold = shortDuration(d)
		}
	}
	return t, nil
}

// Inline returns the limit for a rate and a burst that a check defines inline. A nil burst defaults to the token count
// of the rate, so a rate of 0 needs a burst. The error names the invalid field.
func Inline(rate string, burst *int64) (bucket.Limit, error) {
	tokens, per, err := ParseRate(rate)
	if err != nil {
		return bucket.Limit{}, &fieldError{"rate", err}
	}
	field := "burst"
	if burst == nil {
		if tokens == 0 {
			return bucket.Limit{}, &fieldError{"burst", errors.New("is needed with a rate of 0")}
		}
		field, burst = "rate", &tokens
	}
	if *burst < 0 {
		return bucket.Limit{}, &fieldError{"burst", fmt.Errorf("%d is not a burst: %s", *burst, burstAllowed)}
	}
	l, err := bucket.NewLimit(tokens, per, *burst)
	if err != nil {
		return bucket.Limit{}, &fieldError{field, err}
	}
	return l, nil
}

// A fieldError says which field of a limit is invalid. The caller adds the location, such as a line in a file.
type fieldError struct {
	field string
	err   error
}

func (e *fieldError) Error() string { return e.field + ": " + e.err.Error() }
func (e *fieldError) Unwrap() error { return e.err }

// Amend returns an override after a partial update of the named fields. An override with an expiry has two sets of
// fields: its own temporary ones, and the permanent ones in Then. apply updates one set, and Amend chooses which:
//
//   - An update of only plan or anchor_day goes to the permanent override, even while a temporary one is in force.
//   - Other updates go to the override that applies now. If they add an expiry, the permanent one returns after it.
//
// The result is empty if no field is left. Its Then is the JSON null if the update has removed the permanent override.
func (s Spec) Amend(named []string, apply func(Spec) (Spec, error)) (Spec, error) {
	var permanent Spec
	if s.Then != nil {
		if err := json.Unmarshal([]byte(*s.Then), &permanent); err != nil {
			return Spec{}, fmt.Errorf("then: %w", err)
		}
	}
	if s.Expires != nil && onlyPermanentFields(named) {
		amended, err := apply(permanent)
		// A plan that only the temporary override has is a customer's trial. Removing it ends the trial, so that update
		// goes to the temporary override.
		endsTrial := slices.Contains(named, "plan") && s.Plan != nil && permanent.Plan == nil && amended.Plan == nil
		if err != nil || !endsTrial {
			if slices.Contains(named, "anchor_day") && s.hasParameters() {
				s.AnchorDay = amended.AnchorDay
			}
			return s.followedBy(amended), err
		}
	}
	next, err := apply(s)
	if err == nil {
		next = s.reconcileExpiry(next, permanent, named)
	}
	if next.isEmptyOverride() {
		return Spec{}, err
	}
	return next, err
}

// onlyPermanentFields reports whether an update names no fields other than plan and anchor_day.
func onlyPermanentFields(named []string) bool {
	return !slices.ContainsFunc(named, func(name string) bool { return name != "plan" && name != "anchor_day" })
}

// reconcileExpiry completes a partial update of the override s, by deciding which override is in force and which
// follows its expiry. next is s with the named fields updated, and permanent has the fields in s.Then.
func (s Spec) reconcileExpiry(next, permanent Spec, named []string) Spec {
	endsTemporary := s.Expires != nil && !next.hasParameters() && (s.hasParameters() || next.AnchorDay == nil)
	switch {
	case slices.Contains(named, "then"):
		if next.Then == nil && next.Expires != nil {
			next.Then = new(null)
		}
	case endsTemporary:
		if slices.Contains(named, "anchor_day") {
			permanent.AnchorDay = next.AnchorDay
		}
		if slices.Contains(named, "plan") && s.Plan == nil {
			permanent.Plan = nil
		}
		return permanent
	case next.Expires == nil: // the override is permanent, so nothing follows it
		next.Then = nil
	case len(named) == 1: // a single field, such as expires, modifies the override in place
	case s.Expires == nil && s != Spec{}: // a permanent override returns after the new temporary one
		return next.followedBy(s)
	case s.outlives(next): // repeating a temporary override does not shorten it
		return s
	}
	return next
}

// isEmptyOverride reports whether an override has no fields other than `expires` and `then`, so that it changes
// nothing.
func (s Spec) isEmptyOverride() bool { return s == Spec{Expires: s.Expires, Then: s.Then} }

const null = "null"

// hasParameters reports whether an override sets how much is allowed, directly or through a plan.
func (s Spec) hasParameters() bool { return s.Amount != Amount{} || s.Plan != nil }

// followedBy returns s with the argument as the override that applies after s expires. If the argument is empty and
// s.Then is set, Then becomes the JSON null, which means that no override follows.
func (s Spec) followedBy(then Spec) Spec {
	if then != (Spec{}) {
		s.Then = new(then.text())
	} else if s.Then != nil {
		s.Then = new(null)
	}
	return s
}

func (s Spec) text() string {
	text, _ := s.MarshalJSON() // cannot fail
	return string(text)
}

// outlives reports whether the temporary override s is the same as other, except that it expires later.
func (s Spec) outlives(other Spec) bool {
	if s.Expires == nil {
		return false
	}
	own, err := ParseExpires(*s.Expires)
	if err != nil {
		return false
	}
	at, err := ParseExpires(*other.Expires)
	other.Expires = s.Expires
	return err == nil && at.Before(own) && other.text() == s.text()
}

// patched returns the override s with the named fields taken from patch. Setting a plan clears the parameters and vice
// versa, and parameters of one kind clear those of another.
func (s Spec) patched(patch *Spec, named []string) Spec {
	switch {
	case patch.Rate != nil || patch.Burst != nil:
		s.Amount, s.Plan = Amount{Rate: s.Rate, Burst: s.Burst}, nil
	case patch.hasParameters():
		s.Amount, s.Plan = Amount{}, nil
	}
	for f := range Fields(InOverride) {
		if slices.Contains(named, f.Name) {
			f.Of(&s).Set(f.Of(patch))
		}
	}
	return s
}

// spec converts the terms back to a Spec with only the parameters, the plan and the billing day. That is all that a
// plan, or the override that follows a temporary one (field `then`), can contain.
func (t *Terms) spec() (s Spec) {
	x := t.Extras.Terms()
	s.Unlimited = t.Unlimited
	switch {
	case x.Plan != "":
		s.Plan = &x.Plan
	case x.Inherits || t.Unlimited:
	case t.Quota != "":
		s.Quota = &t.Quota
	case t.Concurrent != 0:
		s.Concurrent = &t.Concurrent
	case t.Window != "":
		s.Window = &t.Window
	case t.Rate != "":
		s.Rate, s.Burst = &t.Rate, &t.Burst
	default:
		s.Burst = &t.Burst
	}
	if x.AnchorDay != 0 {
		s.AnchorDay = &x.AnchorDay
	}
	return s
}
