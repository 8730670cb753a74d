package simulation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// A family has limits whose buckets for a key share one owner, so that a check of them is decided in one step. Its keys
// are timedKeys, with all their audits.
type family struct {
	anchor  string        // the limit that the others name in colocate_with: the first member, or a quota in billed
	members []*timedLimit // the mix of each has the requests that go to it alone
	mix     []string      // of requests to all members: see newRequest
}

// The families with a billed quota come last. Of two rates that wait together, each has the longer queue at some times, since only the first gets large costs.
var families = []*family{
	{"tokens", []*timedLimit{
		{"tokens", "deny", []string{"rate: 4/s, burst: 4, max_wait: 4s, max_pause: 3s"}, []string{"pause", "wait", "unlock"}},
		{"calls", "deny", []string{"rate: 2/s, burst: 2, max_wait: 3s"}, []string{"wait"}},
	}, []string{"wait", "wait", "wait", "wait", "take", "dry", "pause"}},
	{"words", []*timedLimit{
		{"words", "allow", []string{"rate: 4/s, burst: 4, max_wait: 3s, max_pause: 2s"}, []string{"pause"}},
		{"sends", "local", []string{"rate: 2/s, burst: 6, max_wait: 4s, max_pause: 4s"}, []string{"wait", "unlock"}},
		{"canary", "deny", []string{"rate: 1/s, burst: 1, max_wait: 1s, shadow: true"}, []string{"dry"}},
	}, []string{"wait", "wait", "wait", "take", "dry", "pause"}},
	{"uploads", []*timedLimit{
		{"uploads", "deny", []string{"rate: 4/s, burst: 6"}, []string{"dry"}},
		{"seats", "deny", []string{"concurrent: 2, hold: 1h"}, []string{"dry"}},
	}, []string{"take"}},
	{"visits", []*timedLimit{
		{"visits", "local", []string{"window: 8/2s, max_pause: 1h"}, []string{"pause", "unlock", "unlock", "unlock"}},
		{"guesses", "deny", []string{"window: 4/2s, lockout: 1s, max_pause: 2s"}, []string{"pause", "dry", "reset"}},
	}, []string{"take", "take", "take", "dry"}},
	{"tiers", []*timedLimit{{"extras", "deny", []string{"quota: 6/month, max_pause: 2s"}, []string{"pause"}}}, nil},
	{"metered", []*timedLimit{{"surge", "local", []string{"window: 2/5s, max_pause: 2s"}, []string{"pause"}}}, nil},
	{"trial", []*timedLimit{{"trickle", "allow", []string{"rate: 15/m, burst: 2"}, []string{"dry"}}}, nil},
}

func (f *family) billed() bool { return slices.Contains(billed, f.anchor) }

// colocatedFile returns the lines of the limits file for the families.
func colocatedFile() string {
	var b strings.Builder
	for _, f := range families {
		for _, l := range f.members {
			fields := l.fields(0)
			if l.name != f.anchor {
				fields += ", colocate_with: " + f.anchor
			}
			fmt.Fprintf(&b, "\n  - {name: %s, %s}", l.name, fields)
		}
	}
	return b.String()
}

// A site is one key of a family, with a timedKey for each member.
type site struct {
	*family
	keys []*timedKey
}

// siteKeys has the key of each family for each partition. Those of a billed quota are the keys of its accounts.
var siteKeys = sync.OnceValue(func() map[*family][partitions]string {
	all := map[*family][partitions]string{}
	for _, f := range families {
		all[f] = keyPerPartition(f.anchor, f.anchor+"-")
		if f.billed() {
			var ofAccounts [partitions]string
			for i, id := range keys()[slices.Index(limitNames, f.anchor)*partitions:][:partitions] {
				ofAccounts[i] = id.Key
			}
			all[f] = ofAccounts
		}
	}
	return all
})

// addSites gives each family a key in a random partition. A billed quota gets two, since an account has few operations.
func (l *timeline) addSites() {
	for _, f := range families {
		chosen := []int{l.colocated.IntN(partitions)}
		if f.billed() {
			chosen = []int{2, 10} // these accounts may be in checks of several limits, and keep their billing day
		}
		for _, partition := range chosen {
			s := &site{family: f}
			for _, member := range f.members {
				s.keys = append(s.keys, &timedKey{timedLimit: member, key: siteKeys()[f][partition], partition: partition, site: s})
			}
			l.sites, l.keys = append(l.sites, s), append(l.keys, s.keys...)
		}
	}
}

// label names a bucket in the result of cluster.copies. That is its key if that begins with the name of its limit, as
// those of accounts do. Colocated limits share their keys.
func label(limit, key string) string {
	if strings.HasPrefix(key, limit) {
		return key
	}
	return limit + "/" + key
}

func (k *timedKey) label() string { return label(k.name, k.key) }
func (k *timedKey) shadow() bool  { return strings.Contains(k.variants[0], "shadow") }
func (k *timedKey) slots() bool   { return strings.Contains(k.variants[0], "concurrent") }

// callColocated starts a request to one limit of a site, or competing checks of all its limits.
func (c *cluster) callColocated() {
	r := c.timed.colocated
	s := pick(r, c.timed.sites)
	if s.billed() && r.IntN(8) > 0 { // callBilled sends their checks
		s = c.anyUnbilledSite()
	}
	if s.billed() || r.IntN(5) == 0 {
		k := pick(r, s.keys)
		c.callSite(pick(r, c.machines).process, pick(r, k.mix), k)
		return
	}
	what := pick(r, s.mix)
	for range 1 + r.IntN(3) {
		c.callSite(pick(r, c.machines).process, what, s.keys...)
	}
}

// callSite starts one check of these keys, in random order.
func (c *cluster) callSite(p *process, what string, keys ...*timedKey) {
	r := c.timed.colocated
	mayLoseTombstone := (what == "reset" || what == "unlock") && c.maxKeys > 0
	if !p.serves() || mayLoseTombstone {
		return
	}
	var parts []*request
	for _, i := range r.Perm(len(keys)) {
		parts = append(parts, c.newRequest(p, keys[i], what))
	}
	for _, q := range parts {
		q.siblings, q.Itemized = parts, len(parts) > 1
		q.Pause, q.MaxWait = parts[0].Pause, parts[0].MaxWait // one value for the whole check, as in the front ends
		q.maxWait = min(q.MaxWait, c.newest(q.key).Limit.Options().MaxWait)
		if q.Cost == 1 && q.key.name == q.key.site.anchor {
			q.Cost = pick(r, []int64{1, 1, 2, 4})
		}
	}
	c.send(parts...)
}

// loseResponses lets an owner decide and replicate checks of a site, and keeps its responses from arriving. They are then
// repeated, at that owner or at the next. Other faults rarely strike in this moment.
func (c *cluster) loseResponses() {
	r := c.timed.colocated
	s, origin := c.anyUnbilledSite(), pick(r, c.machines).process
	owners := c.pairs()[s.keys[0].partition]
	if len(owners) == 0 || origin == nil || owners[0].owner == origin {
		return
	}
	owner := owners[0].owner
	back := direction{owner.addr(), origin.addr()}
	c.impair(impairment{delay: forwardTimeout}, []direction{back})
	for range 3 {
		c.callSite(origin, "take", s.keys...)
	}
	c.advance(lag)
	if r.IntN(2) == 0 {
		c.logf("%s: kill", owner.id)
		c.crash([]*process{owner}, false)
	}
	c.resetConnections()
	c.net.change(func() { delete(c.net.impaired, back) })
}

func (c *cluster) anyUnbilledSite() *site {
	sites := c.timed.sites
	return pick(c.timed.colocated, sites[:slices.IndexFunc(sites, (*site).billed)])
}

// companionOf enters a request to the limit that is colocated with the key of an account, or returns nil if there is none.
func (c *cluster) companionOf(a *account, origin *process, op bucket.Op) *request {
	i := slices.IndexFunc(c.timed.sites, func(s *site) bool { return s.keys[0].key == a.key })
	if i < 0 || c.skew > 0 {
		return nil
	}
	q := c.newRequest(origin, c.timed.sites[i].keys[0], op.String())
	q.siblings, q.Joint, q.Itemized = []*request{q}, true, true
	return q
}

// useSlot holds the slot of a check for a moment, if it has one, and releases it.
func (p *process) useSlot(verdict node.Answer) {
	if verdict.Lease != "" {
		time.Sleep(2 * stepEvery)
		_ = p.node.Release(context.Background(), verdict.Lease) // cluster.unreleased sees whether it arrives
	}
}
