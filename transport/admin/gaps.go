package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/usage"
)

// A gapKeeper is a UsageLister that also knows the gaps of all reports.
type gapKeeper interface {
	OpenGaps(ctx context.Context, await bool) []usage.OpenGap
	Accept(ctx context.Context, id, by, reason string) (usage.Interval, error)
}

// A GapList is the response to GET /v1/gaps.
type GapList struct {
	Gaps []OpenGap `json:"gaps"`
}

// An OpenGap makes the reports of some limits incomplete.
type OpenGap struct {
	UsageInterval
	Limits  []string `json:"limits"`
	Message string   `json:"message"` // what is in doubt
	Remedy  string   `json:"remedy"`  // what would close it
}

type gapHandler struct {
	gaps gapKeeper
	auditor
}

func (h gapHandler) register(mux router) {
	mux.HandleFunc("GET /v1/gaps", h.list)
	mux.HandleFunc("PUT /v1/gaps/{id}/accepted", h.accept)
}

func (h gapHandler) list(w http.ResponseWriter, r *http.Request) {
	if _, err := readQuery(r); err != nil {
		respondError(w, err)
		return
	}
	list := GapList{Gaps: []OpenGap{}}
	if h.gaps != nil {
		for _, g := range h.gaps.OpenGaps(r.Context(), true) {
			list.Gaps = append(list.Gaps, OpenGap{intervalOf(g.Interval), g.Limits, g.Message, g.Remedy})
		}
	}
	respond(w, http.StatusOK, list)
}

func (h gapHandler) accept(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	reason, err := readReason(w, r)
	if err == nil && h.gaps == nil {
		err = usage.ErrNoGap
	}
	var gap usage.Interval
	if err == nil {
		gap, err = h.gaps.Accept(r.Context(), id, h.author(r), reason)
	}
	shown := intervalOf(gap)
	// An earlier acceptance stays as it is, so its record must not be contradicted. One that could not be saved is in force too.
	if shown.Accepted && shown.AcceptedBy == h.author(r) && shown.AcceptedFor == strings.TrimSpace(reason) {
		h.audit(r).GapAccepted(id, string(gap.Reason), gap.Node, shown.From, *shown.To, shown.AcceptedFor)
	}
	if err != nil {
		respondError(w, fmt.Errorf("accept gap %.64q: %w", id, err))
		return
	}
	respond(w, http.StatusOK, shown)
}

// maxAcceptance bounds the body of an acceptance in bytes.
const maxAcceptance = 4 << 10

func readReason(w http.ResponseWriter, r *http.Request) (string, error) {
	if _, err := readQuery(r); err != nil {
		return "", err
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxAcceptance))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return "", fmt.Errorf("the body has more than 4 KiB: expected a reason of at most %d bytes", usage.MaxReasonBytes)
	}
	errNoReason := errors.New(`the body has no reason: expected {"reason":"..."}`)
	var body map[string]json.RawMessage
	if err != nil || json.Unmarshal(data, &body) != nil {
		return "", errNoReason
	}
	for field := range body {
		if field != "reason" { // it may ask for a dry run, and an acceptance cannot be undone
			return "", fmt.Errorf("unknown field %.64q: expected only reason", field)
		}
	}
	var reason string
	if json.Unmarshal(body["reason"], &reason) != nil {
		return "", errNoReason
	}
	return reason, nil
}

// adviseOfGaps warns of gaps when they arise, so that the invoice job is not the first to notice.
func (o *overviewer) adviseOfGaps(ctx context.Context, await bool) (a adviser) {
	gaps, ok := o.config.Usage.(gapKeeper)
	if !ok || o.config.Ring.NotReady() != "" { // a node that starts has yet to hear from the others
		return nil
	}
	open := gaps.OpenGaps(ctx, await)
	const most, see = 5, "See tokenring gaps."
	for _, g := range open[:min(len(open), most)] {
		a.add(checkGaps, warning, g.Remedy+" "+see, "Usage reports of %s are incomplete from %s (gap %s): %s.",
			input.Cut(strings.Join(g.Limits, ", "), 200), time.Unix(0, g.From).UTC().Format(time.RFC3339), g.ID, g.Message)
	}
	if len(open) > most {
		a.add(checkGaps, warning, see, "Usage reports have %d more open gaps.", len(open)-most)
	}
	return a
}
