package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// mostBody is the largest body of a request in bytes, for example of one with a limits file.
const mostBody = 16 << 20

var errTooLarge = fmt.Errorf("the body is too large: want at most %d bytes", mostBody)

// Limits is the answer to GET /v1/limits. In YAML it is a limits file. In JSON it has the same fields and
// some more.
type Limits struct {
	Limits []Limit `json:"limits" yaml:"limits"`
	// Dormant has the number of overrides that do not apply since their limit is gone or has another kind, by its name.
	Dormant map[string]int `json:"dormant,omitempty" yaml:"-"`
}

// A Limit is one limit with its overrides.
type Limit struct {
	Name      string `json:"name" yaml:"name"`
	Terms     `yaml:",inline"`
	OnFailure string          `json:"on_failure,omitempty" yaml:"on_failure,omitempty"`
	Identify  string          `json:"identify,omitempty" yaml:"identify,omitempty"`
	Secret    bool            `json:"secret,omitempty" yaml:"secret,omitempty"`
	Shadow    bool            `json:"shadow,omitempty" yaml:"shadow,omitempty"`
	MaxWait   string          `json:"max_wait,omitempty" yaml:"max_wait,omitempty"`
	Lockout   string          `json:"lockout,omitempty" yaml:"lockout,omitempty"`
	Plans     map[string]Plan `json:"plans,omitempty" yaml:"plans,omitempty"`
	PlanFrom  string          `json:"plan_from,omitempty" yaml:"plan_from,omitempty"`
	KeepUsage string          `json:"keep_usage,omitempty" yaml:"keep_usage,omitempty"`
	Overrides []Override      `json:"overrides,omitempty" yaml:"overrides,omitempty"`
}

// A Plan has the parameters of one tier of a limit.
type Plan struct {
	Rate       string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst      *int64 `json:"burst,omitempty" yaml:"burst,omitempty"`
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`
	Unlimited  bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`
}

// Then has the fields of the override that follows one which expires.
type Then struct {
	Plan      `yaml:",inline"`
	Name      string `json:"plan,omitempty" yaml:"plan,omitempty"` // of a plan, in place of parameters
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
}

// An Override has the rate and the burst of one key, in place of those of the limit.
type Override struct {
	Key   string `json:"key" yaml:"key"`
	Terms `yaml:",inline"`
}

// Terms are the fields that limits and overrides have in common.
type Terms struct {
	Rate      string `json:"rate,omitempty" yaml:"rate,omitempty"`
	Burst     *int64 `json:"burst,omitempty" yaml:"burst,omitempty"` // nil if unlimited, or if there is no rate
	Unlimited bool   `json:"unlimited,omitempty" yaml:"unlimited,omitempty"`

	// In place of rate and burst. An override has the time zone and the hold of its limit.
	Quota      string `json:"quota,omitempty" yaml:"quota,omitempty"`
	Timezone   string `json:"timezone,omitempty" yaml:"timezone,omitempty"`
	Concurrent int64  `json:"concurrent,omitempty" yaml:"concurrent,omitempty"`
	Hold       string `json:"hold,omitempty" yaml:"hold,omitempty"`
	Window     string `json:"window,omitempty" yaml:"window,omitempty"`

	Plan      string `json:"plan,omitempty" yaml:"plan,omitempty"` // of an override, in place of all of the above
	AnchorDay int64  `json:"anchor_day,omitempty" yaml:"anchor_day,omitempty"`
	Expires   string `json:"expires,omitempty" yaml:"expires,omitempty"` // of an override, in RFC 3339
	Then      *Then  `json:"then,omitempty" yaml:"then,omitempty"`
	Expired   bool   `json:"expired,omitempty" yaml:"-"` // by the clock of the node that responds

	Version uint64 `json:"version" yaml:"-"`           // the edit with the highest one counts; 0 if there was none
	Origin  string `json:"origin" yaml:"-"`            // built-in, file or command
	Node    string `json:"node,omitempty" yaml:"-"`    // id of the node where the last edit was made
	Changed string `json:"changed,omitempty" yaml:"-"` // time of the last edit, by the clock of that node
	By      string `json:"by,omitempty" yaml:"-"`      // name of the token of who made it; "" without a token
}

func termsOf(e *limits.Entry) Terms {
	extra := e.Extras.Terms()
	t := Terms{
		Plan: extra.Plan, AnchorDay: extra.AnchorDay, Expires: extra.Expires, Expired: extra.Expires != "" && e.Expired(time.Now()),
		Version: e.Version, Origin: e.Origin, Node: e.Node, By: e.By,
	}
	if !extra.Inherits {
		t.Rate, t.Unlimited, t.Quota, t.Timezone, t.Concurrent, t.Hold = e.Rate, e.Unlimited, e.Quota, e.Timezone, e.Concurrent, e.Hold
		if t.Window = e.Window; !e.Unlimited && e.Quota == "" && e.Concurrent == 0 && e.Window == "" {
			t.Burst = &e.Burst
		}
	}
	if extra.Then != "" {
		then := new(Then)
		_ = json.Unmarshal([]byte(extra.Then), then) // cannot fail, since the registry has validated the text
		t.Then = then
	}
	if e.Time != 0 {
		t.Changed = time.Unix(e.Time, 0).UTC().Format(time.RFC3339)
	}
	return t
}

// showLimits converts entries, in which each limit comes before its overrides.
func showLimits(entries iter.Seq[*limits.Entry]) Limits {
	all := Limits{Limits: []Limit{}}
	for e := range entries {
		if e.Key != "" {
			l := &all.Limits[len(all.Limits)-1]
			l.Overrides = append(l.Overrides, Override{Key: e.Key, Terms: termsOf(e)})
			continue
		}
		all.Limits = append(all.Limits, limitOf(e))
	}
	return all
}

// limitOf converts one entry, without overrides.
func limitOf(e *limits.Entry) Limit {
	l := Limit{Name: e.Limit, Terms: termsOf(e), OnFailure: e.OnFailure, Secret: e.Secret, Shadow: e.Shadow}
	if e.Identify != "" {
		l.Identify = "header:" + e.Identify
	}
	extra := e.Extras.Terms()
	l.KeepUsage, l.MaxWait, l.Lockout = extra.KeepUsage, extra.MaxWait, extra.Lockout
	if extra.PlanFrom != "" {
		l.PlanFrom = "header:" + extra.PlanFrom
	}
	if extra.Plans != "" {
		_ = json.Unmarshal([]byte(extra.Plans), &l.Plans) // cannot fail, since the registry has written the text
	}
	return l
}

// limitHandlers show limits and edit them. The registry tells all other nodes of an edit.
type limitHandlers struct {
	registry *limits.Registry
	auditor
}

// audited returns the registry for the edits of a request.
func (h limitHandlers) audited(r *http.Request) *limits.Registry {
	return h.registry.Observed(h.audit(r).Edited)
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
	mux.HandleFunc("DELETE /v1/limits/{name}/overrides", h.delete)
}

func (h limitHandlers) list(w http.ResponseWriter, _ *http.Request) {
	set := h.registry.Set()
	all := showLimits(set.Entries())
	all.Dormant = maps.Collect(set.Dormant())
	respond(w, http.StatusOK, all)
}

func (h limitHandlers) get(w http.ResponseWriter, r *http.Request) {
	id, err := idOf(r)
	if err != nil {
		respondError(w, err)
		return
	}
	h.show(w, id)
}

// show answers with one limit, or one override, as it is now. It looks at nothing else, since there may be a
// million overrides.
func (h limitHandlers) show(w http.ResponseWriter, id limits.ID) {
	set := h.registry.Set()
	id = set.Locate(id)
	e := set.Find(id)
	switch {
	case set.Find(limits.ID{Limit: id.Limit}) == nil:
		respondError(w, &limits.NotDefinedError{ID: limits.ID{Limit: id.Limit}})
	case e == nil:
		respondError(w, &limits.NotDefinedError{ID: id})
	case id.Key != "":
		respond(w, http.StatusOK, Override{Key: e.Key, Terms: termsOf(e)})
	default:
		respond(w, http.StatusOK, showLimits(set.EntriesOf(id.Limit)).Limits[0])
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
	}
	switch {
	case err != nil:
	case id.Key == "":
		err = h.audited(r).PutLimit(h.author(r), id.Limit, body)
	default:
		err = h.audited(r).PutOverride(h.author(r), id, body)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	if !h.saved(w) {
		return
	}
	h.show(w, id)
}

func (h limitHandlers) delete(w http.ResponseWriter, r *http.Request) {
	id, err := idOf(r)
	if err == nil {
		err = h.audited(r).Delete(h.author(r), id)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	if !h.saved(w) {
		return
	}
	respond(w, http.StatusOK, struct {
		Name    string `json:"name"`
		Key     string `json:"key,omitempty"`
		Deleted bool   `json:"deleted"`
	}{id.Limit, h.registry.Set().Locate(id).Key, true})
}

// apply edits all limits that differ in a limits file. With prune=true it also deletes what the file does not
// have.
func (h limitHandlers) apply(w http.ResponseWriter, r *http.Request) {
	body, prune, err := fileOf(w, r)
	if err == nil && sendsYAMLAsJSON(r, body) {
		err = applyWouldDropFields(h.registry, body, prune)
	}
	log, changed := h.audit(r), 0
	if err == nil {
		err = h.registry.Observed(func(changes []limits.Change) {
			changed = len(changes)
			log.Edited(changes)
		}).Apply(h.author(r), body, prune)
	}
	if err != nil {
		respondError(w, err)
		return
	}
	log.Applied(prune, changed)
	if !h.saved(w) {
		return
	}
	h.list(w, r)
}

// saved reports whether all edits are on disk, and responds with an error if not.
func (h limitHandlers) saved(w http.ResponseWriter) bool {
	err := h.registry.Save()
	if err != nil {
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
		return false, fmt.Errorf("read query: %w: want ?prune=true, ?prune=false or none", err)
	}
	for name := range params {
		if name != "prune" {
			return false, fmt.Errorf("%.64q is not a parameter: want prune=true or prune=false", name)
		}
	}
	prune := params.Get("prune")
	if prune != "" && prune != "true" && prune != "false" {
		return false, fmt.Errorf("prune: %q is not a boolean: want true or false", prune)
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
		return id, errors.New("a limit has no parameters: want /v1/limits/NAME, or /v1/limits/NAME/overrides?key=KEY")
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

func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, mostBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, errTooLarge
	} else if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	// The body is complete, so its timeout ends. This fails only in tests, which have no connection.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return body, nil
}

// readLimits returns a body with a limits file, a limit or an override.
func readLimits(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := readBody(w, r)
	return withoutReadOnly(body), err
}
