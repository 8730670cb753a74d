package admin

import (
	"fmt"
	"net/http"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// excerpt responds with a limit and the first of its overrides, bans and grants, for the page. There may be a million.
func (h limitHandlers) excerpt(w http.ResponseWriter, r *http.Request) {
	const largest = 1000
	params, err := readQuery(r, "most")
	n, wrong := input.Int(params.Get("most"))
	set, id := h.registry.Set(), limits.ID{Limit: r.PathValue("name")}
	switch {
	case err != nil:
	case wrong != nil || n < 0 || n > largest:
		err = fmt.Errorf("most: %s is out of range: expected 0 to %d", request.Quote(params.Get("most")), largest)
	case set.Find(id) == nil:
		err = &limits.NotDefinedError{ID: id}
	}
	if err != nil {
		respondError(w, err)
		return
	}
	most, omitted := int(n), map[string]int{}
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
