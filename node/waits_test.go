package node

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/denials"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

const waitsFile = `
limits:
  - {name: vendor, rate: 1/s, burst: 1, max_wait: 5s}
  - {name: vendor-deny, rate: 1/s, burst: 1, max_wait: 5s, on_failure: deny}
  - {name: vendor-local, rate: 1/s, burst: 1, max_wait: 5s, on_failure: local}
  - {name: vendor-shadow, rate: 1/s, burst: 1, max_wait: 5s, shadow: true}
  - {name: plain, rate: 1/s, burst: 3}
  - {name: daily, quota: 3/day}
  - {name: reports, concurrent: 3}
  - {name: hits, window: 3/1m}
  - {name: banned, burst: 0}
  - {name: login, window: 2/1m, lockout: 1h}
  - {name: login-local, window: 2/1m, lockout: 1h, on_failure: local}
  - {name: login-shadow, window: 2/1m, lockout: 1h, shadow: true}
  - {name: paced, rate: 1/s, burst: 2, max_wait: 1h, lockout: 1m}
  - {name: queued, rate: 1/s, burst: 2, max_wait: 2s, lockout: 1m}
  - {name: queued-local, rate: 1/s, burst: 2, max_wait: 2s, lockout: 1m, on_failure: local}
  - {name: queued-deny, rate: 1/s, burst: 2, max_wait: 2s, lockout: 1m, on_failure: deny}
  - {name: local-window, window: 5/1s, lockout: 1h, on_failure: local}
  - {name: local-rate, rate: 5/s, lockout: 1h, on_failure: local}
`

// waiting runs a test on the virtual clock, with a node that shares the partitions with a working node b.
func waiting(t *testing.T, test func(t *testing.T, n *Node, p *fakePeers)) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", Memory(bucket.New(bucket.Config{Shards: ring.Partitions})).Take)
		test(t, setLimits(t, cluster(t, Config{Peers: p}, "b"), waitsFile), p)
	})
}

// waits repeats a check, and returns each wait in seconds, or -1 for a denial.
func (n *Node) waits(t *testing.T, c Check, times int) (all []int) {
	for range times {
		if a := n.one(t.Context(), c); a.Err != nil {
			t.Fatal(a.Err)
		} else if all = append(all, -1); a.Allowed {
			all[len(all)-1] = int(a.Wait.Round(time.Second).Seconds())
		}
	}
	return all
}

func TestWaitsAreCapped(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
		for _, owner := range []string{"self", "b"} {
			for limit, want := range map[string][]int{
				"vendor": {0, 1, 2, 3, 4, 5, -1}, "plain": {0, 0, 0, -1, -1, -1, -1}, "vendor-shadow": {0, 0, 0, 0, 0, 0, 0},
			} {
				if got := n.waits(t, Check{Limit: limit, Key: keyOf(t, n, limit, owner), Cost: 1, MaxWait: time.Hour}, 7); !slices.Equal(got, want) {
					t.Errorf("%s at %s: waits %v, want %v", limit, owner, got, want)
				}
			}
		}
		for _, limit := range []string{"daily", "reports", "hits"} {
			a := n.one(t.Context(), Check{Limit: limit, Key: "k", Cost: 1, MaxWait: time.Second})
			if _, ok := errors.AsType[*WaitError](a.Err); !ok || n.lefts(t, "k", limit)[0] != 3 {
				t.Errorf("a wait for %s: %+v, want an error that takes nothing", limit, a)
			}
		}
	})
}

func TestWaitsWithoutTheOwner(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		p.set("b", failing(errors.New("broken")))
		for limit, want := range map[string][]int{"vendor": {0, 2, 4, 5}, "vendor-local": {0, 2, 4, -1}, "vendor-deny": {-1, -1, -1, -1}} {
			if got := n.waits(t, Check{Limit: limit, Key: keyOf(t, n, limit, "b"), Cost: 1, MaxWait: time.Hour}, 4); !slices.Equal(got, want) {
				t.Errorf("%s: waits %v, want %v", limit, got, want)
			}
		}
		p.set("b", Memory(bucket.New(bucket.Config{Shards: ring.Partitions})).Take)
		n.Settle(t.Context())
		if got := n.waits(t, Check{Limit: "vendor", Key: keyOf(t, n, "vendor", "b"), Cost: 1, MaxWait: time.Hour}, 1); got[0] != 3 {
			t.Errorf("a wait of %d s after the owner is back, want one behind the three reservations of the share", got[0])
		}
	})
}

// Clients that do not wait are denied again and again. That says nothing about one that waits, until the queue is full.
func TestCachedDenialsRespectWaits(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		hasty := Check{Limit: "vendor", Key: keyOf(t, n, "vendor", "b"), Cost: 1}
		patient := hasty
		patient.MaxWait = 2 * time.Second
		n.waits(t, hasty, 3*denials.FloodAfter)
		if got, want := n.waits(t, patient, 3), []int{1, 2, -1}; !slices.Equal(got, want) {
			t.Errorf("waits %v, want %v", got, want)
		}
		before := p.count("b")
		if n.waits(t, patient, 50); p.count("b") != before {
			t.Errorf("%d checks of a full queue have reached the owner", p.count("b")-before)
		}
		time.Sleep(2 * denials.FloodTTL)
		p.set("b", failing(errors.New("broken")))
		if got := n.waits(t, patient, 1); got[0] != -1 {
			t.Error("a check of a full queue has failed open")
		}
		if patient.MaxWait = 5 * time.Second; n.waits(t, patient, 1)[0] == -1 {
			t.Error("the denial of a shorter wait has denied a longer one")
		}
	})
}

// An older owner ignores the cost of a dry run.
func TestDryRunsForetellChecks(t *testing.T) {
	for _, older := range []bool{false, true} {
		waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
			names, owner := []string{"plain", "daily", "reports", "banned"}, p.do["b"]
			if older {
				p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
					known := slices.Clone(takes)
					known[0].DryCost = 0
					owner(ctx, known, outs)
				})
			} else {
				names = append(names, "hits", "login", "vendor-shadow")
			}
			for _, name := range names {
				key := keyOf(t, n, name, "b")
				for i, cost := range []int64{4, 1, 2, 2, 1, 1, 1, 1} {
					before, dry := n.one(t.Context(), Check{Limit: name, Key: key}), n.one(t.Context(), Check{Limit: name, Key: key, DryCost: cost})
					real := n.one(t.Context(), Check{Limit: name, Key: key, Cost: cost})
					if dry.Allowed != real.Allowed || dry.RetryAfter != real.RetryAfter || dry.ShadowDenied != real.ShadowDenied ||
						(dry.Err == nil) != (real.Err == nil) || dry.Lease != "" || dry.Err == nil && dry.Remaining != before.Remaining {
						t.Errorf("older %t, %s, check %d:\n%+v\nforetold\n%+v", older, name, i, dry, real)
					}
				}
			}
		})
	}
}

func TestDryRunsWithoutTheOwner(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		n.waits(t, Check{Limit: "login", Key: keyOf(t, n, "login", "b"), Cost: 1}, 3)
		p.set("b", failing(errors.New("broken")))
		for limit, want := range map[string][]int{"login": {-1, -1}, "vendor-deny": {-1, -1}, "login-local": {0, 0}, "hits": {0, 0}} {
			if got := n.waits(t, Check{Limit: limit, Key: keyOf(t, n, limit, "b"), DryCost: 1}, 2); !slices.Equal(got, want) {
				t.Errorf("%s: %v, want %v", limit, got, want)
			}
		}
		if owed := n.owed.Len(); owed != 0 {
			t.Errorf("%d operations are owed for dry runs", owed)
		}
	})
}

// A client that asks first sends nothing but dry runs.
func TestDeniedDryRunsAndLocksAreRemembered(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		hits, paced := Check{Limit: "hits", Key: keyOf(t, n, "hits", "b"), Cost: 3}, Check{Limit: "paced", Key: keyOf(t, n, "paced", "b"), Cost: 2}
		n.waits(t, hits, 1)
		hits.Cost, hits.DryCost = 0, 1
		n.waits(t, hits, 1)
		n.waits(t, paced, 2)
		paced.Cost = -1 // a refund does not unlock
		n.waits(t, paced, 1)
		paced.Cost, paced.MaxWait = 1, time.Hour
		p.set("b", failing(errors.New("broken")))
		for range 5 {
			for _, c := range []Check{hits, paced} {
				if n.waits(t, c, 1)[0] != -1 {
					t.Fatalf("%s has failed open", c.Limit)
				}
			}
			time.Sleep(denials.TTL / 2)
		}
	})
}

func TestAnOutageLocksNoClientThatKeepsToItsLimit(t *testing.T) {
	for _, limit := range []string{"local-window", "local-rate"} {
		waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
			check, owner := Check{Limit: limit, Key: keyOf(t, n, limit, "b"), Cost: 1}, p.do["b"]
			p.set("b", failing(errors.New("broken")))
			for i := range 40 {
				if i == 20 {
					p.set("b", owner)
					n.Settle(t.Context())
				}
				if a := n.one(t.Context(), check); !a.Allowed {
					t.Fatalf("%s, check %d: %+v", limit, i, a)
				}
				time.Sleep(500 * time.Millisecond)
			}
		})
	}
}

func TestRecentUsageOfAnOutageCounts(t *testing.T) {
	for _, limit := range []string{"local-window", "local-rate"} {
		waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
			check, owner := Check{Limit: limit, Key: keyOf(t, n, limit, "b"), Cost: 1}, p.do["b"]
			p.set("b", failing(errors.New("broken")))
			n.waits(t, check, 3)
			time.Sleep(breakerOpensAfter / 2)
			p.set("b", owner)
			if n.Settle(t.Context()); n.lefts(t, check.Key, limit)[0] != 2 {
				t.Errorf("%s has %d left, want 2", limit, n.lefts(t, check.Key, limit)[0])
			}
		})
	}
}

// dieAfter makes node b decide so many messages. It replicates them to n, and dies before it has answered the last one.
func (p *fakePeers) dieAfter(messages int, n *Node) {
	p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
		n.config.Store.Take(ctx, takes, outs)
		if messages--; messages == 0 {
			n.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: 9, Boot: n.config.Boot})
			setErr(outs, ErrLost)
		}
	})
}

func TestAFailoverLocksNobody(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		key := keyOf(t, n, "paced", "b")
		p.dieAfter(1, n)
		n.one(t.Context(), Check{Limit: "paced", Key: key, Cost: 2})
		if a := n.one(t.Context(), Check{Limit: "paced", Key: key}); a.LockedFor > 0 || a.Remaining != 0 {
			t.Errorf("%+v, want an empty bucket without a lock", a.Decision)
		}
	})
}

// Two checks empty the bucket, and two more fill its queue. The last one that is sent is in flight at the failover.
func TestAFailoverLocksNobodyWhoWaits(t *testing.T) {
	for _, c := range []struct {
		limit string
		want  []int
	}{
		{"queued", []int{0}},
		{"queued", []int{0, 0, 2}}, // the node cannot tell its own reservation from another caller's
		{"queued", []int{0, 0, 1, -1}},
		{"queued-local", []int{0, 0, 2}},
		{"queued-deny", []int{0, 0, -1}},
	} {
		waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
			key := keyOf(t, n, c.limit, "b")
			p.dieAfter(len(c.want), n)
			if got := n.waits(t, Check{Limit: c.limit, Key: key, Cost: 1, MaxWait: time.Hour}, len(c.want)); !slices.Equal(got, c.want) {
				t.Errorf("%s: waits %v, want %v", c.limit, got, c.want)
			}
			used := time.Duration(len(c.want)) * time.Second
			if a := n.one(t.Context(), Check{Limit: c.limit, Key: key}); a.LockedFor > 0 || a.ResetAfter != used {
				t.Errorf("%s after %v: %+v, want no lock, and each check counted once", c.limit, c.want, a.Decision)
			}
		})
	}
}

func TestAResetReachesTheBucketBehindAnOverride(t *testing.T) {
	const login = "limits: [{name: login, window: 2/1m, lockout: 1h"
	for _, override := range []string{"burst: 0", "unlimited: true"} {
		waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
			check := Check{Limit: "login", Key: "k", Cost: 1}
			setLimits(t, n, login+"}]").waits(t, check, 3)
			setLimits(t, n, login+", overrides: [{key: k, "+override+"}]}]")
			if a := n.one(t.Context(), Check{Limit: "login", Key: "k", Cost: bucket.Reset}); a.Decision != (bucket.Decision{Allowed: true}) {
				t.Errorf("%s: the reset has got %+v, want the figures of the override", override, a.Decision)
			}
			if a := setLimits(t, n, login+"}]").one(t.Context(), check); !a.Allowed || a.Remaining != 1 {
				t.Errorf("%s: %+v after the reset", override, a.Decision)
			}
		})
	}
}

func TestAShareLocksNobody(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		p.set("b", failing(errors.New("broken")))
		check := Check{Limit: "login-local", Key: keyOf(t, n, "login-local", "b"), Cost: 1}
		got := n.waits(t, check, 2)
		time.Sleep(time.Minute)
		if got, want := append(got, n.waits(t, check, 1)...), []int{0, -1, 0}; !slices.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	})
}

func TestLockoutInACheckOfSeveralLimits(t *testing.T) {
	for _, owners := range [][2]string{{"self", "self"}, {"self", "b"}, {"b", "self"}, {"b", "b"}} {
		waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
			key := n.keyWhere(map[string]string{"vendor": owners[0], "login": owners[1]})
			both, peek := jointly(key, 1, "vendor", "login"), Check{Limit: "login", Key: key}
			for range 5 {
				n.all(t.Context(), both)
			}
			if a := n.one(t.Context(), peek); a.LockedFor > 0 || a.Remaining != 1 {
				t.Errorf("owners %v: the denials of another limit have left %+v", owners, a.Decision)
			}
			time.Sleep(time.Second)
			n.all(t.Context(), both)
			if a := n.all(t.Context(), both)[0]; a.Limit != "login" || a.LockedFor != time.Hour {
				t.Errorf("owners %v: both limits are used up: %+v", owners, a)
			}
			time.Sleep(10 * time.Minute)
			if a := n.all(t.Context(), both)[0]; a.Allowed || a.RetryAfter != 50*time.Minute || n.lefts(t, key, "vendor")[0] != 1 {
				t.Errorf("owners %v: a locked key with a full bucket: %+v", owners, a)
			}
		})
	}
}

func TestALockShowsBehindALongerDenial(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
		for _, limit := range []string{"daily", "login"} {
			n.waits(t, Check{Limit: limit, Key: "k", Cost: 1}, 4)
		}
		if a := n.all(t.Context(), jointly("k", 1, "login", "daily"))[0]; a.Limit != "daily" || a.LockedFor != time.Hour {
			t.Errorf("%+v, want the denial of the quota with the lock of the window", a)
		}
	})
}

func TestShadowModeHidesALock(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
		check := Check{Limit: "login-shadow", Key: "k", Cost: 1}
		n.waits(t, check, 3)
		time.Sleep(10 * time.Minute)
		if a := n.one(t.Context(), check); !a.Allowed || !a.ShadowDenied || a.LockedFor != 0 {
			t.Errorf("%+v, want a shadow denial without a lock", a)
		}
	})
}

// The other limit loses its last token between the peek and the take.
func TestARaceHoldsNoTokenOfALockout(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		key, owner := n.keyWhere(map[string]string{"vendor": "b", "login": "b"}), p.do["b"]
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for _, take := range takes {
				if take.Name == "vendor" && take.Cost > 0 {
					owner(ctx, []bucket.Take{take}, outs[:1])
				} else if take.Cost != 0 {
					t.Errorf("the limit with the lockout has got %+v", take)
				}
			}
			owner(ctx, takes, outs)
		})
		if a := n.all(t.Context(), jointly(key, 1, "login", "vendor"))[0]; a.Allowed {
			t.Errorf("%+v, want a denial", a)
		}
	})
}

// The sender has not got the override yet, and has named a plan that is larger than the quota that counts for unlimited keys.
func TestAnUnlimitedOverrideDeniesNothingOfAPlan(t *testing.T) {
	n := setLimits(t, cluster(t, Config{Peers: newPeers()}), `
limits:
  - {name: api, quota: 1/day, plans: {pro: {quota: 100/day}}, overrides: [{key: k, unlimited: true}]}`)
	pro, _ := n.limits.Load().Resolve("api", "other").Choose("pro", 0)
	for _, take := range []bucket.Take{{Cost: 5}, {Cost: 5, Charge: true}, {DryCost: 5}} {
		take.Name, take.Key, take.Limit, take.Planned, take.Plan = "api", "k", pro.Limit, true, "pro"
		outs := make([]bucket.Outcome, 1)
		if n.Take(t.Context(), []bucket.Take{take}, outs); !outs[0].Allowed {
			t.Errorf("%v: %+v", take.Op(), outs[0])
		}
	}
}
