package limits

import (
	"reflect"
	"strings"
)

// A field is stored in the member of Terms or ExtraTerms whose JSON has the field's name. These maps have the index of each member.
var termsMembers, extraMembers = membersOf[Terms](), membersOf[ExtraTerms]()

func membersOf[T any]() map[string]int {
	indexes := map[string]int{}
	for member := range reflect.TypeFor[T]().Fields() {
		name, _, _ := strings.Cut(member.Tag.Get("json"), ",")
		indexes[name] = member.Index[0]
	}
	return indexes
}

// stored returns the member that stores the field.
func (f *Field) stored(t *Terms, x *ExtraTerms) reflect.Value {
	if at, ok := termsMembers[f.Name]; ok {
		return reflect.ValueOf(t).Elem().Field(at)
	}
	if at, ok := extraMembers[f.Name]; ok {
		return reflect.ValueOf(x).Elem().Field(at)
	}
	panic("neither Terms nor ExtraTerms stores the field " + f.Name)
}

// fields converts the terms back to a Spec with all fields of the limit or override.
func (t *Terms) fields() Spec {
	s, x := t.spec(), t.Extras.Terms()
	for f := range Fields(InLimit | InOverride) {
		isParameter := f.Scope&InPlan != 0 // Terms.spec has chosen among those
		switch v, member := f.Of(&s), f.stored(t, &x); {
		case isParameter, member.IsZero():
		case v.Text != nil:
			*v.Text = new(f.prefix + member.String())
		case v.Number != nil:
			*v.Number = new(member.Int())
		default:
			*v.Switch = true
		}
	}
	return s
}

// hasFieldOutside reports whether a field is set that is not valid in a scope.
func (x *ExtraTerms) hasFieldOutside(scope Scope) bool {
	for f := range Fields(InLimit | InOverride) {
		at, isExtra := extraMembers[f.Name]
		if isExtra && f.Scope&scope == 0 && !reflect.ValueOf(x).Elem().Field(at).IsZero() {
			return true
		}
	}
	return false
}
