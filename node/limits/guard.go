package limits

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Every edit passes this gate, so that none takes a plan from the customers who have it, or hands out a quota twice. A command or a
// reload that fails is refused. A node cannot refuse to start, since only a running one can mend the overrides. So it holds back
// the limits that fail.

// checkEdits returns an error if edits must not be made. If they come from a file, overrides may become dormant.
func (s *Set) checkEdits(proposed []Entry, origin string) error {
	replaced, limits := s.replacedBy(proposed), map[string]*Terms{}
	for i := range proposed {
		if e, l := &proposed[i], s.limits[proposed[i].Limit]; e.Key == "" && !e.Deleted {
			limits[e.Limit] = &e.Terms
			if l == nil {
				continue
			}
			if err := l.checkDependents(&l.entry.Terms, &e.Terms, replaced, origin); err != nil {
				return err
			}
		}
	}
	for i := range proposed {
		e, parent := &proposed[i], limits[proposed[i].Limit]
		if l := s.limits[e.Limit]; parent == nil && l != nil {
			parent = &l.entry.Terms
		}
		old := s.stored(e.ID)
		changed := old == nil || old.Terms != e.Terms
		if e.Quota != "" && parent != nil && changed {
			if invalid := e.checkTemporaryPeriod(parent, s.Now()); invalid != nil {
				return fmt.Errorf("an override of limit %q: %w", e.Limit, invalid)
			}
		}
	}
	return nil
}

// replacedBy returns the overrides that edits replace. A command's override stands for the boosts of its key too.
func (s *Set) replacedBy(proposed []Entry) map[ID]bool {
	replaced, find := map[ID]bool{}, s.aliasFinder()
	for i := range proposed {
		replaced[proposed[i].ID] = true // find misses a dormant override
		if e := find(proposed[i].ID); e != nil {
			replaced[e.ID] = true
		}
	}
	return replaced
}

// checkDependents returns an error if a change of the limit leaves an override without its kind, plan, billing day or period.
func (l *limit) checkDependents(from, to *Terms, replaced map[ID]bool, origin string) error {
	if *from == *to {
		return nil
	}
	was, next := from.catalog(), to.catalog()
	check := func(key string, t *Terms) error {
		switch {
		case t == nil || !t.fits(from):
		case t.fits(to):
			if invalid := next.checkOverride(t, to); invalid != nil && was.checkOverride(t, from) == nil {
				return fmt.Errorf("limit %q has overrides that would no longer be valid, such as that of %s, so change those first: %w",
					l.entry.Limit, quote(l.loggedKey(key)), invalid)
			}
		case origin == FromCommand:
			which := "overrides"
			if l.rule == nil {
				which = "dormant overrides"
			}
			return fmt.Errorf("limit %q has %s with a %s, and would have a %s: delete them first, or apply a limits file that "+
				"changes both, with --prune if it lacks them", l.entry.Limit, which, kindNouns[t.kindOf()], kindNouns[to.kindOf()])
		}
		return nil
	}
	for _, o := range l.overrides.all {
		e := &o.entry
		exists := !e.Deleted && !l.superseded[e.Key] && !l.isRemoved()
		if exists && !replaced[e.ID] {
			temporary, permanent := e.split(l.clock.now())
			if err := cmp.Or(check(e.Key, temporary), check(e.Key, permanent)); err != nil {
				return err
			}
		}
	}
	for y := range l.layers.all {
		if origin == FromCommand && replaced[y.entry.ID] {
			continue
		}
		for _, t := range y.entry.Extras.boosts(l.clock.now().UnixNano()) {
			if err := check(y.entry.Key, &t); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkTemporaryPeriod returns an error if a temporary override has a shorter period than the quota that follows it. All usage would end with
// its first period.
func (t *Terms) checkTemporaryPeriod(parent *Terms, now time.Time) *fieldError {
	temporary, then := t.split(now)
	if then == nil || then.Quota == "" {
		then = parent
	}
	if temporary == nil || !isShorter(t.Quota, then.Quota) {
		return nil
	}
	return &fieldError{"quota", fmt.Errorf("%s has a shorter period than the %s that follows it, so the key would get all of that again: "+
		"expected the same period, or a second limit to slow the key down", quote(t.Quota), quote(then.Quota))}
}

// isShorter reports whether one quota has shorter periods than another, beyond what months differ by.
func isShorter(quota, other string) bool {
	a, b := periodLength(quota), periodLength(other)
	return a > 0 && a+a/8 < b
}

// periodLength returns about how long the periods of a quota are, or 0 if it is invalid.
func periodLength(quota string) time.Duration {
	const day = 24 * time.Hour
	r, err := parseRatio(quota, quotasAllowed)
	if err != nil {
		return 0
	}
	return cmp.Or(map[string]time.Duration{"month": 31 * day, "year": 366 * day}[r.name], r.length)
}

// safeStartupTerms returns the terms that a limit gets at a start, if it had others before. It reports whether these are not those of the
// file. They have its new plans, which its overrides may name. The caller holds the lock.
func (r *Registry) safeStartupTerms(name string, before, file *Terms, replaced map[ID]bool) (Terms, bool) {
	err := r.set.limits[name].checkDependents(before, file, replaced, FromFile)
	if err == nil {
		return *file, false
	}
	r.config.Logger.Error("a limit stays as it was before this node started, since its limits file would demote customers: "+
		"change their overrides, then run tokenring limits apply", "limit", name, "error", err)
	s := before.fields()
	plans := file.Extras.copyOfPlans()
	maps.Copy(plans, before.Extras.plans())
	if len(plans) > 0 {
		s.Plans = new(FormatPlans(plans))
	}
	if both, err := r.termsOf(name, s); err == nil {
		return both, true
	}
	return *before, true
}

// termsOf validates the fields of a limit.
func (r *Registry) termsOf(name string, s Spec) (Terms, error) {
	p := r.newParser()
	if root := p.body([]byte(s.text())); root != nil {
		p.limit(root, "", name)
	}
	if err := p.bodyError(); err != nil {
		return Terms{}, err
	}
	return p.entries[0].Terms, nil
}

// baselines returns the limits that this node has only from its file, and that edits may depend on. A node that starts without a
// journal learns from them what its own file changes.
func (s *Set) baselines() (all []Entry) {
	for _, l := range s.limits {
		if l.entry.Version == 0 && l.catalog != nil && (l.digest != 0 || l.layers != nil) {
			e := l.entry
			e.Version = 1 // an edit has to have one
			all = append(all, e)
		}
	}
	return all
}

// catchUpWindow is for how long after its start a node compares its file with the offers of others.
const catchUpWindow = time.Minute

// recheckFile passes this node's limits file through the gate again, now that it has edits of the cluster. It compares the file with
// the offers of another node, and with the limits of this node's last run.
func (r *Registry) recheckFile(baselines []Entry) {
	if time.Since(time.Unix(r.started, 0)) > catchUpWindow {
		return
	}
	r.mu.Lock()
	earlier := slices.Concat(baselines, r.previousLimits)
	r.mu.Unlock()
	if len(earlier) == 0 {
		return
	}
	err := r.edit(FromFile, "", func(current *Set) (edits []Entry, _ error) {
		for i, was := range earlier {
			own := current.stored(was.ID)
			if own == nil {
				continue
			}
			// A peer's baseline is compared with an entry that was read at startup, and a limit of the last run with the
			// edit that this node has made from its changed file.
			fromOwnFile := own.Version == 0
			if i >= len(baselines) {
				fromOwnFile = own.Node == r.config.Node
			}
			if !fromOwnFile {
				continue
			}
			if terms, held := r.safeStartupTerms(own.Limit, &was.Terms, &own.Terms, nil); held && terms != own.Terms {
				// The low version yields to every later edit.
				edits = append(edits, Entry{ID: own.ID, Terms: terms, Earlier: own.Earlier, Version: own.Version + 1 + uint64(uint8(terms.checksum()))})
			}
		}
		return edits, nil
	})
	if err != nil {
		r.config.Logger.Error("the limits file of this node demotes customers: run tokenring limits apply with a file that has their plans", "error", err)
	}
}
