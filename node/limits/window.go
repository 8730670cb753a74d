package limits

import (
	"fmt"

	"github.com/tokenring/tokenring/bucket"
)

// WindowsSince is the first version of the peer protocol that knows sliding windows.
const WindowsSince = 5

const windowsAllowed = "expected hits per duration such as 5/15m, with 1 to 1000 hits"

// parseWindow reads a sliding window such as 5/15m.
func parseWindow(s string) (bucket.Limit, error) {
	r, err := parseRatio(s, windowsAllowed)
	switch {
	case err != nil:
		return bucket.Limit{}, fmt.Errorf("%s is not a window: %w", quote(s), err)
	case r.count == 0:
		return bucket.Limit{}, fmt.Errorf("%s allows nothing: expected at least 1, or a burst of 0 to deny everything", quote(s))
	case r.count > bucket.MaxHits:
		return bucket.Limit{}, fmt.Errorf("%s has too many hits, since each is stored: expected at most %d, or a rate", quote(s), bucket.MaxHits)
	}
	return bucket.NewWindow(r.count, r.length)
}

func canonicalWindow(s string) (string, error) {
	l, err := parseWindow(s)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(l.Burst(), "/", shortDuration(l.FillTime())), nil
}
