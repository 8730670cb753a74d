package resp

import (
	"fmt"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

const checkUsage = "limit key [cost] [PLAN name] [ANCHOR_DAY day] [MAX_WAIT_MS milliseconds] [DRY_RUN] [WITHLEASE] [WITHLOCKED]"

// checkOptions are the arguments of TOKENRING.CHECK after the limit.
type checkOptions struct {
	cost, day, maxWaitMS    int64
	key, plan               string
	hasPlan, hasDay, dryRun bool
	extras
}

// extras says which optional values follow the five standard numbers in a reply to TOKENRING.CHECK, in this order. Only
// the command's options select them, so editing a limit never changes the shape of a reply.
type extras struct {
	lease  bool
	wait   bool // set by MAX_WAIT_MS, since a caller that reserves tokens must be told how long to sleep
	locked bool
}

// read reads the cost, if it is there, and then options in any order.
func (o *checkOptions) read(words command) (err error) {
	o.cost = 1
	for i := 0; i < len(words) && err == nil; i++ {
		switch name, hasValue := optionName(words[i]), i+1 < len(words); {
		case name == "WITHLEASE" && !o.lease:
			o.lease = true
		case name == "WITHLOCKED" && !o.locked:
			o.locked = true
		case name == "DRY_RUN" && !o.dryRun:
			o.dryRun = true
		case name == "PLAN" && !o.hasPlan && hasValue:
			i++
			o.plan, o.hasPlan = string(words[i]), true
		case name == "ANCHOR_DAY" && !o.hasDay && hasValue:
			i++
			o.hasDay = true
			if o.day, err = integer("anchor_day", words[i]); err != nil {
				err = fmt.Errorf("%w: %s", err, limits.AnchorDaysAllowed)
			}
		case name == "MAX_WAIT_MS" && !o.wait && hasValue:
			i++
			o.wait = true
			if o.maxWaitMS, err = integer("max_wait_ms", words[i]); err != nil {
				err = fmt.Errorf("%w: expected milliseconds, or 0 for no wait", err)
			}
		case name == "" && i == 0:
			o.cost, err = integer("cost", words[i])
		default:
			err = fmt.Errorf("ERR syntax error at %s: expected TOKENRING.CHECK %s", request.Quote(string(words[i])), checkUsage)
		}
	}
	return err
}

// optionName returns the option of TOKENRING.CHECK that a word names, or "".
func optionName(word []byte) string {
	for _, name := range [...]string{"WITHLEASE", "WITHLOCKED", "DRY_RUN", "PLAN", "ANCHOR_DAY", "MAX_WAIT_MS"} {
		if len(word) == len(name) && strings.EqualFold(string(word), name) {
			return name
		}
	}
	return ""
}

func (o *checkOptions) request(limit string) request.Request {
	r := request.Request{Limit: limit, Key: &o.key, Cost: &o.cost, Plan: o.plan, MaxWaitMS: &o.maxWaitMS, DryRun: o.dryRun}
	if o.hasDay {
		r.AnchorDay = &o.day
	}
	return r
}

func (e extras) form() form {
	if e == (extras{}) {
		return asCheck // saves the allocation of a method value
	}
	return e.write
}

func (e extras) write(r *reply, answers []node.Answer) {
	a := &answers[0]
	r.array(5 + bit(e.lease) + bit(e.wait) + bit(e.locked))
	r.figures(a)
	switch {
	case e.lease && a.Lease != "":
		r.value(a.Lease)
	case e.lease:
		r.value(nil)
	}
	if e.wait {
		r.int(request.InUnits(a.Wait, time.Millisecond))
	}
	if e.locked {
		r.value(bit(a.LockedFor > 0 && !a.Paused))
	}
}

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}
