package admin

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
)

// The largest bodies in bytes. Parsing one takes about fifty times its size in memory.
const (
	mostBody       = 64 << 10
	mostLimitsBody = 16 << 20 // of limitsRoutes
)

// limitsRoutes are the patterns whose body is a limits file or a limit, with any number of overrides.
var limitsRoutes = []string{"PUT /v1/limits", "POST /v1/limits/diff", "PUT /v1/limits/{name}"}

var errTooLarge = errors.New("the body is too large")

func tooLarge(most int64) error {
	return fmt.Errorf("%w: expected at most %d bytes", errTooLarge, most)
}

// boundBodies refuses a request whose body is too large for its route in mux. It reads nothing of one that announces its length.
func boundBodies(mux *http.ServeMux, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		most := int64(mostBody)
		if _, pattern := mux.Handler(r); slices.Contains(limitsRoutes, pattern) {
			most = mostLimitsBody
		}
		if err := boundBody(w, r, most); err != nil {
			w.Header().Set("Connection", "close") // or net/http would wait for the rest of the body before it responds
			respondError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func boundBody(w http.ResponseWriter, r *http.Request, most int64) error {
	if r.ContentLength > most {
		return tooLarge(most)
	}
	if r.ContentLength >= 0 {
		return nil
	}
	// Only reading tells the length of a chunked body, and some routes act without reading theirs.
	r.Body = http.MaxBytesReader(w, r.Body, most)
	body, err := readBody(w, r)
	r.Body = io.NopCloser(bytes.NewReader(body))
	return err
}

// readBody returns the body of a request that has passed boundBodies.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	if bound, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, tooLarge(bound.Limit)
	} else if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	// The body is complete, so its timeout ends. This fails only in tests, which have no connection.
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return body, nil
}
