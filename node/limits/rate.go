package limits

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Errors about a rate or a burst end with these texts.
const (
	ratesAllowed = "expected N/s, N/m, N/h, N/d or N/15m (any duration above zero), N from 1 on, or 0 for never"
	burstAllowed = "expected a whole number of tokens, 0 or more"
)

// ParseRate parses a rate such as 100/m: 100 tokens refill per minute. It also accepts unambiguous spellings such
// as 100/minute, "10_000 / Day" and 1.5k/15min. With the rate "0" a bucket never refills, and tokens and per are 0.
func ParseRate(s string) (tokens int64, per time.Duration, err error) {
	r, err := parseRate(s)
	return r.count, r.length, err
}

func parseRate(s string) (ratio, error) {
	if s == "0" || s == "0.0" { // some programs write all numbers with a decimal point
		return ratio{}, nil
	}
	r, err := parseRatio(s, ratesAllowed)
	switch {
	case err != nil:
	case r.count == 0:
		err = errors.New("the count must be at least 1: use a burst of 0 to deny everything, or the rate 0 to never refill")
	case r.length == 0:
		err = fmt.Errorf("a %s has no fixed length: use quota: %d/%[1]s", r.name, r.count)
	default:
		return r, nil
	}
	return ratio{}, fmt.Errorf("%s is not a rate: %w", quote(s), err)
}

// compactDuration matches the durations that v0.2.0 parses.
var compactDuration = regexp.MustCompile(`^([0-9.]+([nuµμm]?s|[mhdw]))+$`)

// canonicalRate returns a rate in a form that all releases parse. Parts that they parse already stay as written, so
// that nodes of all releases derive the same terms from one file.
func canonicalRate(s string) (string, error) {
	r, err := parseRate(s)
	if err != nil {
		return s, err
	}
	if r.count == 0 {
		return "0", nil
	}
	count, per := r.countText, r.periodText
	if !digits(count) {
		count = strconv.FormatInt(r.count, 10)
	}
	_, plainErr := time.ParseDuration(per)
	switch compact := compactDuration.MatchString(per); {
	case plainErr == nil:
	case compact && r.length%time.Hour != 0: // v0.2.0 stores 1d5m as 24h5m0s, and 1d as 24h
		per = r.length.String()
	case !compact && r.symbol != "":
		per = r.symbol
	default:
		per = shortDuration(r.length)
	}
	return count + "/" + per, nil
}

func digits(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// quote quotes a text from a request or a file for an error message. It cuts off long texts.
func quote(s string) string {
	const most = 64 // bytes
	if len(s) > most {
		s = s[:most] + "..."
	}
	return strconv.Quote(s)
}

// A fieldError says which field of a limit is invalid. The caller knows where the field was written and adds
// the place.
type fieldError struct {
	field string
	err   error
}

func (e *fieldError) Error() string { return e.field + ": " + e.err.Error() }
func (e *fieldError) Unwrap() error { return e.err }

// Inline returns the limit that a check has brought along. Without a burst it has as many tokens as the rate
// names. A rate of 0 needs a burst. The error names the invalid field.
func Inline(rate string, burst *int64) (bucket.Limit, error) {
	tokens, per, err := ParseRate(rate)
	if err != nil {
		return bucket.Limit{}, &fieldError{"rate", err}
	}
	field := "burst"
	if burst == nil {
		if tokens == 0 {
			return bucket.Limit{}, &fieldError{"burst", errors.New("is needed with a rate of 0")}
		}
		field, burst = "rate", &tokens
	}
	if *burst < 0 {
		return bucket.Limit{}, &fieldError{"burst", fmt.Errorf("%d is not a burst: %s", *burst, burstAllowed)}
	}
	l, err := bucket.NewLimit(tokens, per, *burst)
	if err != nil {
		return bucket.Limit{}, &fieldError{field, err}
	}
	return l, nil
}
