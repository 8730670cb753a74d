package admin

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/tokenring/tokenring/node/limits"
)

// limitHandlers show limits and edit them. The registry tells all other nodes of an edit.
type limitHandlers struct {
	registry *limits.Registry
	auditor
}

// mostDropped is how many settings a response names. A limit may be deleted with a million overrides.
const mostDropped = 100

// An editResult has what the edit of a request has done.
type editResult struct {
	changes  int
	Dropped  []string `json:"dropped,omitempty"` // settings that are gone
	Warnings []string `json:"warnings,omitempty"`
}

// editor returns the registry for the edit of an ID by a request: with its preconditions, and audited.
func (h limitHandlers) editor(r *http.Request, id limits.ID, result *editResult) *limits.Registry {
	return h.registry.If(precondition(r, id)).Observed(func(changes []limits.Change) {
		h.audit(r).Edited(changes)
		result.changes = len(changes)
		result.Warnings = append(editWarnings(h.registry.Set(), id, changes), isolationWarnings(h.registry)...)
		for i, c := range changes {
			if len(result.Dropped) >= mostDropped {
				result.Dropped = append(result.Dropped, fmt.Sprintf("and what %d more changes drop", len(changes)-i))
				break
			}
			for _, text := range c.Dropped() {
				result.Dropped = append(result.Dropped, changePrefix(id, c)+text)
			}
		}
	})
}

func (h limitHandlers) register(mux router) {
	mux.HandleFunc("GET /v1/limits", h.list)
	mux.HandleFunc("PUT /v1/limits", h.apply)
	mux.HandleFunc("POST /v1/limits/diff", h.diff)
	mux.HandleFunc("GET /v1/limits/{name}", h.get)
	mux.HandleFunc("PUT /v1/limits/{name}", h.put)
	mux.HandleFunc("DELETE /v1/limits/{name}", h.delete)
	mux.HandleFunc("GET /v1/limits/{name}/overrides", h.get)
	mux.HandleFunc("PUT /v1/limits/{name}/overrides", h.put)
	mux.HandleFunc("PATCH /v1/limits/{name}/overrides", h.put)
	mux.HandleFunc("DELETE /v1/limits/{name}/overrides", h.delete)
}

func (h limitHandlers) list(w http.ResponseWriter, _ *http.Request) { h.showAll(w, editResult{}) }

func (h limitHandlers) showAll(w http.ResponseWriter, result editResult) {
	set := h.registry.Set()
	all := showLimits(set.Entries()).withLayers(set)
	all.Dormant = maps.Collect(set.Dormant())
	w.Header().Set("ETag", tagOf(set, limits.ID{}))
	respond(w, http.StatusOK, struct {
		Limits
		editResult
	}{all, result})
}

func (h limitHandlers) get(w http.ResponseWriter, r *http.Request) {
	if !strings.HasSuffix(r.Pattern, "/overrides") && r.URL.Query().Has("most") {
		h.excerpt(w, r)
		return
	}
	id, err := idOf(r)
	if err != nil {
		respondError(w, err)
		return
	}
	h.show(w, id, editResult{})
}

// show answers with one limit, or one override, as it is now. It looks at nothing else, since there may be a
// million overrides.
func (h limitHandlers) show(w http.ResponseWriter, id limits.ID, result editResult) {
	set := h.registry.Set()
	id = set.Locate(id)
	e := set.Find(id)
	if e != nil {
		w.Header().Set("ETag", tagOf(set, id))
	}
	switch {
	case set.Find(limits.ID{Limit: id.Limit}) == nil:
		respondError(w, &limits.NotDefinedError{ID: limits.ID{Limit: id.Limit}})
	case e == nil:
		respondError(w, &limits.NotDefinedError{ID: id})
	case id.Key != "":
		respond(w, http.StatusOK, struct {
			Override
			editResult
		}{Override{Key: e.Key, Terms: termsOf(e)}, result})
	default:
		respond(w, http.StatusOK, struct {
			Limit
			editResult
		}{showLimits(set.EntriesOf(id.Limit)).withLayers(set).Limits[0], result})
	}
}

func (h limitHandlers) put(w http.ResponseWriter, r *http.Request) {
	id, err := idOf(r)
	var body []byte
	if err == nil {
		body, err = readLimits(w, r)
	}
	if err == nil && fromReleasedCLI(r, body) {
		err = wouldDropFields(h.registry.Set(), id)
	} else if err == nil && id.Key == "" {
		err = wouldDropThresholds(r, h.registry.Set(), id)
	}
	var result editResult
	switch editor := h.editor(r, id, &result); {
	case err != nil:
	case id.Key == "":
		err = editor.PutLimit(h.author(r), id.Limit, body)
	case r.Method == http.MethodPatch:
		err = editor.PatchOverride(h.author(r), id, body)
	default:
		err = editor.PutOverride(h.author(r), id, body)
	}
	switch set := h.registry.Set(); {
	case !confirm(w, h.registry, err):
	case r.Method == http.MethodPatch && set.Find(set.Locate(id)) == nil:
		h.showDeleted(w, id, result)
	default:
		h.show(w, id, result)
	}
}

func (h limitHandlers) delete(w http.ResponseWriter, r *http.Request) {
	var result editResult
	id, err := idOf(r)
	if err == nil {
		err = h.editor(r, id, &result).Delete(h.author(r), id)
	}
	if confirm(w, h.registry, err) {
		h.showDeleted(w, id, result)
	}
}

func (h limitHandlers) showDeleted(w http.ResponseWriter, id limits.ID, result editResult) {
	respond(w, http.StatusOK, struct {
		Name    string `json:"name"`
		Key     string `json:"key,omitempty"`
		Deleted bool   `json:"deleted"`
		editResult
	}{id.Limit, h.registry.Set().Locate(id).Key, true, result})
}

// apply edits all limits that differ in a limits file. With prune=true it also deletes what the file does not
// have.
func (h limitHandlers) apply(w http.ResponseWriter, r *http.Request) {
	body, prune, err := fileOf(w, r)
	if err == nil && sendsYAMLAsJSON(r, body) {
		err = applyWouldDropFields(h.registry, body, prune)
	}
	var result editResult
	if err == nil {
		err = h.editor(r, limits.ID{}, &result).Apply(h.author(r), body, prune)
	}
	if err == nil {
		h.audit(r).Applied(prune, result.changes)
	}
	if confirm(w, h.registry, err) {
		h.showAll(w, result)
	}
}

// isolationWarnings returns the warning for each edit through a node that has not reached its cluster, or nil.
func isolationWarnings(registry *limits.Registry) []string {
	if !registry.Isolated() {
		return nil
	}
	return []string{"this node has not reached its cluster, so it may lack edits, and its own are dropped where they conflict " +
		"with those: check the result once it has joined, or use another node"}
}

// confirm reports whether an edit has ended without an error and is on disk. Otherwise it responds with an error.
func confirm(w http.ResponseWriter, registry *limits.Registry, err error) bool {
	for _, text := range isolationWarnings(registry) { // it also explains an error, such as an unknown limit
		w.Header().Set("X-RateLimit-Warning", text)
	}
	if err != nil {
		respondError(w, err)
	} else if err = registry.Save(); err != nil {
		respond(w, http.StatusServiceUnavailable, errorBody("unavailable",
			"the edit is in effect, but this node could not write it to --data, so a restart may undo it: "+err.Error()))
	}
	return err == nil
}

// fileOf returns the limits file in a request, and its parameter prune.
func fileOf(w http.ResponseWriter, r *http.Request) (body []byte, prune bool, err error) {
	if prune, err = pruneOf(r); err == nil {
		body, err = readLimits(w, r)
	}
	return body, prune, err
}

// pruneOf returns the only parameter of apply. A typing mistake in its name must not count as false: limits
// would stay that the caller wants deleted.
func pruneOf(r *http.Request) (bool, error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return false, fmt.Errorf("read query: %w: expected ?prune=true, ?prune=false or none", err)
	}
	for name := range params {
		if name != "prune" {
			return false, fmt.Errorf("%.64q is not a parameter: expected prune=true or prune=false", name)
		}
	}
	prune := params.Get("prune")
	if prune != "" && prune != "true" && prune != "false" {
		return false, fmt.Errorf("prune: %q is not a boolean: expected true or false", prune)
	}
	return prune == "true", nil
}

// idOf returns the id of the limit or the override that a request is about.
func idOf(r *http.Request) (limits.ID, error) {
	id := limits.ID{Limit: r.PathValue("name")}
	key, err := keyOf(r)
	switch override := strings.HasSuffix(r.Pattern, "/overrides"); {
	case override && err != nil:
		return id, err
	case override:
		id.Key = key
	case r.URL.RawQuery != "":
		return id, errors.New("a limit has no parameters: expected /v1/limits/NAME, or /v1/limits/NAME/overrides?key=KEY")
	}
	return id, nil
}

// keyOf returns the key in the query of a request, which must have no other parameter.
func keyOf(r *http.Request) (string, error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	keys := params["key"]
	if err != nil || len(params) != 1 || len(keys) != 1 || !limits.ValidKey(keys[0]) {
		return "", errKeyParameter
	}
	return keys[0], nil
}

// readLimits returns a body with a limits file, a limit or an override.
func readLimits(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := readBody(w, r)
	return withoutReadOnly(body), err
}
