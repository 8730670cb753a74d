package algo

// An Op is what a request does to its bucket.
type Op uint8

// The operations.
const (
	OpTake    Op = iota // takes tokens if the bucket has enough
	OpPeek              // reads the bucket; with a DryCost, it is a dry run of a take
	OpRefund            // returns tokens to the bucket
	OpCharge            // takes tokens that were already spent, and may leave a debt
	OpReset             // fills the bucket, or releases all of its slots
	OpAcquire           // takes a slot under a new lease
	OpRenew             // extends a lease
	OpRelease           // ends a lease
	OpUnlock            // ends a lockout or a pause, and otherwise acts as a peek
	OpPause             // denies the key for a time, and otherwise acts as a peek
	numOps
)

// units is a bit set of what a limit can count: tokens, slots or hits.
type units uint8

const (
	tokenUnit units = 1 << iota
	slotUnit
	hitUnit

	costUnits = tokenUnit | hitUnit // limits in which a check uses as much as its cost, rather than one slot
	anyUnit   = costUnits | slotUnit
)

// effects says, for each operation, which units it applies to, and whether it uses or frees them.
var effects = [numOps]struct {
	on                 units
	consumes, restores bool
}{
	OpTake:    {on: costUnits, consumes: true},
	OpPeek:    {on: anyUnit},
	OpRefund:  {on: costUnits, restores: true},
	OpCharge:  {on: costUnits, consumes: true},
	OpReset:   {on: anyUnit, restores: true},
	OpAcquire: {on: slotUnit, consumes: true},
	OpRenew:   {on: slotUnit},
	OpRelease: {on: slotUnit, restores: true},
	OpUnlock:  {on: anyUnit, restores: true},
	OpPause:   {on: costUnits},
}

// Fits reports whether a limit of this kind accepts the operation.
func (op Op) Fits(l Limit) bool { return effects[op].on&l.kind().counts != 0 }

// Idempotent reports whether the operation counts once if it is applied twice in a row.
func (op Op) Idempotent() bool { return effects[op].on != costUnits || op == OpPause }

// Consumes reports whether the operation uses tokens or a slot.
func (op Op) Consumes() bool { return effects[op].consumes }

// Restores reports whether the operation frees tokens or slots.
func (op Op) Restores() bool { return effects[op].restores }

// Mismatch returns the denial of an operation that does not fit the limit l.
func Mismatch(l Limit) Decision { return Decision{Burst: l.burst} }
