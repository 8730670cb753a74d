package resp

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

var throttleArguments = [...]string{"max_burst", "count", "period", "quantity"}

// throttle is CL.THROTTLE of redis-cell: count tokens come back in period seconds, and the bucket holds max_burst + 1.
func throttle(c *conn, cmd command) (err error) {
	numbers := [len(throttleArguments)]int64{3: 1}
	for i, arg := range cmd[2:] {
		if numbers[i], err = integer(throttleArguments[i], arg); err != nil {
			return err
		}
	}
	limit, err := rateOf(numbers[0], numbers[1], numbers[2])
	if err != nil {
		return err
	}
	// Clamping is safe, since all quantities beyond the size of the bucket get the same reply.
	quantity := min(max(numbers[3], -bucket.MaxCost), bucket.MaxCost)
	if quantity != numbers[3] && limit.Burst() >= bucket.MaxCost {
		return fmt.Errorf("ERR quantity is %d: expected -%d to %[2]d", numbers[3], bucket.MaxCost)
	}
	c.ask(asThrottle, c.checkOf(cmd[1], limit, quantity))
	return nil
}

func integer(name string, arg []byte) (int64, error) {
	n, err := strconv.ParseInt(string(arg), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("ERR %s is not an integer or out of range: %s", name, request.Quote(string(arg)))
	}
	return n, nil
}

// rateOf returns the limit of a CL.THROTTLE. As in redis-cell, the interval per token is a whole number of nanoseconds. Commands for
// one key may send different parameters: the time until its bucket is full then carries over (see bucket.Take.Replace).
func rateOf(maxBurst, count, period int64) (bucket.Limit, error) {
	const longest = 70 * 365 * 24 * time.Hour // longest time to refill a bucket
	switch most := int64(longest / time.Second); {
	case count == 0 || period == 0:
		return bucket.Limit{}, errors.New("ERR zero rates are not supported: expected a count and a period of 1 or more")
	case period < 0 || period > most:
		return bucket.Limit{}, fmt.Errorf("ERR period is %d: expected 1 to %d seconds", period, most)
	case count < 0 || count > period*int64(time.Second):
		return bucket.Limit{}, fmt.Errorf("ERR count is %d: expected 1 to %d in this period", count, period*int64(time.Second))
	}
	each := time.Duration(period) * time.Second / time.Duration(count)
	if most := int64(longest/each) - 1; maxBurst < 0 || maxBurst > most {
		return bucket.Limit{}, fmt.Errorf("ERR max_burst is %d: expected 0 to %d at this rate", maxBurst, most)
	}
	limit, _ := bucket.NewLimit(1, each, maxBurst+1) // cannot fail: NewLimit allows a refill time of 73 years
	return limit, nil
}

// checkLimit is TOKENRING.CHECK, for the limits that have a name.
func checkLimit(c *conn, cmd command) error {
	options := &c.options
	defer func() { *options = checkOptions{} }()
	options.key = string(cmd[2])
	if err := options.read(cmd[3:]); err != nil {
		return err
	}
	limit := string(cmd[1])
	if !limits.ValidName(limit) {
		return fmt.Errorf("ERR limit is %s: expected the name of one limit, such as default", request.Quote(limit))
	}
	if options.key == "" {
		return fmt.Errorf("ERR key: is empty: expected 1 to %d bytes", bucket.MaxKeyBytes)
	}
	r := options.request(limit)
	check, err := r.Check(c.caller.Client)
	if err != nil {
		return coded(err)
	}
	c.ask(options.form(), check)
	return nil
}

// asThrottle writes the reply to CL.THROTTLE. Like redis-cell, it truncates times to milliseconds before rounding them up to seconds.
func asThrottle(r *reply, answers []node.Answer) {
	a := &answers[0]
	if a.RetryAfter != bucket.Never {
		a.RetryAfter = a.RetryAfter.Truncate(time.Millisecond)
	}
	a.ResetAfter = a.ResetAfter.Truncate(time.Millisecond)
	asCheck(r, answers)
}

func asCheck(r *reply, answers []node.Answer) {
	r.array(5)
	r.figures(&answers[0])
}

// figures writes the five numbers of redis-cell: limited or not, the limit, what remains, and the seconds until a retry
// can succeed and until the bucket is full.
func (r *reply) figures(a *node.Answer) {
	f := request.NewFigures(a)
	limited, retry := int64(0), int64(-1)
	if !a.Allowed {
		limited, retry = 1, request.InUnits(f.RetryAfter, time.Second)
	}
	for _, n := range [...]int64{limited, f.Burst, f.Remaining, retry, request.InUnits(f.ResetAfter, time.Second)} {
		r.int(n)
	}
}

func release(c *conn, cmd command) error { return c.useLease(bucket.OpRelease, cmd[1]) }
func renew(c *conn, cmd command) error   { return c.useLease(bucket.OpRenew, cmd[1]) }

// useLease releases or renews a lease. It replies 1, or 0 if the lease has expired.
func (c *conn) useLease(op bucket.Op, lease []byte) error {
	r := c.reply() // the checks before this command are decided first
	switch err := c.server.gate.Lease(c.server.ctx, op, string(lease)); {
	case err == nil:
		r.int(1)
	case errors.Is(err, node.ErrNoLease):
		r.int(0)
	default:
		return coded(err)
	}
	return nil
}
