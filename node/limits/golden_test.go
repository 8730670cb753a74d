package limits

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

// placesOf lists the line and the field of each fault of a file, as in "3 limits[0].rate, 5 limits[1].name".
func placesOf(err error) string {
	file, ok := errors.AsType[*FileError](err)
	if !ok {
		return ""
	}
	var places []string
	for _, f := range file.Faults {
		places = append(places, strings.TrimSpace(fmt.Sprint(f.Line, " ", f.Field)))
	}
	return strings.Join(places, ", ")
}

// wantFault asserts that a limit with these fields has exactly one fault, in the given field or, for "", in the limit
// as a whole. It compares the message with the recorded one, and returns it.
func wantFault(t *testing.T, fields, field string) string {
	t.Helper()
	_, err := Parse([]byte("limits:\n- {name: ok, rate: 1/s}\n- {name: a, "+fields+"}"), Allow)
	place := strings.TrimSuffix("3 limits[1]."+field, ".")
	if placesOf(err) != place {
		t.Errorf("%s: %v, want one fault at %s", fields, err, place)
	}
	file, ok := errors.AsType[*FileError](err)
	if !ok {
		return ""
	}
	golden.Text(t, fields, file.Faults[0].Message)
	return file.Faults[0].Message
}

// wantLog asserts the number of records in a log, and compares them with the recorded ones, ignoring times and order.
func wantLog(t *testing.T, label string, log fmt.Stringer, count int) {
	t.Helper()
	var records []string
	for line := range strings.Lines(log.String()) {
		_, withoutTime, _ := strings.Cut(line, " ")
		records = append(records, withoutTime)
	}
	if len(records) != count {
		t.Errorf("%s: want %d records in the log:\n%s", label, count, log)
	}
	slices.Sort(records)
	golden.Text(t, label, strings.Join(records, ""))
}
