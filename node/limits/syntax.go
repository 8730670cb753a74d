package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/textproto"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/input"
)

// This file parses the values of fields: rates, quotas, windows, durations, times, thresholds, headers and names. Users
// may write them in many ways, such as "10k / Day". Only the canonical forms are stored or sent, since older nodes
// parse nothing else.

// A ratio is a count per period, such as 100/minute. Rates, quotas and windows share this syntax.
type ratio struct {
	count int64
	period
	countText, periodText string // the two parts as the user has written them
}

var (
	perWord     = regexp.MustCompile(`(?i)\s+per\s+`)
	requestWord = regexp.MustCompile(`(?i)\s*(r|reqs?|requests?)$`) // nginx writes 10r/s
)

// parseRatio parses a count per period, such as 100/minute. The error names the invalid part. allowed describes the
// valid forms, and goes into the error if no part is recognized.
func parseRatio(s, allowed string) (r ratio, err error) {
	count, per, found := strings.Cut(s, "/")
	if !found {
		at := perWord.FindStringIndex(s)
		if at == nil {
			return r, separatorError(strings.TrimSpace(s), allowed)
		}
		count, per = s[:at[0]], s[at[1]:]
	}
	if strings.Contains(per, "/") {
		return r, errors.New(`the separator "/" occurs more than once`)
	}
	r.countText, r.periodText = strings.TrimSpace(count), strings.TrimSpace(per)
	count = r.countText
	if !isDigits(count) {
		count = requestWord.ReplaceAllString(count, "")
	}
	r.count, err = parseCount(count)
	if err != nil {
		return r, err
	}
	r.period, err = parsePeriod(r.periodText)
	return r, err
}

func separatorError(s, allowed string) error {
	switch _, err := parseCount(s); {
	case err == nil:
		return fmt.Errorf("the period is missing: expected a slash and a unit, such as %.32s/minute", s)
	case s != "" && isDigits(s[:1]):
		return errors.New(`the separator is missing: expected "/" between count and period, such as 100/minute`)
	}
	return errors.New(allowed)
}

var (
	// groupedCount matches counts with digit separators. A comma, an apostrophe or a space must be followed by exactly
	// three digits.
	groupedCount = regexp.MustCompile(`^([0-9]+(_[0-9]+)+|[1-9][0-9]{0,2}((,[0-9]{3})+|(['’\p{Zs}][0-9]{3})+))$`)
	scaledCount  = regexp.MustCompile(`^([0-9]{1,32}(?:\.[0-9]{1,32})?) ?([kKmM]?)$`)
	multipliers  = map[string]int64{"": 1, "k": 1e3, "K": 1e3, "M": 1e6}

	errTooLarge = fmt.Errorf("the count is too large: at most %d", int64(math.MaxInt64))
)

// ParseNumber parses the value of a numeric field, such as a burst. It accepts what input.Int does, and the
// spellings of the count in a rate.
func ParseNumber(s string) (int64, error) {
	n, err := input.Int(s)
	if err != nil {
		if count, err := parseCount(s); err == nil {
			return count, nil
		}
	}
	return n, err
}

// parseCount parses a whole number such as 10000, 10_000, 10,000, 10k or 1.5M.
func parseCount(s string) (int64, error) {
	if !isDigits(s) && groupedCount.MatchString(s) {
		s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return !unicode.IsDigit(r) }), "")
	}
	if isDigits(s) {
		n, err := strconv.ParseInt(s, 10, 64)
		if err != nil {
			return 0, errTooLarge
		}
		return n, nil
	}
	_, err := input.Int(strings.TrimRight(s, " kKM"))
	_, dotted := errors.AsType[*input.ThousandsError](err)
	parts := scaledCount.FindStringSubmatch(s)
	switch {
	case s == "":
		return 0, errors.New("the count is missing: expected a whole number, such as 100")
	case dotted && !strings.HasPrefix(s, "0."):
		return 0, fmt.Errorf("the count %s is ambiguous, since the dot may separate thousands or decimals: write plain digits", quote(s))
	case strings.Contains(s, ","):
		return 0, fmt.Errorf("the count %s is ambiguous: a comma can only separate thousands, as in 1,500", quote(s))
	case parts == nil:
		return 0, fmt.Errorf("the count %s is invalid: expected a whole number, such as 100, 10_000 or 10k", quote(s))
	case parts[2] == "m":
		return 0, fmt.Errorf("the count %s is ambiguous: write %sM for millions", quote(s), parts[1])
	}
	n, _ := new(big.Rat).SetString(parts[1]) // cannot fail, since the pattern matches only decimals
	n.Mul(n, big.NewRat(multipliers[parts[2]], 1))
	switch {
	case !n.IsInt():
		return 0, fmt.Errorf("the count %s is not a whole number: use a longer period, such as 3/2s for 1.5/s", quote(s))
	case !n.Num().IsInt64():
		return 0, errTooLarge
	}
	return n.Num().Int64(), nil
}

// namedPeriods maps the length that input.Duration returns for one unit, such as 31 days for a month, to that unit.
var namedPeriods = map[time.Duration]period{
	time.Millisecond:     {"", "", time.Millisecond}, // unnamed, since older nodes parse 100/1ms but not 100/ms
	time.Second:          {"second", "s", time.Second},
	time.Minute:          {"minute", "m", time.Minute},
	time.Hour:            {"hour", "h", time.Hour},
	24 * time.Hour:       {"day", "d", 24 * time.Hour},
	7 * 24 * time.Hour:   {"week", "", 7 * 24 * time.Hour},
	31 * 24 * time.Hour:  {"month", "", 0},
	366 * 24 * time.Hour: {"year", "", 0},
}

// unitNamed returns the period for a word such as s, Minute or days.
func unitNamed(word string) (period, bool) {
	length, _ := input.Duration("1" + word)
	p, known := namedPeriods[length]
	return p, known
}

// A period is either a named unit or a duration. The difference matters for quotas: "day" follows the calendar, and 24h
// does not.
type period struct {
	name, symbol string        // the unit in a canonical quota ("minute") and rate ("m"); "" for a duration
	length       time.Duration // 0 for a month or a year, whose length varies
}

// followsCalendar reports whether a quota with this period depends on a time zone.
func (p period) followsCalendar() bool {
	return p.name != "" && (p.length == 0 || p.length > time.Hour)
}

const unitsAllowed = "expected second, minute, hour, day, week, month or year, or a duration such as 15m"

var (
	oneUnit    = regexp.MustCompile(`^(?:1[\s\p{Zs}]*)?(\pL+)$`)
	isMultiple = regexp.MustCompile(`^[0-9]+[\s\p{Zs}]*\pL+$`)
	isoMonth   = regexp.MustCompile(`^P[^T]*[YM]`)
	unitWords  = regexp.MustCompile(`\pL+`)
)

// commonPeriods finds the usual units without a regular expression, since inline limits are parsed for each check.
var commonPeriods = func() map[string]period {
	all := map[string]period{}
	for _, p := range namedPeriods {
		all[p.name], all[p.symbol] = p, p
	}
	delete(all, "")
	return all
}()

// parsePeriod parses a period such as s, Minute, 15m, 1h30m or "30 days".
func parsePeriod(s string) (period, error) {
	if p, known := commonPeriods[strings.TrimPrefix(s, "1")]; known {
		return p, nil
	}
	if length, err := time.ParseDuration(s); err == nil && s[0] != '+' {
		return fixedPeriod(s, length)
	}
	if one := oneUnit.FindStringSubmatch(s); one != nil {
		if p, known := unitNamed(one[1]); known {
			return p, nil
		}
	}
	length, err := input.Duration(s)
	for _, word := range unitWords.FindAllString(s, -1) {
		switch p, known := unitNamed(word); {
		case known && p.length == 0, err == nil && isoMonth.MatchString(s):
			return period{}, fmt.Errorf("the period %s has no fixed length: expected one %s, or a number of days such as 90d", quote(s), cmp.Or(p.name, "month"))
		case known || err == nil:
		case word == "M":
			return period{}, errors.New(`the unit "M" is ambiguous: write minute or month`)
		default:
			return period{}, fmt.Errorf("the unit %s is unknown: %s", quote(word), unitsAllowed)
		}
	}
	switch {
	case s == "":
		return period{}, errors.New("the period is missing: " + unitsAllowed)
	case isDigits(s):
		return period{}, fmt.Errorf("the period %s has no unit: write %.20[2]ss for seconds or %.20[2]sm for minutes", quote(s), s)
	case err != nil && isMultiple.MatchString(s):
		return period{}, fmt.Errorf("the period %s is too long", quote(s))
	case err != nil || s[0] == '+':
		return period{}, fmt.Errorf("the period %s is invalid: %s", quote(s), unitsAllowed)
	}
	return fixedPeriod(s, length)
}

func fixedPeriod(s string, length time.Duration) (period, error) {
	if length <= 0 {
		return period{}, fmt.Errorf("the period %s must be longer than zero", quote(s))
	}
	return period{length: length}, nil
}

// These texts describe the valid rates and bursts at the end of error messages.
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

// compactDuration matches the durations that release v0.2.0 parses, such as 1d12h.
var compactDuration = regexp.MustCompile(`^([0-9.]+([nuµμm]?s|[mhdw]))+$`)

// canonicalRate returns a rate in a form that all releases parse. A count or a period that they already parse keeps its
// spelling, so that nodes of all releases derive the same Terms from one file.
func canonicalRate(s string) (string, error) {
	r, err := parseRate(s)
	if err != nil {
		return s, err
	}
	if r.count == 0 {
		return "0", nil
	}
	count, per := r.countText, r.periodText
	if !isDigits(count) {
		count = strconv.FormatInt(r.count, 10)
	}
	_, plainErr := time.ParseDuration(per)
	switch compact := compactDuration.MatchString(per); {
	case plainErr == nil:
	case compact && r.length%time.Hour != 0: // match v0.2.0, which stores 1d5m as 24h5m0s but 1d as 24h
		per = r.length.String()
	case !compact && r.symbol != "":
		per = r.symbol
	default:
		per = shortDuration(r.length)
	}
	return count + "/" + per, nil
}

func isDigits(s string) bool {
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

// These texts describe the valid quotas, concurrency slots and slot timeouts (hold) at the end of error messages.
const (
	quotasAllowed = "expected a quota such as 10000/day, with second, minute, hour, day, week, month, year or a duration such as 15m"
	slotsAllowed  = "expected a whole number from 1 to 10000"
	holdsAllowed  = "expected a duration such as 60s, from 1ms to 36500d"
)

// parseQuota parses a quota such as 10000/day. The result text is the canonical spelling of its period.
func parseQuota(s, timezone string) (count int64, p bucket.Period, text string, err error) {
	r, err := parseRatio(s, quotasAllowed)
	switch {
	case err != nil:
		return 0, p, "", fmt.Errorf("%s is not a quota: %w", quote(s), err)
	case r.followsCalendar():
		p, err = bucket.Calendar(r.name, timezone)
	default:
		p, err = bucket.Every(r.length)
	}
	if err == nil {
		_, err = newQuota(r.count, p)
	}
	text = r.name
	if text == "" {
		text = shortDuration(r.length)
	}
	return r.count, p, text, err
}

func canonicalQuota(s string) (string, error) {
	count, _, text, err := parseQuota(s, "")
	return fmt.Sprint(count, "/", text), err
}

const windowsAllowed = "expected hits per duration such as 5/15m, with 1 to 1000 hits"

// usualDays has the window lengths that an error suggests instead of a month or a year, which have no fixed length.
var usualDays = map[string]string{"month": "30d", "year": "365d"}

// parseWindow parses a sliding window such as 5/15m. It has the spellings of a rate, so a day is 24 hours.
func parseWindow(s string) (bucket.Limit, error) {
	r, err := parseRatio(s, windowsAllowed)
	switch {
	case err != nil:
		return bucket.Limit{}, fmt.Errorf("%s is not a window: %w", quote(s), err)
	case r.count == 0:
		return bucket.Limit{}, fmt.Errorf("%s allows nothing: expected at least 1, or a burst of 0 to deny everything", quote(s))
	case r.count > bucket.MaxHits:
		return bucket.Limit{}, fmt.Errorf("%s has too many hits, since each is stored: expected at most %d, or a rate", quote(s), bucket.MaxHits)
	case r.length == 0:
		return bucket.Limit{}, fmt.Errorf("%s cannot slide, since a %s has no fixed length: expected days, such as %d/%s, or quota: %[3]d/%[2]s",
			quote(s), r.name, r.count, usualDays[r.name])
	}
	return bucket.NewWindow(r.count, r.length)
}

func canonicalWindow(s string) (string, error) {
	l, err := parseWindow(s)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(l.Burst(), "/", longDuration(l.FillTime())), nil
}

// These texts describe the valid values of max_wait and lockout at the end of error messages.
const (
	maxWaitAllowed  = "expected a duration such as 5s, from 1ms to 24h"
	lockoutAllowed  = "expected a duration such as 15m, from 1ms to 36500d"
	maxPauseAllowed = "expected a duration such as 10m, from 1ms to 24h"
)

// parseHold parses the field `hold` of a concurrency limit, the time after which an unreleased slot expires, such as
// 60s or "10 minutes".
func parseHold(s string) (time.Duration, error) {
	d, err := input.Duration(s)
	if text := strings.TrimSpace(s); err != nil && isDigits(text) {
		return 0, fmt.Errorf("%s has no unit: write %.20ss for seconds", quote(s), text)
	}
	if err == nil {
		_, err = bucket.NewConcurrent(1, d)
	}
	if err != nil {
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), holdsAllowed)
	}
	return d, nil
}

// ParseLifetime parses the duration of a ban, a grant or a temporary override, such as 7d or "7 days".
func ParseLifetime(s string) (time.Duration, error) {
	const longest = 100 * 365 * 24 * time.Hour
	if timeOfDay.MatchString(s) {
		return 0, fmt.Errorf("%s may be a duration or a time of day: expected a duration with units, such as 1h30m", quote(s))
	}
	if d, err := parseHold(s); err == nil && d <= longest {
		return d, nil
	}
	return 0, fmt.Errorf("%s is not a valid duration: expected one such as 30m, 24h or 7d, of at most 36500d", quote(s))
}

// parseOption parses the duration in max_wait or lockout. It must be positive, and the argument most is its maximum.
// allowed describes the valid values, and is appended to each error message.
func parseOption(s string, most time.Duration, allowed string) (time.Duration, error) {
	if d, err := input.Duration(s); s == "0" || (err == nil && d == 0) {
		return 0, fmt.Errorf("%s would have no effect: %s, or remove the field", quote(s), allowed)
	}
	d, err := parseHold(s)
	switch {
	case err != nil && isDigits(s):
		return 0, fmt.Errorf("%s has no unit: %s", quote(s), allowed)
	case err != nil || d > most:
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), allowed)
	}
	return d, nil
}

func parseMaxWait(s string) (time.Duration, error) {
	return parseOption(s, bucket.LongestWait, maxWaitAllowed)
}

func parseLockout(s string) (time.Duration, error) {
	return parseOption(s, math.MaxInt64, lockoutAllowed)
}

func parseMaxPause(s string) (time.Duration, error) {
	return parseOption(s, bucket.LongestWait, maxPauseAllowed)
}

func parseKeep(s string) (time.Duration, error) {
	keep, err := parseHold(s) // keep_usage has the same syntax and bounds as hold
	if err != nil {
		return 0, fmt.Errorf("%s is not a valid duration: %s", quote(s), keepAllowed)
	}
	return keep, nil
}

func keepText(keep time.Duration) string {
	if day := 24 * time.Hour; keep%day == 0 {
		return fmt.Sprintf("%dd", keep/day)
	}
	return shortDuration(keep)
}

// shortDuration formats a duration without trailing zero units: 15m instead of 15m0s.
func shortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// longDuration is like shortDuration, but formats two or more whole days in days: 30d instead of 720h.
func longDuration(d time.Duration) string {
	const day = 24 * time.Hour
	if d > day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return shortDuration(d)
}

const expiresAllowed = "expected a time with its zone such as 2027-03-01T00:00:00Z, or a date for 00:00 UTC"

// An expiry must lie in these years, so that it fits into an int64 of Unix nanoseconds.
const firstYear, lastYear = 1971, 2261

// spelledTime matches an upper-cased date and time of day, optionally followed by a UTC offset, a zone abbreviation, or
// both.
var spelledTime = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)[T ](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? ?(?:(?:UTC|GMT)?([+-])(\d\d?)(?::?(\d\d))?)? ?([A-Z]{1,5})?$`)

// withMonthName matches times with a month name, as the date command, HTTP and JavaScript print them. Its groups are
// the date, the time of day with its zone, and the year if that comes last.
var withMonthName = regexp.MustCompile(`^([A-Z]{3},? .*) (\d\d:\d\d:\d\d \S+)( \d{4})?(?: \(.*\))?$`)

var timeOfDay = regexp.MustCompile(`^\s*\d\d?:\d\d(:\d\d)?\s*$`)

// zoneOffsets has the time zone abbreviations that are accepted as unambiguous. CST, IST and PST, for example, are not,
// since each stands for several offsets.
var zoneOffsets = map[string]string{
	"Z": "Z", "UTC": "Z", "GMT": "Z", "WET": "Z", "WEST": "+01:00", "BST": "+01:00", "CET": "+01:00", "CEST": "+02:00", "EET": "+02:00",
	"EEST": "+03:00", "MSK": "+03:00", "JST": "+09:00", "KST": "+09:00", "AEST": "+10:00", "AEDT": "+11:00", "NZST": "+12:00",
	"NZDT": "+13:00", "EST": "-05:00", "EDT": "-04:00", "MST": "-07:00", "MDT": "-06:00", "PDT": "-07:00",
}

// ParseExpires parses the field expires: a date, or a time with its zone. It accepts RFC 3339 and the formats that
// PostgreSQL, Python, Go, JavaScript, the date command and the tokenring commands print. The result does not depend on
// this machine's time zone.
func ParseExpires(s string) (time.Time, error) {
	at, err := time.Parse(time.RFC3339, s) // fast path for the form that nodes store
	if err != nil {
		at, err = parseSpelledTime(s)
	}
	if year := at.UTC().Year(); err == nil && (year < firstYear || year > lastYear) {
		return time.Time{}, fmt.Errorf("%s is out of range: expected a year from %d to %d, or no expires", quote(s), firstYear, lastYear)
	}
	return at, err
}

func parseSpelledTime(s string) (time.Time, error) {
	layout, text := time.DateOnly, strings.ToUpper(strings.Join(strings.Fields(s), " "))
	if found := withMonthName.FindStringSubmatch(text); found != nil {
		for _, form := range []string{"Mon Jan 2 2006", "Mon, 2 Jan 2006"} {
			if day, err := time.Parse(form, found[1]+found[3]); err == nil {
				text = day.Format(time.DateOnly) + " " + found[2]
			}
		}
	}
	if found := spelledTime.FindStringSubmatch(text); found != nil {
		sign := found[4]
		hours := found[5]
		minutes := found[6]
		zone := found[7]
		offset := zoneOffsets[zone]
		switch {
		case hours != "":
			offset = fmt.Sprintf("%s%02s:%02s", sign, hours, minutes)
		case zone == "":
			return time.Time{}, fmt.Errorf("%s has no time zone: expected UTC or an offset such as +01:00 after it", quote(s))
		case offset == "":
			return time.Time{}, fmt.Errorf("%s has an unknown or ambiguous time zone: expected UTC or an offset such as +01:00 in place of %s", quote(s), zone)
		}
		layout, text = time.RFC3339, found[1]+"T"+found[2]+cmp.Or(found[3], ":00")+offset
	}
	at, err := time.Parse(layout, text)
	if invalid, ok := errors.AsType[*time.ParseError](err); ok && strings.HasSuffix(invalid.Message, "out of range") {
		return time.Time{}, fmt.Errorf("%s is not a time%s", quote(s), invalid.Message)
	} else if err != nil {
		return time.Time{}, fmt.Errorf("%s is not a time: %s", quote(s), expiresAllowed)
	}
	return at, nil
}

func canonicalExpires(s string) (string, error) {
	at, err := ParseExpires(s)
	return at.UTC().Format(time.RFC3339Nano), err
}

// Bounds of notify_at, the percentages of a quota at which a key's usage causes an event. The percentages apply to all
// overrides and plans of the limit.
const (
	maxThresholds = 10  // per limit
	maxPercent    = 500 // above 100, since forced charges and shadow mode (which denies nothing) let usage exceed the quota
	notifyAllowed = "expected up to 10 whole percentages from 1 to 500, such as [80, 100]"
)

// parseNotifyAt returns the distinct percentages of a list in ascending order. Brackets and percent signs are optional.
func parseNotifyAt(s string) (all []int, err error) {
	list := strings.TrimSpace(s)
	if inner, found := strings.CutPrefix(list, "["); found && strings.HasSuffix(inner, "]") {
		list = strings.TrimSuffix(inner, "]")
	}
	if strings.TrimSpace(list) == "" {
		return nil, fmt.Errorf("is empty: %s, or remove the field", notifyAllowed)
	}
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		whole, err := input.Int(strings.TrimSpace(strings.TrimSuffix(item, "%")))
		if err != nil || whole < 1 || whole > maxPercent {
			return nil, fmt.Errorf("%s is not a valid percentage: %s", quote(item), notifyAllowed)
		}
		percent := int(whole)
		if at, found := slices.BinarySearch(all, percent); !found {
			all = slices.Insert(all, at, percent)
		}
		if len(all) > maxThresholds {
			return nil, errors.New("has too many percentages: " + notifyAllowed)
		}
	}
	return all, nil
}

func canonicalNotifyAt(s string) (string, error) {
	all, err := parseNotifyAt(s)
	text, _ := json.Marshal(all) // cannot fail for this type
	return string(text), err
}

const identifyAllowed = "expected ip or header:Name"

// parseIdentify parses the field identify. It returns the canonical name of the header that has a client's key, or ""
// if the key is its IP address.
func parseIdentify(s string) (string, error) {
	header, ok := parseHeaderSource(s)
	if !ok && !strings.EqualFold(strings.TrimSpace(s), "ip") {
		return "", fmt.Errorf("%s does not identify a client: %s", quote(s), identifyAllowed)
	}
	return header, nil
}

// parseHeaderSource returns the canonical name of the header in a text such as "header: x-api-key".
func parseHeaderSource(s string) (header string, ok bool) {
	source, header, _ := strings.Cut(s, ":")
	header = strings.TrimSpace(header)
	if !strings.EqualFold(strings.TrimSpace(source), "header") || input.HeaderName(header) != nil {
		return "", false
	}
	return textproto.CanonicalMIMEHeaderKey(header), true
}

// canonicalSource normalizes the value of identify or plan_from to "ip" or "header:Name", as older nodes expect. It
// returns an invalid value unchanged, so that the field's own validation reports it.
func canonicalSource(s string) (string, error) {
	switch header, err := parseIdentify(s); {
	case err != nil:
		return s, nil
	case header == "":
		return "ip", nil
	default:
		return "header:" + header, nil
	}
}

// ValidKey reports whether s can be the key of a bucket: non-empty UTF-8 of at most bucket.MaxKeyBytes bytes.
func ValidKey(s string) bool { return s != "" && len(s) <= bucket.MaxKeyBytes && utf8.ValidString(s) }

// MaxNameBytes is the length of the longest name.
const MaxNameBytes = 64

// ValidName reports whether s can be the name of a limit, a node or a cluster:
// [A-Za-z0-9][A-Za-z0-9._-]{0,63}.
func ValidName(s string) bool {
	if s == "" || len(s) > MaxNameBytes {
		return false
	}
	for i := range len(s) {
		c := s[i]
		alphanumeric := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		punctuation := c == '.' || c == '_' || c == '-'
		if !alphanumeric && (i == 0 || !punctuation) {
			return false
		}
	}
	return true
}

// NamesAllowed says in words what ValidName accepts.
const NamesAllowed = "up to 64 letters, digits, dots, underscores and hyphens, the first a letter or digit"

const nameAllowed = "expected " + NamesAllowed
