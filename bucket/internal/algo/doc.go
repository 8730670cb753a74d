// Package algo has the rate-limiting algorithms. An algorithm transforms one bucket, a [Cell], and reports a [Change]. It has no
// lock, no clock of its own and no store: the caller passes the time, and decides what to replicate and to evict.
//
// Nothing refills a bucket in the background. [Cell.Apply] adopts a newer limit, adds what has refilled since the last request,
// and then decides. Tokens are counted in units so small that a whole number of them refills per nanosecond. So no fraction of
// a token is lost, and the level of a bucket is two integers: its units and a time. Its deficit is how many units it is below
// full.
//
// A failover or a network partition can leave two versions of one bucket. To merge them, a bucket has a ledger: a usage counter
// for each writer (an unbroken sequence of owners), and tombstones for refunds, resets and released leases.
//
//	Kind            File           Related files
//	rate            rate.go        reservation.go, plan.go
//	quota           quota.go       billing.go, tier.go
//	concurrency     concurrent.go  leases.go
//	sliding window  window.go      concurrent.go, leases.go
//
// All kinds share edit.go, lockout.go, unconfirmed.go, expiry.go, transfer.go and join.go, which do not know which kind a limit has. The scripts
// in test/support/decisions show each kind by example.
//
// Leases live in their cell. A map beside the store's table would cost a second lookup and more memory, and every caller would
// have to keep the two in step.
//
// To add a kind X, write X.go with a type XKind, its properties in a variable XInfo, and a constructor. Embed tokenBased if the
// level is all the state of a bucket, or else kindDefaults, and add XInfo to the table in kind.go. CONTRIBUTING.md lists the
// steps outside this package.
package algo
