package bucket_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

var kept = bucket.Billing{Keep: 20 * oneDay}

// ofVersion returns a take of a monthly quota with keep_usage, whose size is five times its version.
func ofVersion(t *testing.T, version uint64, cost int64) *bucket.Take {
	take := billedTake(t, "UTC", 5*int64(version), kept, cost)
	take.Version, take.Planned = version, false
	return take
}

// A bucket that is kept for its previous period takes an older version of its limit. Both periods keep their usage through
// failovers, merges and restarts from disk, also when the newer version returns.
func TestOlderVersionKeepsUsageThroughMoves(t *testing.T) {
	forSeeds(t, 64, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		var previous, current int64
		take := func(version uint64, cost int64) {
			logf("take %d with version %d", cost, version)
			current += cost
			if got := o.Take(ofVersion(t, version, cost)); !got.Allowed || got.Used != current || current == cost && got.Burst != 5*int64(version) {
				t.Fatalf("%+v, expected %d used", got, current)
			}
			for range o.rand.IntN(4) {
				logf("%s", o.disturb())
			}
			if p, c := reported(t, o.Store, true, kept.Keep), reported(t, o.Store, false, 0); p.Used != previous || c.Used != current {
				t.Fatalf("the reports have %d and %d, expected %d and %d", p.Used, c.Used, previous, current)
			}
		}
		take(2, 9)
		time.Sleep(32 * oneDay)
		previous, current = current, 0
		logf("%s", o.disturb())
		for _, version := range []uint64{1, 1, 2, 1} {
			take(version, 1)
		}
	})
}

func TestOlderVersionInAFullStore(t *testing.T) {
	const maxKeys = 100
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{MaxKeys: maxKeys})
		s.Claim(0)
		takeAll := func(version uint64, cost int64) {
			for key := range maxKeys {
				take := ofVersion(t, version, cost)
				take.Key = strconv.Itoa(key)
				if got := s.Take(take); !got.Allowed || got.Used != cost || got.Burst != take.Limit.Burst() {
					t.Fatalf("version %d, key %d: %+v", version, key, got)
				}
			}
		}
		takeAll(2, 9)
		time.Sleep(32 * oneDay)
		takeAll(1, 1)
		rows, err := s.Usage(0, bucket.UsageQuery{Name: "api", Previous: true, Keep: kept.Keep}, nil)
		if err != nil || len(rows) != maxKeys {
			t.Fatalf("the previous period has %d rows, %v, expected %d", len(rows), err, maxKeys)
		}
		for _, row := range rows {
			if row.Used != 9 {
				t.Errorf("%+v, expected 9 used", row)
			}
		}
	})
}
