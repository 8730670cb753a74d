package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/events"
	"github.com/tokenring/tokenring/transport/request"
)

// An eventFeed reads the recent events of keys, such as denials and lockouts.
type eventFeed interface {
	Read(context.Context, events.Query) (events.Page, error)
}

// eventsHandler serves GET /v1/events.
type eventsHandler struct {
	feed   eventFeed
	limits *limits.Registry
	counts func(limit string) bool
}

func (h eventsHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h.feed == nil {
		respondNoRoute(w, r)
		return
	}
	q, err := h.query(r)
	var page events.Page
	if err == nil {
		page, err = h.feed.Read(r.Context(), q)
	}
	// Report an undefined limit only on an empty first page, where it is probably a typo. A deleted limit may still
	// have events, and a client that polls with a cursor should keep waiting in case the limit is defined again.
	if err == nil && q.Limit != "" && q.Cursor == "" && len(page.Events) == 0 && !h.counts(q.Limit) {
		err = &limits.NotDefinedError{ID: limits.ID{Limit: q.Limit}}
	}
	if err != nil {
		respondError(w, err)
		return
	}
	respond(w, http.StatusOK, page)
}

// query parses the query parameters. An empty parameter counts as absent.
func (h eventsHandler) query(r *http.Request) (q events.Query, err error) {
	params, err := readQuery(r, "limit", "key", "type", "since", "cursor", "order", "page_size")
	if err != nil {
		return q, err
	}
	q.Limit = params.Get("limit")
	q.Cursor = params.Get("cursor")
	q.Newest = params.Get("order") == "newest"
	if order := params.Get("order"); order != "" && order != "oldest" && !q.Newest {
		return q, fmt.Errorf("order: %s is unknown: expected oldest or newest", request.Quote(order))
	}
	if key := params.Get("key"); key != "" && !limits.ValidKey(key) {
		return q, errors.New("key: it is too long or not text: expected 1 to 1024 bytes of UTF-8, or the digest of a longer key")
	} else if key != "" {
		q.Keys = recordedKeys(h.limits.Set(), q.Limit, key)
	}
	if names := params.Get("type"); names != "" {
		for name := range strings.SplitSeq(names, ",") {
			kind, err := events.ParseType(strings.TrimSpace(name))
			if err != nil {
				return q, fmt.Errorf("type: %w", err)
			}
			if !slices.Contains(q.Types, kind) {
				q.Types = append(q.Types, kind)
			}
		}
	}
	if size := params.Get("page_size"); size != "" {
		n, err := input.Int(size)
		q.Most = int(n)
		if err != nil || n < 1 || n > events.MaxPage {
			return q, fmt.Errorf("page_size: %s is out of range: expected 1 to %d", request.Quote(size), events.MaxPage)
		}
	}
	if since := params.Get("since"); since != "" {
		q.Since, err = parseSince(since)
	}
	return q, err
}

// parseSince parses the parameter since: a duration before now, or a time.
func parseSince(s string) (time.Time, error) {
	if d, err := limits.ParseLifetime(s); err == nil {
		return time.Now().Add(-d), nil
	}
	at, err := limits.ParseExpires(s)
	if err == nil {
		return at, nil
	}
	if at, err := limits.ParseExpires(strings.ReplaceAll(s, " ", "+")); err == nil { // in a URL, an unescaped + of a time zone offset is decoded as a space
		return at, nil
	}
	if strings.Contains(s, "-") && strings.Contains(s, ":") { // it looks like a time, so return the more specific error
		return time.Time{}, fmt.Errorf("since: %w", err)
	}
	return time.Time{}, fmt.Errorf("since: %s is neither a duration nor a time: expected one such as 2h, or a time with its zone such as 2027-03-01T09:00:00Z", request.Quote(s))
}
