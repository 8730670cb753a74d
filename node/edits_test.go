package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// A key keeps its usage in a longer period, even if it is idle until its old limit would have forgotten it.
func TestIdleKeyKeepsItsUsageInALongerPeriod(t *testing.T) {
	alloc.SkipUnderRace(t)
	const sweep, idle = 30 * time.Second, 65 * time.Minute
	for _, c := range []struct {
		name, before, override string
		edit                   time.Duration // after the take
		sweeps                 bool
		want                   int64
	}{
		{"a limit", "quota: 1000/hour", "", time.Minute, true, 600},
		{"an override", "quota: 1000/hour", "k", time.Minute, true, 600},
		{"another key's override", "quota: 1000/hour", "other", time.Minute, true, 0},
		{"before the next sweep", "quota: 1000/hour", "", time.Minute, false, 600},
		{"after the old period", "quota: 1000/hour", "", time.Hour, false, 0},
		{"a rate, with what has refilled until the edit", "{rate: 1/s, burst: 1000}", "", 99 * time.Second, true, 500},
		{"a rate that never refills", "{rate: 0, burst: 1000}", "", time.Minute, true, 600},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := cluster(t, Config{Peers: newPeers()})
			registry, store := limits.NewRegistry(limits.RegistryConfig{OnChange: n.SetLimits}), n.config.Store.(memoryStore).buckets
			err := registry.PutLimit("", "plan", []byte(c.before))
			if n.one(t.Context(), Check{Limit: "plan", Key: "k", Cost: 600}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(c.edit)
			if monthly := []byte("quota: 1000/month"); c.override == "" {
				err = registry.PutLimit("", "plan", monthly)
			} else {
				err = registry.PutOverride("", limits.ID{Limit: "plan", Key: c.override}, monthly)
			}
			for range idle / sweep {
				if time.Sleep(sweep); c.sweeps {
					store.Sweep(store.Shards())
				}
			}
			if a := n.one(t.Context(), Check{Limit: "plan", Key: "k"}); err != nil || a.Used != c.want {
				t.Errorf("%s: %d used, error %v, want %d", c.name, a.Used, err, c.want)
			}
		})
	}
}
