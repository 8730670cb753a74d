package limits

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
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

	Plans     *string // see ParsePlans
	PlanFrom  *string
	KeepUsage *string
	NotifyAt  *string // percentages, separated by commas or as a JSON list
	AnchorDay *int64
	Plan      *string
	Expires   *string
	Then      *string // a JSON object with the fields of the override that follows
}

// A Value points to one field of a Spec. Exactly one of the pointers is set, which gives the type of the field.
type Value struct {
	Text   **string
	Number **int64
	Switch *bool
	JSON   bool // the text is a JSON object or list
}

// Given reports whether the field has a value. A switch that is off has none.
func (v Value) Given() bool {
	return v.Text != nil && *v.Text != nil || v.Number != nil && *v.Number != nil || v.Switch != nil && *v.Switch
}

// Set copies the same field of another Spec.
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

// target returns the pointer that is set, for package json.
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

// appendMembers continues a JSON object with the fields that have a value.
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
		if raw, v := members[f.Name], f.Of(s); v.JSON && len(raw) > 0 && (raw[0] == '{' || raw[0] == '[') {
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
