package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// limitHandlers serves the routes that read and edit limits. The registry propagates each edit to all other nodes.
type limitHandlers struct {
	registry *limits.Registry
	auditor
}

// maxDropped is roughly how many removed settings a response lists. A deleted limit may have had a million overrides.
const maxDropped = 100

// An editResult describes the side effects of an edit of limits, for the response.
type editResult struct {
	changes  int      // how many changes the edit has made, for the audit log
	Dropped  []string `json:"dropped,omitempty"` // settings that the edit has removed
	Warnings []string `json:"warnings,omitempty"`
}

// editor returns a view of the registry of limits through which a request edits the limit or override id. An edit
// through it first checks the request's If-Match and If-None-Match headers, and afterwards writes the audit log and
// fills in result.
func (h limitHandlers) editor(r *http.Request, id limits.ID, result *editResult) *limits.Registry {
	return h.registryFor(r).If(unlessAbandoned(r, precondition(r, id))).Observed(func(changes []limits.Change) {
		h.audit(r).Edited(changes)
		result.changes = len(changes)
		result.Warnings = append(editWarnings(h.registry.Set(), id, changes), isolationWarnings(h.registry)...)
		for i, c := range changes {
			if len(result.Dropped) >= maxDropped {
				result.Dropped = append(result.Dropped, fmt.Sprintf("and what %d more changes drop", len(changes)-i))
				break
			}
			for _, text := range c.Dropped() {
				result.Dropped = append(result.Dropped, changePrefix(id, c)+text)
			}
		}
	})
}

func (h limitHandlers) register(mux router, book billingBook) {
	mux.HandleFunc("GET /v1/limits", h.list)
	mux.HandleFunc("PUT /v1/limits", withLossPolicy(book, h.apply))
	mux.HandleFunc("POST /v1/limits/diff", withLossPolicy(book, h.diff))
	mux.HandleFunc("GET /v1/limits/{name}", h.get)
	mux.HandleFunc("PUT /v1/limits/{name}", withLossPolicy(book, h.put))
	mux.HandleFunc("DELETE /v1/limits/{name}", withLossPolicy(book, h.delete))
	mux.HandleFunc("GET /v1/limits/{name}/overrides", h.get)
	mux.HandleFunc("PUT /v1/limits/{name}/overrides", h.put)
	mux.HandleFunc("PATCH /v1/limits/{name}/overrides", h.put)
	mux.HandleFunc("DELETE /v1/limits/{name}/overrides", h.delete)
}

func (h limitHandlers) list(w http.ResponseWriter, r *http.Request) {
	h.showAll(w, editResult{Warnings: h.differences(r, "")})
}

// differences says how the limits differ from this node's file. A request must ask for that, since programs compare the responses
// of several nodes. It does so in a header, since older nodes reject unknown query parameters.
func (h limitHandlers) differences(r *http.Request, name string) []string {
	if r.Header.Get("Prefer") != "differences" {
		return nil
	}
	return h.registry.Differences(name)
}

func (h limitHandlers) showAll(w http.ResponseWriter, result editResult) {
	set := h.registry.Set()
	all := showLimits(set.Entries()).withBansAndGrants(set)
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
	var result editResult
	if id.Key == "" {
		result.Warnings = h.differences(r, id.Limit)
	}
	h.show(w, id, result)
}

// show responds with the current state of one limit or one override. It reads no other entries, since there may be a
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
		}{showLimits(set.EntriesOf(id.Limit)).withBansAndGrants(set).Limits[0], result})
	}
}

// put serves PUT of a limit, and PUT and PATCH of an override.
func (h limitHandlers) put(w http.ResponseWriter, r *http.Request) {
	id, err := idOf(r)
	var body []byte
	if err == nil {
		body, err = readLimits(w, r)
	}
	if err == nil {
		err = senderOfSet(r, body).checkSet(h.registry.Set(), id)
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
	set := h.registry.Set()
	if !finishEdit(w, h.registry, err) {
		return
	}
	deletedByPatch := r.Method == http.MethodPatch && set.Find(set.Locate(id)) == nil
	if deletedByPatch {
		h.showDeleted(w, id, result)
		return
	}
	h.show(w, id, result)
}

func (h limitHandlers) delete(w http.ResponseWriter, r *http.Request) {
	var result editResult
	id, err := idOf(r)
	if err == nil {
		err = h.editor(r, id, &result).Delete(h.author(r), id)
	}
	if finishEdit(w, h.registry, err) {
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

// apply serves PUT /v1/limits: it creates or updates the limits and overrides of the limits file in the body. With
// prune=true it also deletes those that the file lacks.
func (h limitHandlers) apply(w http.ResponseWriter, r *http.Request) {
	body, prune, err := fileOf(w, r)
	if err == nil {
		err = senderOfApply(r, body).checkApply(h.registryFor(r), body, prune)
	}
	var result editResult
	if err == nil {
		err = h.editor(r, limits.ID{}, &result).Apply(h.author(r), body, prune)
	}
	if err == nil {
		h.audit(r).Applied(prune, result.changes)
	}
	if err == nil && prune {
		result.Warnings = append(result.Warnings, h.registry.PruneWarnings(body)...)
	}
	if finishEdit(w, h.registry, err) {
		h.showAll(w, result)
	}
}

// isolationWarnings returns a warning for the operator if this node has not yet reached the rest of its cluster.
// Otherwise it returns nil.
func isolationWarnings(registry *limits.Registry) []string {
	if !registry.Isolated() {
		return nil
	}
	return []string{"this node has not reached its cluster, so it may lack the cluster's edits, and its own edits are dropped if they conflict: " +
		"check the result once it has joined, or use another node"}
}

// finishEdit saves a successful edit to disk and returns true. If the edit has failed with err, or saving fails, it
// sends the error response and returns false.
func finishEdit(w http.ResponseWriter, registry *limits.Registry, err error) bool {
	for _, text := range isolationWarnings(registry) {
		// The warning is a header so that errors carry it too: a node cut off from its cluster may lack the limit.
		w.Header().Set("X-RateLimit-Warning", text)
	}
	if err != nil {
		respondError(w, err)
		return false
	}
	if err := registry.Save(); err != nil {
		respond(w, http.StatusServiceUnavailable, errorBody("unavailable",
			"the edit is in effect, but this node could not write it to --data, so a restart may undo it: "+err.Error()))
		return false
	}
	return true
}

// fileOf returns the limits file in the body of a request, and the query parameter prune.
func fileOf(w http.ResponseWriter, r *http.Request) (body []byte, prune bool, err error) {
	prune, err = pruneOf(r)
	if err == nil {
		body, err = readLimits(w, r)
	}
	return body, prune, err
}

// pruneOf parses the query parameter prune, and rejects any other. Otherwise a typo in the name would count as false,
// and keep limits that the caller wants deleted.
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

// readLimits reads a request body with a limits file, a limit or an override, and strips the fields that only responses
// have.
func readLimits(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := readBody(w, r)
	return withoutReadOnly(body), err
}

// excerpt serves GET /v1/limits/{name}?most=N: a limit with at most N each of its overrides, bans and grants. The admin
// page uses it, since a limit may have a million of them.
func (h limitHandlers) excerpt(w http.ResponseWriter, r *http.Request) {
	const largest = 1000
	params, err := readQuery(r, "most")
	n, parseErr := input.Int(params.Get("most"))
	set := h.registry.Set()
	id := limits.ID{Limit: r.PathValue("name")}
	switch {
	case err != nil:
	case parseErr != nil || n < 0 || n > largest:
		err = fmt.Errorf("most: %s is out of range: expected 0 to %d", request.Quote(params.Get("most")), largest)
	case set.Find(id) == nil:
		err = &limits.NotDefinedError{ID: id}
	}
	if err != nil {
		respondError(w, err)
		return
	}
	most := int(n)
	omitted := map[string]int{}
	l := limitOf(set.Find(id))
	for e := range set.EntriesOf(id.Limit) {
		if e.Key != "" && len(l.Overrides) < most {
			l.Overrides = append(l.Overrides, Override{Key: e.Key, Terms: termsOf(e)})
		} else if e.Key != "" {
			omitted["overrides"]++
		}
	}
	for kind, to := range map[string]*[]Layer{limits.Ban: &l.Bans, limits.Grant: &l.Grants} {
		for i, e := range set.Layers(id.Limit, kind) {
			if i < most {
				*to = append(*to, layerOf(e))
			} else {
				omitted[kind+"s"]++
			}
		}
	}
	respond(w, http.StatusOK, struct {
		Limit
		Omitted map[string]int `json:"omitted"`
	}{l, omitted})
}

// maxChanges is how many changes a Diff lists.
const maxChanges = 1000

// A Diff is the response to POST /v1/limits/diff: what PUT /v1/limits would change for the same request.
type Diff struct {
	// Created, Changed and Deleted count all limits and overrides, including those that Changes omits.
	Created int `json:"created"`
	Changed int `json:"changed"`
	Deleted int `json:"deleted"`

	Changes []Change `json:"changes"` // at most maxChanges; limits come first, so that many overrides cannot displace one
	Omitted int      `json:"omitted"` // how many changes are not listed
}

// A Change is the difference in one limit or override.
type Change struct {
	Name    string `json:"name"`
	Key     string `json:"key,omitempty"`     // "" for the limit itself
	Before  *Limit `json:"before,omitempty"`  // nil if the entry would be created
	After   *Limit `json:"after,omitempty"`   // nil if the entry would be deleted
	Dormant bool   `json:"dormant,omitempty"` // the override does not apply now, since its limit is gone or has another kind
}

// diff responds with the changes that apply would make. It is a separate route and not a dry-run parameter, since an
// older node might ignore a parameter and apply the file.
func (h limitHandlers) diff(w http.ResponseWriter, r *http.Request) {
	body, prune, err := fileOf(w, r)
	var changes []limits.Change
	if err == nil {
		changes, err = h.registryFor(r).Preview(body, prune)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	respond(w, http.StatusOK, showDiff(changes, h.registry.Set()))
}

func showDiff(changes []limits.Change, now *limits.Set) Diff {
	d := Diff{Changes: []Change{}, Omitted: max(0, len(changes)-maxChanges)}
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
		if len(d.Changes) == maxChanges {
			continue
		}
		shown := Change{Name: c.Limit, Key: c.Key, Dormant: c.Dormant}
		if c.Before != nil {
			shown.Before = new(limitOf(c.Before))
		}
		if c.After == nil && c.Key == "" {
			shown.Before.addBansAndGrants(now)
		}
		if c.After != nil { // shown without version, node and time, since no edit was made
			shown.After = new(limitOf(&limits.Entry{ID: c.ID, Terms: c.After.Terms, Origin: c.After.Origin}))
		}
		d.Changes = append(d.Changes, shown)
	}
	return d
}

// maxWarnings is roughly how many warnings a response lists. A limits file may have a million overrides.
const maxWarnings = 100

// editWarnings returns the warnings about the changes of an edit. The id is the limit or override that the request has
// named, or zero for a whole file.
func editWarnings(set *limits.Set, id limits.ID, changes []limits.Change) (all []string) {
	for _, c := range changes {
		if len(all) >= maxWarnings {
			break
		}
		for _, w := range set.WarningsOf(c, id.Key) {
			all = append(all, changePrefix(id, c)+w.Field+": "+w.Message)
		}
	}
	return all
}

// changePrefix returns a prefix such as `api: key "k": ` for a message about a change. It omits the limit and the key
// if the request has named them in id.
func changePrefix(id limits.ID, c limits.Change) (prefix string) {
	if id.Limit == "" {
		prefix = c.Limit + ": "
	}
	if c.Key != "" && id.Key == "" {
		prefix += fmt.Sprintf("key %q: ", c.Key)
	}
	return prefix
}

// Conditional requests (RFC 9110) keep concurrent edits from overwriting each other. An ETag is a hash of the limits
// and overrides that it covers, so it is the same on all nodes that agree on those.

var errChanged = errors.New("the entry does not satisfy If-Match or If-None-Match, so nothing was changed: read it again, and repeat the edit")

// etagOf returns the ETag of some entries (limits or overrides). It returns "" for a nil entry, which stands for one
// that does not exist.
func etagOf(entries iter.Seq[*limits.Entry]) string {
	sum := xxhash.New()
	text := json.NewEncoder(sum)
	for e := range entries {
		if e == nil {
			return ""
		}
		_ = text.Encode([...]any{e.ID, e.Version, &e.Terms}) // cannot fail: these types always encode, and a hash accepts every write
	}
	return fmt.Sprintf(`"%016x"`, sum.Sum64())
}

// tagOf returns the ETag of a limit without its overrides, or of one override. For the zero ID, the ETag covers all
// limits and overrides.
func tagOf(set *limits.Set, id limits.ID) string {
	if id == (limits.ID{}) {
		return etagOf(set.Entries())
	}
	return etagOf(slices.Values([]*limits.Entry{set.Find(set.Locate(id))}))
}

// abandonAfter is how long an edit of limits must have waited for the cluster-wide lock before a closed connection
// cancels it. Tools such as nc close their half of the connection right after the request, and still expect the edit.
const abandonAfter = 5 * time.Second

var errAbandoned = errors.New("nothing was changed, since the connection was closed while the edit waited for other nodes")

// unlessAbandoned extends the precondition of an edit, so that it also fails if the caller has given up. An edit can
// wait a minute for the cluster-wide lock, and would otherwise take effect long after its command was interrupted.
func unlessAbandoned(r *http.Request, check func(*limits.Set) error) func(*limits.Set) error {
	received := time.Now()
	return func(set *limits.Set) error {
		if r.Context().Err() != nil && time.Since(received) >= abandonAfter {
			return errAbandoned
		}
		return check(set)
	}
}

// precondition returns a function that checks a request's If-Match and If-None-Match headers against the current
// limits.
func precondition(r *http.Request, id limits.ID) func(*limits.Set) error {
	match, noneMatch := r.Header.Values("If-Match"), r.Header.Values("If-None-Match")
	return func(set *limits.Set) error {
		if match == nil && noneMatch == nil {
			return nil
		}
		tag := tagOf(set, id)
		failsIfMatch := match != nil && !listsTag(match, tag)
		failsIfNoneMatch := listsTag(noneMatch, tag)
		if failsIfMatch || failsIfNoneMatch {
			return errChanged
		}
		return nil
	}
}

// listsTag reports whether the values of an If-Match or If-None-Match header contain tag or "*". It accepts weak ETags
// too, since proxies that compress responses weaken them.
func listsTag(values []string, tag string) bool {
	return tag != "" && slices.ContainsFunc(strings.Split(strings.Join(values, ","), ","), func(listed string) bool {
		listed = strings.TrimPrefix(strings.TrimSpace(listed), "W/")
		return listed == tag || listed == "*"
	})
}

// rejectPreconditions returns an error if a request has If-Match or If-None-Match. Keys have no ETag, and ignoring the
// header would let the caller rely on a check that never happens.
func rejectPreconditions(r *http.Request) error {
	if r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != "" {
		return errors.New("keys, bans and grants have no ETag: expected a request without If-Match and If-None-Match")
	}
	return nil
}
