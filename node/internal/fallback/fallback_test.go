package fallback

import (
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// allCases yields every combination of the inputs.
func allCases(yield func(Case) bool) {
	for purpose := Check; purpose <= UndoPolicy; purpose++ {
		for _, op := range bucket.Ops() {
			for policy := limits.Allow; policy <= limits.Redis; policy++ {
				c := Case{Purpose: purpose, Op: op, Policy: policy}
				flags := []*bool{&c.DryRun, &c.Waits, &c.Billed, &c.RedisReady, &c.Exhausted, &c.Sent, &c.FailedOver, &c.Overloaded, &c.Lasting}
				for bits := range 1 << len(flags) {
					for i, flag := range flags {
						*flag = bits>>i&1 == 1
					}
					if c.DryRun && op != bucket.OpPeek {
						continue // only a peek can be a dry run
					}
					if !yield(c) {
						return
					}
				}
			}
		}
	}
}

// A row of a table has a word for each condition that a case must meet. "a|b" is either, and "!a" the opposite.
type row[T any] struct {
	when string
	want T
}

// The first row that matches a case has its responder.
var responders = []row[Responder]{
	{"undo-share", Share},
	{"undo-policy redis redis-ready !failed-over", Redis},
	{"settlement|undo-debt|undo-policy", Allow},

	{"pause", Share},
	{"exhausted take|charge|acquire|dry-run", Deny},
	{"failed-over !take", Allow},

	{"deny take|charge|acquire|dry-run", Deny},
	{"deny", Allow},
	{"local", Share},
	{"redis redis-ready !failed-over", Redis},

	// The policy allow, and redis without Redis.
	{"lasting", Share},
	{"overloaded !charge", Share},
	{"waits take|acquire|dry-run", Pace},
	{"allow|redis", Allow},
}

// The first row that matches a case and its responder has its debt.
var debts = []row[Debt]{
	{"peek|reset|unlock|acquire", Nothing},
	{"undo-policy", Nothing},
	{"undo-share release", Nothing},
	{"charge|refund|renew|release|pause", Always},
	{"take by-deny", Nothing},
	{"take billed|failed-over", IfAllowed},
	{"take by-share|by-pace", IfShared},
	{"take by-allow|by-redis", Nothing},
}

func TestEveryCase(t *testing.T) {
	responderRows, debtRows := map[string]bool{}, map[string]bool{}
	for c := range allCases {
		words := wordsOf(c)
		by := lookUp(t, responders, words, responderRows)
		words = append(words, "by-"+[]string{Allow: "allow", Deny: "deny", Share: "share", Pace: "pace", Redis: "redis"}[by])
		want := Decision{By: by, Owe: lookUp(t, debts, words, debtRows), Release: matches("acquire sent", words)}
		if got := Decide(c); got != want {
			t.Fatalf("%v: %+v, want %+v", words, got, want)
		}
	}
	if len(responderRows) != len(responders) || len(debtRows) != len(debts) {
		t.Errorf("some rows match no case; these do: %v, %v", responderRows, debtRows)
	}
}

// The promises of the manual are checked apart from the tables of expected decisions, so that a wrong row cannot hide a breach.
func TestPromisesHoldInEveryCase(t *testing.T) {
	for c := range allCases {
		d, words := Decide(c), wordsOf(c)
		passed := Verdict{Allowed: true, Shared: d.By == Share}
		for promise, broken := range map[string]bool{
			"an exhausted key is denied":        matches("check exhausted take|charge|dry-run", words) && d.By != Deny,
			"a billed take that passes is owed": matches("check billed take", words) && d.By != Deny && !d.Owes(passed),
			"a denied take is not owed":         matches("take", words) && d.Owes(Verdict{}),
			"charges and refunds are owed":      matches("check charge|refund", words) && !d.Owes(Verdict{}),
			"a lasting failure keeps a limit":   matches("check take lasting|overloaded", words) && (d.By == Allow || d.By == Pace),
		} {
			if broken {
				t.Fatalf("%v: %+v, but %s", words, d, promise)
			}
		}
	}
}

func TestUndoFollowsTheTokens(t *testing.T) {
	for _, c := range []struct {
		owe     Debt
		verdict Verdict
		want    Purpose
	}{
		{IfShared, Verdict{Allowed: true, Shared: true}, UndoShare},
		{Nothing, Verdict{Allowed: true, Shared: true}, UndoShare}, // a slot
		{IfShared, Verdict{Allowed: true}, UndoPolicy},
		{IfAllowed, Verdict{Allowed: true}, UndoDebt},
		{Always, Verdict{}, UndoDebt}, // a quota in shadow mode counts what it would deny
		{Nothing, Verdict{Allowed: true}, UndoPolicy},
	} {
		if got := (Decision{Owe: c.owe}).Undo(c.verdict); got != c.want {
			t.Errorf("debt %d after %+v: purpose %d, want %d", c.owe, c.verdict, got, c.want)
		}
	}
}

func wordsOf(c Case) []string {
	purposes := []string{Check: "check", Settlement: "settlement", UndoDebt: "undo-debt", UndoShare: "undo-share", UndoPolicy: "undo-policy"}
	words := []string{purposes[c.Purpose], c.Op.String(), c.Policy.String()}
	for word, is := range map[string]bool{
		"dry-run": c.DryRun, "waits": c.Waits, "billed": c.Billed, "redis-ready": c.RedisReady, "exhausted": c.Exhausted,
		"sent": c.Sent, "failed-over": c.FailedOver, "overloaded": c.Overloaded, "lasting": c.Lasting,
	} {
		if is {
			words = append(words, word)
		}
	}
	return words
}

func matches(when string, words []string) bool {
	for condition := range strings.FieldsSeq(when) {
		choices, negated := strings.CutPrefix(condition, "!")
		met := slices.ContainsFunc(strings.Split(choices, "|"), func(word string) bool { return slices.Contains(words, word) })
		if met == negated {
			return false
		}
	}
	return true
}

// lookUp returns the result of the first row that matches, and marks that row as used.
func lookUp[T any](t *testing.T, table []row[T], words []string, used map[string]bool) T {
	at := slices.IndexFunc(table, func(r row[T]) bool { return matches(r.when, words) })
	if at < 0 {
		t.Fatalf("no row matches %v", words)
	}
	used[table[at].when] = true
	return table[at].want
}
