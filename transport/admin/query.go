package admin

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/request"
)

// readQuery returns the parameters of a request, each of which must be known and given once.
func readQuery(r *http.Request, known ...string) (url.Values, error) {
	expected := "none"
	if len(known) > 0 {
		expected = known[len(known)-1]
	}
	if len(known) > 1 {
		expected = strings.Join(known[:len(known)-1], ", ") + " or " + expected
	}
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("query: %w: expected %s, URL-encoded", err, expected)
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		switch {
		case !slices.Contains(known, name):
			return nil, fmt.Errorf("unknown parameter %s: expected %s", request.Quote(name), expected)
		case len(params[name]) > 1:
			return nil, fmt.Errorf("%s: given %d times: expected it once", name, len(params[name]))
		}
	}
	return params, nil
}
