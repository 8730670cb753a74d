package admin

import (
	"net/http"
	"sort"

	"github.com/tokenring/tokenring/node/limits"
)

// mostChanges is how many changes a Diff lists.
const mostChanges = 1000

// A Diff is the answer to POST /v1/limits/diff: what PUT /v1/limits would do with the same request.
type Diff struct {
	// These count all limits and overrides, also those that Changes omits.
	Created int `json:"created"`
	Changed int `json:"changed"`
	Deleted int `json:"deleted"`

	Changes []Change `json:"changes"` // limits first, so that many overrides do not hide one
	Omitted int      `json:"omitted"` // how many more there are
}

// A Change is the difference in one limit or override.
type Change struct {
	Name    string `json:"name"`
	Key     string `json:"key,omitempty"`     // "" for the limit itself
	Before  *Limit `json:"before,omitempty"`  // nil if it would be created
	After   *Limit `json:"after,omitempty"`   // nil if it would be deleted
	Dormant bool   `json:"dormant,omitempty"` // the override is dormant now
}

// diff answers with the changes that apply would make. It is a route of its own since an older node might ignore a
// parameter, and apply the file.
func (h limitHandlers) diff(w http.ResponseWriter, r *http.Request) {
	body, prune, err := fileOf(w, r)
	var changes []limits.Change
	if err == nil {
		changes, err = h.registry.Preview(body, prune)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	respond(w, http.StatusOK, showDiff(changes, h.registry.Set()))
}

func showDiff(changes []limits.Change, now *limits.Set) Diff {
	d := Diff{Changes: []Change{}, Omitted: max(0, len(changes)-mostChanges)}
	sort.SliceStable(changes, func(i, j int) bool { return changes[i].Key == "" && changes[j].Key != "" })
	for _, c := range changes {
		switch {
		case c.Before == nil:
			d.Created++
		case c.After == nil:
			d.Deleted++
		default:
			d.Changed++
		}
		if len(d.Changes) == mostChanges {
			continue
		}
		shown := Change{Name: c.Limit, Key: c.Key, Dormant: c.Dormant}
		if c.Before != nil {
			shown.Before = new(limitOf(c.Before))
		}
		if c.After == nil && c.Key == "" {
			shown.Before.addLayers(now)
		}
		if c.After != nil { // without a version, node and time, since no edit was made
			shown.After = new(limitOf(&limits.Entry{ID: c.ID, Terms: c.After.Terms, Origin: c.After.Origin}))
		}
		d.Changes = append(d.Changes, shown)
	}
	return d
}
