package limits

import (
	"log/slog"
	"slices"
	"strings"
)

// report logs which limits have changed, and at which node. It leaves out keys, which may be secret.
func (r *Registry) report(entries []Entry) {
	names, overrides := summarize(entries)
	about := []any{"limits", names, "overrides", overrides, "origin", entries[0].Origin, "by", entries[0].Node}
	if by := entries[0].By; by != "" {
		about = append(about, "token", by)
	}
	if len(entries) == 1 {
		now := entries[0].Describe()
		if kind := entries[0].layer(); entries[0].Key != "" && kind != Ban && kind != Grant {
			now = "override: " + now
		}
		about = append(about, "now", now)
	}
	r.config.Logger.Info("limits changed", about...)
}

// Describe returns all settings of a limit or an override, for logs.
func (e *Entry) Describe() string {
	if e.layer() != "" {
		return e.describeLayer()
	}
	parts := []string{e.Terms.String()}
	if e.OnFailure != "" {
		parts = append(parts, "on_failure "+e.OnFailure)
	}
	if e.Identify != "" {
		parts = append(parts, "identify header:"+e.Identify)
	}
	if e.Secret {
		parts = append(parts, "secret")
	}
	if e.Shadow {
		parts = append(parts, "shadow")
	}
	return strings.Join(append(parts, e.Extras.Terms().describe()...), ", ")
}

// logWarnings logs the parts of a command that are valid, but probably a mistake. The messages quote no secret key.
func logWarnings(log *slog.Logger, warnings []Fault) {
	for i, w := range warnings {
		if i == maxShownFaults {
			log.Warn("limit edit: more warnings omitted: tokenring validate lists them all", "omitted", len(warnings)-i)
			break
		}
		log.Warn("limit edit: "+w.Message, "field", w.Field)
	}
}

// warnOfDeletions logs which limits are about to be deleted since they are gone from a limits file. A limit
// may be missing there by mistake, and gateways let requests for an unknown limit through.
func (r *Registry) warnOfDeletions(entries []Entry) {
	var names []string
	for _, e := range entries {
		if e.Key == "" && e.Deleted && e.Origin == FromFile && r.set.stored(e.ID) != nil {
			names = append(names, e.Limit)
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		r.config.Logger.Warn("limits are gone from the limits file, so gateways let requests for them through: "+
			"if that is a mistake, put them back or run tokenring limits apply", "deleted", strings.Join(names, ","))
	}
}

// warnOfDormant logs if overrides have become dormant, since their limit is gone or has got another kind.
func (r *Registry) warnOfDormant(before *Set, entries []Entry) {
	for _, e := range entries {
		if e.Key != "" {
			continue
		}
		was, is := before.stored(e.ID), r.set.stored(e.ID)
		if was == nil && is == nil || was != nil && is != nil && was.kindOf() == is.kindOf() {
			continue
		}
		if overrides := len(r.set.dormant(e.Limit)); overrides > 0 {
			r.reportDormant(e.Limit, overrides)
		}
	}
}

func (r *Registry) reportDormant(name string, overrides int) {
	r.config.Logger.Warn("overrides are dormant, since their limit is gone or has another kind: they apply again when it returns. "+
		"To delete them, use tokenring limits rm or limits apply --prune", "limit", name, "overrides", overrides)
}

// warnOfSpared logs changes of the limits file that were not made, since commands have set the same entries.
func (r *Registry) warnOfSpared(changes []Entry) {
	var removed, returned []Entry
	for _, e := range changes {
		if e.isRemoval() {
			removed = append(removed, e)
		} else {
			returned = append(returned, e)
		}
	}
	if names, overrides := summarize(removed); names != "" {
		r.config.Logger.Warn("limits or overrides are gone from the limits file, but stay since a command has set them: "+
			"to delete them, use tokenring limits rm or limits apply --prune", "limits", names, "overrides", overrides)
	}
	if names, overrides := summarize(returned); names != "" {
		r.config.Logger.Warn("the limits file has returned to earlier values, which do not replace those of commands: "+
			"to enforce the file, use tokenring limits apply", "limits", names, "overrides", overrides)
	}
}

// warnOfFileEdits logs changes of a limits file that undo a command, or make credentials readable. A half-written file can
// do both.
func (r *Registry) warnOfFileEdits(before *Set, entries []Entry) {
	var displacing []Entry
	for _, e := range entries {
		old := before.written(e.ID)
		if e.Origin != FromFile && e.Displaced == "" || e.Deleted || old == nil || old.Deleted {
			continue
		}
		if old.Origin == FromCommand && old.Terms != e.Terms {
			displacing = append(displacing, e)
		}
		if old.Secret && !e.Secret {
			r.config.Logger.Warn("the limits file turns secret off, so keys are stored and shown readable, and start with other buckets", "limit", e.Limit)
		}
	}
	if names, overrides := summarize(displacing); names != "" {
		r.config.Logger.Warn("the limits file has new values for entries that commands have set: these apply until the file is rolled back",
			"limits", names, "overrides", overrides)
	}
}

// warnOfCredentials logs commands that make credentials readable. Files have their own warnings.
func (r *Registry) warnOfCredentials(before *Set, entries []Entry) {
	for _, e := range entries {
		if e.Key != "" || e.Origin != FromCommand || r.set.written(e.ID).Version != e.Version {
			continue
		}
		if old, advice := before.stored(e.ID), e.secretAdvice(); advice != "" && (old == nil || old.secretAdvice() != advice) {
			r.config.Logger.Warn(advice, "limit", e.Limit)
		}
	}
}

// warnOfFile logs if edits from before the start of this node override the limits file that it read then. A
// user who deploys a new file by replacing processes expects the file to count. Times are whole seconds, so the
// second of the start counts as before it.
func (r *Registry) warnOfFile(newer []Entry) {
	var overruled []Entry
	for _, e := range newer {
		old := r.set.written(e.ID)
		if e.layer() == "" && old != nil && old.Version == 0 && old.Origin == FromFile && old.Terms != e.Terms && e.Time <= r.started {
			overruled = append(overruled, e)
		}
	}
	if len(overruled) > 0 {
		names, overrides := summarize(overruled)
		r.config.Logger.Info("edits count more than the limits file of this node. If the file is newer, apply it with tokenring limits apply",
			"limits", names, "overrides", overrides)
	}
}

// summarize returns the names of up to ten limits, and how many of the entries are overrides.
func summarize(entries []Entry) (names string, overrides int) {
	const most = 10
	var limits []string
	for _, e := range entries {
		if e.Key != "" {
			overrides++
		}
		if !slices.Contains(limits, e.Limit) && len(limits) < most {
			limits = append(limits, e.Limit)
		}
	}
	return strings.Join(limits, ","), overrides
}
