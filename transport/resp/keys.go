package resp

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/internal/audit"
	"github.com/tokenring/tokenring/transport/request"
)

// databases are the bucket names of CL.THROTTLE, by database number. They contain spaces, so they cannot collide with
// limit names. They are stored and sent to other nodes, so they must not change.
var databases, databasesBySlot = databaseNames("redis "), databaseNames(ring.SlotPrefix)

func databaseNames(prefix string) (names [16]string) {
	for i := range names {
		names[i] = prefix + "db " + strconv.Itoa(i)
	}
	return names
}

// IsDatabase reports whether a store keeps the buckets of CL.THROTTLE under this name.
func IsDatabase(name string) bool {
	return slices.Contains(databases[:], name) || slices.Contains(databasesBySlot[:], name)
}

// emptyKey stands for the empty key, which Redis allows and nodes do not.
const emptyKey = bucket.DigestPrefix

// checkOf returns a check of the bucket that CL.THROTTLE has for a key.
func (c *conn) checkOf(key []byte, limit bucket.Limit, cost int64) node.Check {
	text := string(key)
	check := node.Check{Inline: true, Bucket: c.databaseName(), Key: cmp.Or(bucket.KeyOf(text), emptyKey), Rule: limit, Cost: cost}
	if check.Key != text && c.server.config.Owners != nil {
		// The key was replaced with a digest. Add a hash tag, so that it stays in the slot by which the client has chosen the node.
		check.Key = "{" + strconv.FormatUint(uint64(hashTags()[ring.Slot(text)]), 36) + "}" + check.Key
	}
	return check
}

// hashTags returns a Redis hash tag for each slot: the smallest positive number whose base-36 form hashes to that slot.
// Stored keys contain the tags, so they must not change.
var hashTags = sync.OnceValue(func() []uint32 {
	tags := make([]uint32, ring.Slots)
	for n, missing := uint32(1), ring.Slots; missing > 0; n++ {
		if tag := &tags[ring.Slot(strconv.FormatUint(uint64(n), 36))]; *tag == 0 {
			*tag, missing = n, missing-1
		}
	}
	return tags
})

// databaseName returns the name of the buckets in the selected database.
func (c *conn) databaseName() string {
	if c.server.config.Owners != nil {
		return databasesBySlot[c.database]
	}
	return databases[c.database]
}

// anyRate is a placeholder limit for TTL, EXISTS and DEL, which name no rate. They need only the time until the bucket is full,
// which does not depend on the rate in the check. As in redis-cell, a key counts as existing until its bucket is full.
var anyRate, _ = bucket.NewLimit(1, time.Second, 1)

var errUnreachable = errors.New("TRYAGAIN the node that decides for this key has not answered in time")

// fromHolder returns an encoder for an integer reply that number computes. If the node that owns a key has not responded,
// the state of the bucket is unknown, and the reply is the error TRYAGAIN.
func fromHolder(number func([]node.Answer) int64) form {
	return func(r *reply, answers []node.Answer) {
		if slices.ContainsFunc(answers, func(a node.Answer) bool { return a.Degraded }) {
			r.fail(errUnreachable)
			return
		}
		r.int(number(answers))
	}
}

// timeToLive returns the handler for TTL or PTTL, which replies with the time until the bucket is full, in this unit.
func timeToLive(unit time.Duration) func(*conn, command) error {
	const missing = -2
	f := fromHolder(func(a []node.Answer) int64 { return cmp.Or(request.InUnits(a[0].ResetAfter, unit), missing) })
	return func(c *conn, cmd command) error {
		c.ask(f, c.checkOf(cmd[1], anyRate, 0))
		return nil
	}
}

// countUsed replies with the number of answers whose bucket is not full, which is the number of keys that exist.
var countUsed = fromHolder(func(answers []node.Answer) (n int64) {
	for i := range answers {
		if answers[i].ResetAfter > 0 {
			n++
		}
	}
	return n
})

// checksOf returns checks with these costs for each key.
func (c *conn) checksOf(keys command, costs ...int64) (checks []node.Check) {
	for _, key := range keys {
		for _, cost := range costs {
			checks = append(checks, c.checkOf(key, anyRate, cost))
		}
	}
	return checks
}

func exists(c *conn, cmd command) error {
	c.ask(countUsed, c.checksOf(cmd[1:], 0)...)
	return nil
}

// del implements DEL: it reads each bucket, and then resets it to full. Applications often delete unused keys as a
// precaution, so the audit log leaves out buckets that were already full.
func del(c *conn, cmd command) error {
	config, database := &c.server.config, c.databaseName()
	who := audit.Actor{
		Via: audit.ViaRESP, Remote: c.net.RemoteAddr().String(), Token: config.Identity.TokenName(c.authorization), Cert: audit.CertName(c.net),
	}
	c.ask(func(r *reply, answers []node.Answer) {
		for pair := range slices.Chunk(answers, 2) {
			if before := &pair[0]; before.ResetAfter != 0 || before.Degraded {
				audit.For(config.Audit, who).Restored(bucket.OpReset, database, before.Key, before, &pair[1])
			}
		}
		countUsed(r, answers)
	}, c.checksOf(cmd[1:], 0, bucket.Reset)...)
	return nil
}
