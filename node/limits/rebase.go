package limits

import "maps"

// keepCommands turns a file's edit of a limit into one of only the fields and plans that have changed in the file, so that the others
// keep what commands have set. Was is the file's entry before, and present the one in force. If the two do not go together, the
// edit stays as it is. The caller holds the lock.
func (r *Registry) keepCommands(e, was, present *Entry) {
	terms, err := r.rebased(e, was, present)
	if err != nil || terms == e.Terms {
		return
	}
	// It stays the command's entry. Nodes that read the same file later find its terms among the earlier ones, and change nothing.
	e.Earlier = withFileTerms(e.Earlier, e)
	e.Terms = terms
	e.Origin = FromCommand
	e.Node = r.config.Node
	e.Time = r.Now().Unix()
	e.Version = present.Version + 1 + uint64(uint8(e.sum()))
}

// inEffect reports whether a limit has all that a file's edit changes, as after keepCommands on another node.
func (r *Registry) inEffect(e, was, present *Entry) bool {
	if e.Key != "" || was == nil || e.isRemoval() || present.Deleted {
		return false
	}
	terms, err := r.rebased(e, was, present)
	return err == nil && terms == present.Terms
}

// rebased returns the present terms of a limit with the changes between two files.
func (r *Registry) rebased(e, was, present *Entry) (Terms, error) {
	from := was.fields()
	to := e.fields()
	s := present.fields()
	changed := func(f *Field) bool { return f.Of(&from).String() != f.Of(&to).String() }
	amount := false // its fields depend on each other
	for f := range Fields(InPlan) {
		amount = amount || changed(f)
	}
	for f := range Fields(InLimit) {
		otherKind := f.Kind != "" && e.kindOf() != present.kindOf()
		if f.Name != "plans" && changed(f) || amount && (f.Scope&InPlan != 0 || otherKind) {
			f.Of(&s).Set(f.Of(&to))
		}
	}
	s.Plans = rebasePlans(was, e, present)
	return r.termsOf(e.Limit, s)
}

// rebasePlans returns the present plans with the changes between two files.
func rebasePlans(from, to, present *Entry) *string {
	plansOf := func(e *Entry) map[string]Spec {
		plans, _ := ParsePlans(e.Extras.Terms().Plans) // entries are validated when they are read
		return plans
	}
	before := plansOf(from)
	after := plansOf(to)
	plans := plansOf(present)
	maps.DeleteFunc(plans, func(name string, _ Spec) bool { return before[name] != Spec{} && after[name] == Spec{} })
	for name, plan := range after {
		if plan.text() != before[name].text() {
			plans[name] = plan
		}
	}
	if len(plans) == 0 {
		return nil
	}
	return new(FormatPlans(plans))
}
