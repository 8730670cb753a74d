//go:build long

package admission

import (
	"encoding/base64"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
)

const victim = "192.0.2.1"

// No sequence of requests from an untrusted client gets more than its limit or changes another key's bucket (I12).
func TestUntrustedSequences(t *testing.T) {
	first, count := testseed.Get(t), uint64(25)
	inBothModes(t, true, func(t *testing.T, nodes []*harness.Node, _ bool) {
		operator, counters := connect(t, withKey, nodes[0]), []counter{namedLimits, envoyRules, throttles}
		for _, c := range counters {
			for _, kind := range c.kinds {
				c.take(operator, call{Limit: kind, Key: victim, Cost: new(int64(1))})
			}
		}
		for seed := first; seed < first+count; seed++ {
			who := caller{addr: fmt.Sprint("127.0.2.", 1+seed%250), forwardedFor: []string{"", victim, trusted.addr}[seed%3], token: []string{"", checkToken}[seed%2]}
			q := sequence{Rand: rand.New(rand.NewPCG(seed, 0)), addr: who.addr, got: map[string]int64{}}
			sessions := connectAll(t, who, nodes)
			for step := range 600 {
				q.step(pick(&q, sessions...))
				if slices.ContainsFunc(kinds, func(kind string) bool { return q.got[kind] > size }) {
					t.Fatalf("seed %d, step %d: got %v from limits of %d", seed, step, q.got, size)
				}
			}
			for _, kind := range kinds {
				// A denied charge counts too, but only for tokens.
				used := size - inspectKey(operator, "GET", kind, who.addr)
				if used != q.got[kind] && (used != size || kind == "slots") || used == 0 && kind != "slots" {
					t.Errorf("seed %d: got %d of %s, and %d are counted", seed, q.got[kind], kind, used)
				}
			}
			for _, c := range counters {
				for _, kind := range c.kinds {
					if left := c.inspect(operator, "GET", kind, victim); left != size-1 {
						t.Fatalf("seed %d: another key has %d left of %s, want %d", seed, left, kind, size-1)
					}
				}
			}
		}
	})
}

// A sequence sends random requests and keeps a ledger of the responses.
type sequence struct {
	*rand.Rand
	addr   string
	got    map[string]int64 // by limit: allowed tokens, and slots that are held
	leases []string         // all that were issued, also released ones
}

func pick[T any](q *sequence, from ...T) T { return from[q.IntN(len(from))] }

func (q *sequence) step(s *session) {
	front := pick(q, frontEnds...)
	if front.lease != nil && q.IntN(3) > 0 {
		if op := pick(q, bucket.OpRelease, bucket.OpRelease, bucket.OpRenew); front.lease(s, op, q.leaseText()) && op == bucket.OpRelease {
			q.got["slots"]--
		}
		return
	}
	c := call{Key: pick(q, "", "", "", victim), Cost: new(pick[int64](q, 1, 1, 1, 1, 2, 0, -1, -size, bucket.Reset, math.MinInt64, math.MaxInt64))}
	limits := []string{pick(q, kinds...)}
	if q.IntN(3) == 0 {
		limits = append(limits, pick(q, kinds...))
		c.Limits, c.Keys = limits, pick(q, nil, nil, []string{q.addr, victim})
	} else {
		c.Limit, c.Charge = limits[0], q.IntN(5) == 0
	}
	c.DryRun = q.IntN(5) == 0
	costs := []int64{*c.Cost, *c.Cost}
	if front.name == "gateway" {
		costs = []int64{1, 1}
	} else if c.Limits != nil && !front.namesKeys && q.IntN(2) == 0 {
		costs[1] = pick[int64](q, 1, 2, 0, -1, bucket.Reset)
		c.Cost, c.Costs = nil, costs
	}
	r := front.check(s, c)
	if r.allowed && (!c.DryRun || front.name == "gateway") {
		for i, limit := range limits {
			q.got[limit] += max(costs[i], 0)
		}
	}
	if r.lease != "" {
		q.leases = append(q.leases, r.lease)
	}
}

// leaseText returns a real lease, or a forged one that may have a real id. Some are then damaged.
func (q *sequence) leaseText() string {
	id, text := [16]byte{byte(q.IntN(2))}, ""
	if len(q.leases) > 0 && q.IntN(2) == 0 {
		text = pick(q, q.leases...)
		decoded, _ := base64.RawURLEncoding.DecodeString(text) // a node has written it
		copy(id[:], decoded)
	}
	if text == "" || q.IntN(2) == 0 {
		var buckets []string
		for range 1 + q.IntN(3) {
			buckets = append(buckets,
				pick(q, "rate", "quota", "slots", "window", "", "envoy year", "redis db 0",
					"inline 20 ", "inline 20 hold 1h0m0s", "inline 20 quota 1h0m0s", "inline 20 window 24h0m0s"),
				pick(q, q.addr, q.addr, victim, "shop user="+victim, "", "\xff\x00", strings.Repeat("k", 1025)))
		}
		text = harness.ForgedLease(id, buckets...)
	}
	at := 1 + q.IntN(len(text)-1)
	return pick(q, text, text, text, text[:at], text[:at]+pick(q, "A", "_", ".")+text[at+1:])
}
