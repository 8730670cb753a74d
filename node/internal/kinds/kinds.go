// Package kinds has one row for each kind of limit. It says how a node treats the kind, above all when the owner of a bucket
// fails. The rest of the request path reads these columns, and does not branch on the kind.
package kinds

import "github.com/tokenring/tokenring/bucket"

// A Kind is the algorithm of a limit, and an index into Table. The values are public as node.Kind, so they must not change.
type Kind uint8

// The kinds of limits.
const (
	Rate Kind = iota
	Quota
	Concurrent
	Window
)

// Table has the behaviour of each kind.
var Table = [...]Row{
	Rate:       {Name: "rate", Debt: Drains, repeatable: true, Continuous: true},
	Quota:      {Name: "quota", Debt: Stays, ReportsUsage: true},
	Concurrent: {Name: "concurrent", Debt: NotOwed, repeatable: true, Leases: true},
	Window:     {Name: "window", Debt: Expires},
}

// A Row is the behaviour of one kind.
type Row struct {
	Name string
	Debt Debt
	// repeatable says that counting a check twice does only brief harm: see MayRepeat.
	repeatable bool
	// Leases says that an allowed check gets a lease. It can be released at any time through any node, so a denial does not
	// predict the next decision.
	Leases bool
	// ReportsUsage says that a response has the usage and the period, which a node derives if the owner has sent neither.
	ReportsUsage bool
	// Continuous says that tokens refill one by one. So a check can wait until its tokens are due.
	Continuous bool
}

// A Debt says what becomes of usage that a failure policy has allowed, until the owner receives it.
type Debt uint8

// The ways to treat usage that has yet to reach the owner.
const (
	Stays   Debt = iota // the owner gets all of it, however late
	Drains              // it may shrink at the rate of refill
	Expires             // it lapses after the limit's FillTime
	NotOwed             // it is never sent to the owner
)

// Of returns the kind of a limit.
func Of(l bucket.Limit) Kind {
	switch {
	case l.Concurrent():
		return Concurrent
	case l.IsQuota():
		return Quota
	case l.IsWindow():
		return Window
	}
	return Rate
}

// RowOf returns the behaviour of a limit.
func RowOf(l bucket.Limit) *Row { return &Table[Of(l)] }

// MayRepeat reports whether a check whose outcome is unknown may be sent to another node, where it could count a second
// time. If not, a peek is sent instead. A limit with a lockout is never repeated, since the duplicate could lock the
// key. The Go client follows the same rule.
func (r *Row) MayRepeat(hasLockout bool) bool { return r.repeatable && !hasLockout }
