package limits

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file detects the changes of a limit that lose billed usage: what keys have used of a quota with keep_usage.
// protection.go refuses such changes.

// Billing has the settings of a limit on which its recorded usage depends. It can be compared with ==, and is zero for
// a limit that is deleted or is no quota.
type Billing struct {
	Quota        bucket.Limit // the limit's period, time zone and keep_usage; the size is always 1, so that == ignores it
	Secret       bool
	ColocateWith string
}

// Billing returns the settings of a limit on which its recorded usage depends.
func (t *Terms) Billing() Billing {
	if t.Quota == "" {
		return Billing{}
	}
	_, period, _, err := parseQuota(t.Quota, t.Timezone)
	if err != nil {
		return Billing{}
	}
	quota, _ := bucket.NewQuota(1, period) // cannot fail for one token
	keep := valueOf(t.Extras.Terms().KeepUsage, parseKeep)
	return Billing{withBilling(quota, bucket.Billing{Keep: keep}), t.Secret, t.colocateWith()}
}

// Keep returns how long the usage of a finished period stays readable (keep_usage), or 0 if the limit does not set that.
func (b Billing) Keep() time.Duration { return b.Quota.Billing().Keep }

// unit returns the length or the name of a quota's period, without its time zone.
func (b Billing) unit() string { return strings.Fields(b.Quota.Kind())[1] }

// outlastsPeriod reports whether a finished period is kept until the next one has ended. A longer keep_usage would keep no more.
func (b Billing) outlastsPeriod() bool {
	length := periodLength("1/" + b.unit())
	if length >= 24*time.Hour {
		length += time.Hour // daylight saving time can end in the period
	}
	return length > 0 && b.Keep() >= length
}

// Conflict returns the first field whose change from b to next may lose recorded usage, or "" if there is none. The
// result is "quota" (for another kind of limit or period), "secret", "colocate_with", "keep_usage" or "timezone".
func (b Billing) Conflict(next Billing) (field string) { return cmp.Or(b.conflicts(next)...) }

func (b Billing) conflicts(next Billing) (fields []string) {
	if b == next {
		return nil
	}
	if !b.Quota.IsQuota() || !next.Quota.IsQuota() {
		return []string{"quota"}
	}
	add := func(field string, differs bool) {
		if differs {
			fields = append(fields, field)
		}
	}
	samePeriod := b.unit() == next.unit()
	add("quota", !samePeriod)
	add("secret", b.Secret != next.Secret)
	add("colocate_with", b.ColocateWith != next.ColocateWith)
	add("keep_usage", b.Keep() > next.Keep() && !next.outlastsPeriod())
	add("timezone", samePeriod && b.Quota.Kind() != next.Quota.Kind())
	return fields
}

// EndsPeriodOf reports whether changing a quota from before to t, at the given time, ends some key's current period
// early. That happens if the time zone changes to one in which the next period has already begun.
func (t *Terms) EndsPeriodOf(before *Terms, at time.Time) bool {
	return new(t.fields()).endsPeriodOf(new(before.fields()), at)
}

// A BilledUsageError says that a definition of a limit is refused, because it would lose billed usage.
type BilledUsageError struct {
	Limit string
	// Field is the setting whose change would lose the usage (see [Billing.Conflict]), or "name" if the limit would be deleted.
	Field string
	// Problem says what the change would do, and what is expected instead.
	Problem      string
	inFile       bool
	keepsCurrent bool                // only keep_usage changes, so --discard-usage erases nothing
	others       []*BilledUsageError // further refusals of the same command or file; --discard-usage would discard their usage too
}

func (e *BilledUsageError) Error() string {
	way := "repeat the command with --discard-usage (in the API, ?discard_usage=true)"
	switch {
	case e.inFile && e.Field == "name":
		way = "run tokenring limits rm " + e.Limit + " --discard-usage"
	case e.inFile:
		way = "run tokenring limits apply FILE --discard-usage"
	}
	var text strings.Builder
	for _, each := range append([]*BilledUsageError{e}, e.others...) {
		fmt.Fprintf(&text, "limit %q has billed usage: %s. ", each.Limit, each.Problem)
	}
	if !slices.ContainsFunc(append([]*BilledUsageError{e}, e.others...), func(each *BilledUsageError) bool { return !each.keepsCurrent }) {
		return text.String() + "The current period would keep its usage. To give up the previous one, export it with tokenring usage, and " + way
	}
	return text.String() + "To give that usage up, export both periods with tokenring usage, and " + way
}

// billingConflict returns an error if changing a limit to next would lose the usage counted under its earlier definition, billed.
func billingConflict(billed *Terms, next *Entry) *BilledUsageError {
	fields := billed.Billing().conflicts(next.Billing())
	if len(fields) == 0 {
		return nil
	}
	if next.isRemoval() {
		return &BilledUsageError{Limit: next.Limit, Field: "name",
			Problem: "without the limit, no report would show it: expected the limit to stay, with its period and keep_usage. " +
				"A quota of 0 denies its checks meanwhile"}
	}
	problemOf := map[string]string{
		"quota":         "quota: another kind or period would erase it: expected the period of " + billed.Quota + ", or a new limit with another name",
		"secret":        fmt.Sprint("secret: a change would separate each key from its usage: expected ", billed.Secret),
		"colocate_with": "colocate_with: a change would leave it behind: expected colocate_with on the other limit instead",
		"keep_usage":    "keep_usage: removing or shortening it would discard periods early: expected at least " + billed.Extras.Terms().KeepUsage,
		"timezone":      "timezone: a change moves its periods, and may end one early: expected " + cmp.Or(billed.Timezone, "UTC"),
	}
	var problems []string
	for _, field := range fields {
		problems = append(problems, problemOf[field])
	}
	return &BilledUsageError{Limit: next.Limit, Field: fields[0], Problem: strings.Join(problems, "; "),
		keepsCurrent: slices.Equal(fields, []string{"keep_usage"})}
}
