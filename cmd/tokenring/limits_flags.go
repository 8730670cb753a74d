package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/node/limits"
)

// anyScope selects all fields.
const anyScope = limits.InLimit | limits.InOverride

// fieldFlags has a flag for each field of a limit or an override, and one that removes fields.
type fieldFlags struct {
	flags  *pflag.FlagSet
	values limits.Spec
	unset  []string     // names of fields, or of their flags
	scope  limits.Scope // whether the flags change a limit, a plan or an override
}

func (ff *fieldFlags) addTo(c *cobra.Command) {
	ff.flags = c.Flags()
	for f := range limits.Fields(anyScope) {
		switch v := f.Of(&ff.values); {
		case v.Switch != nil:
			ff.flags.BoolVar(v.Switch, f.Flag(), false, f.Usage)
		case v.Number != nil:
			*v.Number = new(int64)
			ff.flags.Var((*fieldNumber)(*v.Number), f.Flag(), f.Usage)
		case f.Name == "notify_at":
			*v.Text = new(string)
			ff.flags.Var((*fieldList)(*v.Text), f.Flag(), f.Usage)
		case f.Choices != nil:
			*v.Text = new(string)
			choices := slices.Clone(f.Choices)
			if f.Unset != "" {
				choices = append(choices, f.Unset)
			}
			addChoice(c, *v.Text, f.Flag(), "", f.Usage, choices...)
		default:
			*v.Text = ff.flags.String(f.Flag(), "", f.Usage)
			if f.Completions != nil {
				complete(c, f.Flag(), f.Completions...)
			}
		}
	}
	ff.flags.StringSliceVar(&ff.unset, "unset", nil, "remove these `fields`, such as anchor-day or expires")
	complete(c, "unset", flagNames(anyScope)...)
}

func flagNames(in limits.Scope) (names []string) {
	for f := range limits.Fields(in) {
		names = append(names, f.Flag())
	}
	return names
}

// A fieldNumber is the value of a flag that accepts numbers as the limits file does.
type fieldNumber int64

func (n *fieldNumber) String() string { return strconv.FormatInt(int64(*n), 10) }
func (n *fieldNumber) Type() string   { return "int64" }

func (n *fieldNumber) Set(s string) error {
	v, err := limits.ParseNumber(s)
	if err == nil {
		*n = fieldNumber(v)
	}
	return err
}

// A fieldList is the value of a flag that may be repeated.
type fieldList string

func (l *fieldList) String() string { return string(*l) }
func (l *fieldList) Type() string   { return "string" }

func (l *fieldList) Set(s string) error {
	if *l != "" {
		s = string(*l) + "," + s
	}
	*l = fieldList(s)
	return nil
}

// given returns the fields whose flags are on the command line. When a plan is edited, --plan selects it and sets no field.
func (ff *fieldFlags) given() []*limits.Field {
	return slices.DeleteFunc(slices.Collect(limits.Fields(anyScope)), func(f *limits.Field) bool {
		return !ff.flags.Changed(f.Flag()) || f.Name == "plan" && ff.scope == limits.InPlan
	})
}

// removes reports whether --unset names a field.
func (ff *fieldFlags) removes(f *limits.Field) bool {
	return slices.Contains(ff.unset, f.Name) || slices.Contains(ff.unset, f.Flag())
}

// changes returns the names of the fields that are set or removed.
func (ff *fieldFlags) changes() (names []string) {
	given := ff.given()
	for f := range limits.Fields(anyScope) {
		if slices.Contains(given, f) || ff.removes(f) {
			names = append(names, f.Name)
		}
	}
	return names
}

// selectsKind reports whether a flag sets the kind of the limit, as --rate and --quota do. --burst counts too, since a
// burst of 0 needs no rate.
func (ff *fieldFlags) selectsKind(f *limits.Field) bool {
	return (f.Name == f.Kind || f.Name == "burst") && f.Of(&ff.values).Given()
}

// validate makes the checks of the flags that do not need the current limit.
func (ff *fieldFlags) validate() error {
	for _, name := range ff.unset {
		if known := flagNames(ff.scope); !slices.Contains(known, strings.ReplaceAll(name, "_", "-")) {
			return fmt.Errorf("--unset: %q is not a field of %s: expected %s", name, scopeNouns[ff.scope], strings.Join(known, ", "))
		}
	}
	given := ff.given()
	switch {
	case len(given)+len(ff.unset) > 0:
	case ff.scope == limits.InPlan:
		return errors.New("nothing to change: expected --quota, --rate or another parameter of the plan, or --key to assign it to a key")
	default:
		return errors.New("nothing to change: expected --rate, --burst or another flag, see tokenring limits set --help")
	}
	var selector *limits.Field
	for _, f := range given {
		switch v := f.Of(&ff.values); {
		case f.Scope&ff.scope == 0:
			return ff.misplaced(f)
		case ff.removes(f):
			return fmt.Errorf("--%[1]s and --unset %[1]s are mutually exclusive", f.Flag())
		case v.Text != nil && **v.Text == "" && f.Name != "rate": // an empty --rate removes the rate
			return fmt.Errorf("--%s is empty: %s", f.Flag(), f.Allowed)
		case v.JSON && f.Name != "notify_at" && !json.Valid([]byte(**v.Text)):
			return fmt.Errorf("--%s is not valid JSON: expected %s", f.Flag(), strings.ReplaceAll(f.Usage, "`", ""))
		case f.Name == "concurrent" && **v.Number < 1:
			return errors.New("--concurrent: expected at least 1; to deny everything, use --burst 0")
		case slices.Contains(optionalDurations, f.Name) && (**v.Text == "0" || **v.Text == "0s"):
			return fmt.Errorf("--%[1]s %[2]s would have no effect: %[3]s, or remove it with --unset %[1]s", f.Flag(), **v.Text, f.Allowed)
		case !ff.selectsKind(f):
		case ff.assignsPlan():
			return fmt.Errorf("--plan and --%s are mutually exclusive with --key: an override has a plan or its own parameters", f.Flag())
		case selector != nil && selector.Kind != f.Kind:
			return fmt.Errorf("--%s and --%s are mutually exclusive: they belong to different kinds of limit", selector.Flag(), f.Flag())
		default:
			selector = f
		}
	}
	return nil
}

// optionalDurations are the fields for which users may write 0 to mean none.
var optionalDurations = []string{"max_wait", "lockout", "max_pause"}

var scopeNouns = map[limits.Scope]string{limits.InLimit: "a limit", limits.InOverride: "an override", limits.InPlan: "a plan"}

// misplaced returns the error for a flag that does not apply to what is changed.
func (ff *fieldFlags) misplaced(f *limits.Field) error {
	switch {
	case f.Scope&limits.InLimit == 0:
		return fmt.Errorf("--%s applies to an override: add --key", f.Flag())
	case ff.scope == limits.InOverride:
		return fmt.Errorf("--%s applies to the whole limit: remove --key", f.Flag())
	case f.Scope&limits.InOverride != 0:
		return fmt.Errorf("--%s does not apply to a plan: remove --plan, or add --key", f.Flag())
	}
	return fmt.Errorf("--%s applies to the whole limit: remove --plan", f.Flag())
}

func (ff *fieldFlags) assignsPlan() bool {
	return ff.scope == limits.InOverride && ff.flags.Changed("plan")
}

// applyTo returns a limit, a plan or an override after the edit. A flag that selects a kind of limit, such as --quota, removes the
// fields of all other kinds. An override has either a plan or its own parameters, so setting one removes the other.
func (ff *fieldFlags) applyTo(s limits.Spec) (limits.Spec, error) {
	given := ff.given()
	if at := slices.IndexFunc(given, ff.selectsKind); at >= 0 {
		for f := range limits.Fields(anyScope) {
			if f.Kind != "" && f.Kind != given[at].Kind {
				f.Of(&s).Clear()
			}
		}
		s.Plan = nil
	}
	if ff.assignsPlan() {
		s.Amount = limits.Amount{}
	}
	for f := range limits.Fields(ff.scope) {
		if ff.removes(f) {
			f.Of(&s).Clear()
		}
	}
	for _, f := range given {
		v := f.Of(&s)
		v.Set(f.Of(&ff.values))
		if v.String() == f.Unset || f.Name == "expires" && v.String() == never {
			v.Clear()
		}
	}
	for _, f := range given {
		if f.Kind != "" && f.Name != f.Kind && !ff.selectsKind(f) && kindOf(&s) != f.Kind {
			return s, fmt.Errorf("--%s requires --%s, or a limit that has it already", f.Flag(), f.Kind)
		}
	}
	return s.Canonical()
}

// kindOf returns the name of the field that selects the kind of a limit, or "" if it has none.
func kindOf(s *limits.Spec) string {
	for f := range limits.Fields(anyScope) {
		if f.Name == f.Kind && f.Of(s).Given() {
			return f.Kind
		}
	}
	return ""
}
