package input

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A unit is a multiple of a unit that time.ParseDuration knows, such as 24 h for a day.
type unit struct {
	times  float64
	symbol string
}

// units has the words for each unit, in lower case.
var units = func() map[string]unit {
	all := map[string]unit{}
	for words, u := range map[string]unit{
		"ms msec msecs millisecond milliseconds": {1, "ms"},
		"s sec secs second seconds":              {1, "s"},
		"m min mins minute minutes":              {1, "m"},
		"h hr hrs hour hours":                    {1, "h"},
		"d day days":                             {24, "h"},
		"w wk wks week weeks":                    {7 * 24, "h"},
		"mo mon mons month months":               {31 * 24, "h"},
		"y yr yrs year years":                    {366 * 24, "h"},
	} {
		for word := range strings.FieldsSeq(words) {
			all[word] = u
		}
	}
	return all
}()

var (
	// durationPart matches a number with its unit, and what separates it from the next one.
	durationPart = regexp.MustCompile(`([0-9]*\.?[0-9]+)([\s\p{Zs}]*)(\pL+)(?:,?[\s\p{Zs}]+(?:and )?)?`)
	clockPart    = regexp.MustCompile(`(^|\s)(?:([0-9]+)\.)?([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)$`)
	isoDuration  = regexp.MustCompile(`^P((?:[0-9.]+[YMWD])*)(?:T((?:[0-9.]+[HMS])+))?$`)
)

// Duration reads a duration like time.ParseDuration, with the further units day (d) of 24 hours, week (w), month (mo) of 31
// days and year (y) of 366 days. It also accepts words and spaces as in "1 hour 30 min", the form "1 day, 2:30:00" of
// Python and PostgreSQL, 1.02:30:00 of .NET, and ISO 8601 as in PT15M.
func Duration(s string) (time.Duration, error) {
	text := strings.TrimSpace(s)
	if iso := isoDuration.FindStringSubmatch(text); iso != nil {
		text = strings.ReplaceAll(iso[1], "M", "mo") + strings.ToLower(iso[2])
	}
	text = clockPart.ReplaceAllString(text, "${1}0${2}d${3}h${4}m${5}s")
	d, err := time.ParseDuration(durationPart.ReplaceAllStringFunc(text, plainPart))
	if err != nil {
		return 0, fmt.Errorf("%.40q is not a duration: expected one such as 100ms, 5s, 1h or 7d", s)
	}
	return d, nil
}

// plainPart rewrites one number and its unit, such as "2 days", for time.ParseDuration. It leaves unknown or ambiguous text
// unchanged, so that parsing fails: M may be a minute or a month, and the dot in "1.000 days" may separate thousands.
func plainPart(part string) string {
	found := durationPart.FindStringSubmatch(part)
	number, word := found[1], found[3]
	u, known := units[strings.ToLower(word)]
	spelledOut := found[2] != "" || len(word) > 2
	ambiguous := word == "M" || (spelledOut && thousands.MatchString(number))
	if !known || ambiguous {
		return part
	}
	if u.times != 1 {
		n, _ := strconv.ParseFloat(number, 64) // an overflow gives infinity, which time.ParseDuration then rejects
		switch found[2] + word {
		case "d", "w": // round exactly as earlier releases do, since the length identifies a quota's period
			number = strconv.FormatFloat(24*(u.times/24*n), 'f', -1, 64)
		default:
			number = strconv.FormatFloat(u.times*n, 'f', 9, 64) // rounded, or 0.7 days would lack a nanosecond
		}
	}
	return number + u.symbol
}
