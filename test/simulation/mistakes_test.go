package simulation

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/long"
)

// TestWrongLimits audits I17 and I18 while an operator makes mistakes with a billed quota.
func TestWrongLimits(t *testing.T) {
	eachSeed(t, long.Form[uint64](6, 200), new(totals), (*cluster).runMistakes)
}

// monthEnd ends a day and a month, but no year.
var monthEnd = time.Date(2000, time.February, 1, 0, 0, 0, 0, time.UTC)

const soldLimit, otherLimit = "api", "other"

const shortPeriod = "5s"

// A tariff is a definition of the billed quota.
type tariff struct {
	amount int
	period string
	keep   time.Duration
	secret bool
}

// A definition has the fields of soldLimit, or is "" if that is deleted.
type definition string

func (t tariff) definition() definition {
	text := fmt.Sprintf("quota: %d/%s, secret: %t", t.amount, t.period, t.secret)
	if t.keep > 0 {
		text += fmt.Sprintf(", keep_usage: %ds", t.keep/time.Second)
	}
	return definition(text)
}

func (t tariff) withPeriod(p string) tariff      { t.period = p; return t }
func (t tariff) withKeep(d time.Duration) tariff { t.keep = d; return t }
func (t tariff) withSecret(on bool) tariff       { t.secret = on; return t }

func (t tariff) mistakes() []definition {
	return []definition{
		t.withPeriod(shortPeriod).definition(), t.withPeriod("year").definition(), t.withPeriod(shortPeriod).withKeep(0).definition(),
		t.withKeep(0).definition(), t.withKeep(2 * time.Second).definition(), t.withSecret(!t.secret).definition(),
		t.withKeep(0).withSecret(false).definition() + ", colocate_with: " + otherLimit,
		"rate: 100000000/s", "window: 100/m", "unlimited: true", "",
	}
}

func (d definition) file() []byte {
	file := fmt.Appendf(nil, "limits:\n  - {name: %s, rate: 10/s}\n", otherLimit)
	if d == "" {
		return file
	}
	return fmt.Appendf(file, "  - {name: %s, %s}\n", soldLimit, d)
}

// An operator edits the limits of a deployment, and knows what its reports should say.
type operator struct {
	*deployment
	intended tariff
	sales    map[string][]*sale // by key; the n-th costs 4^n
	idle     bool               // clients make no checks
	mistaken bool               // some node may have a wrong definition
	stranger *machine           // it has started without any way to know of the usage, and has yet to merge
	// Since the last acceptance, a check may have met a wrong definition, or a node has ended with debts or by a crash.
	mayHaveDamage, mayHaveLoss bool
}

// newOperator starts a cluster, and counts some usage. The period ends after the given time.
func (c *cluster) newOperator(protects bool, periodLeft time.Duration) *operator {
	time.Sleep(time.Until(monthEnd) - periodLeft)
	c.begin, c.trace = time.Now(), nil
	c.layout, c.maxKeys, c.ledger.accounts, c.ledger.ended = layout{}, 0, nil, true
	c.deployment = &deployment{c, protects, map[*machine]*limits.Set{}, map[*process]*ownRegistry{}}
	o := &operator{deployment: c.deployment, sales: map[string][]*sale{}}
	o.intended = tariff{amount: 1_000_000_000, period: pick(c.rand, []string{"day", "month"}), keep: 40 * 24 * time.Hour}
	c.logf("protection %t, %d replicas, {%s}, which ends at %v", protects, c.replicas, o.intended.definition(), periodLeft)
	c.machines = nil
	for range 2 + c.rand.IntN(2) {
		o.addMachine(o.intended.definition())
	}
	c.heal()
	for _, key := range soldKeys {
		o.sell(o.anyNode(), key)
	}
	c.play(unsavedFor)
	return o
}

func (c *cluster) runMistakes() {
	defer c.close()
	o := c.newOperator(c.seed%2 == 0, 3*time.Second+c.upTo(30*time.Second))
	for range 3 {
		pick(c.rand, []func(){o.makeMistake, o.makeMistake, o.makeMistake, o.makeMistake, o.editHarmlessly, o.discard, o.discard, o.closeProduct})()
		o.review()
	}
}

func (o *operator) oneIn(n int) bool  { return o.rand.IntN(n) == 0 }
func (o *operator) anyNode() *process { return pick(o.rand, o.running()) }

func (o *operator) parse(d definition) *limits.Set {
	set, err := limits.Parse(d.file(), limits.Allow)
	if err != nil {
		o.t.Fatal(err)
	}
	return set
}

// applies reports whether a definition is in force on a node.
func (o *operator) applies(p *process, d definition) bool {
	id := limits.ID{Limit: soldLimit}
	got, want := p.node.Limits().Find(id), o.parse(d).Find(id)
	if got == nil || want == nil {
		return got == want
	}
	return got.Terms == want.Terms
}

// await keeps gossip and disks going while f waits for other nodes.
func (o *operator) await(f func()) {
	var done atomic.Bool
	o.background.Go(func() {
		f()
		done.Store(true)
	})
	for o.advance(0); !done.Load(); {
		o.step()
	}
}

func (o *operator) edit(p *process, how string, d definition, f func(*limits.Registry) error) (err error) {
	r := o.registries[p].Registry
	o.await(func() { err = f(r) })
	o.logf("%s: %s {%s}: %.70v", p.id, how, d, err)
	o.step() // gossip spreads it
	return err
}

// A rollout brings a definition to the cluster, and returns the error that the operator sees.
type rollout func(definition) error

func (o *operator) byCommand(d definition) error {
	return o.edit(o.anyNode(), "apply", d, func(r *limits.Registry) error { return r.Apply("", d.file(), true) })
}

func (o *operator) byDiscard(d definition) error {
	return o.edit(o.anyNode(), "discard for", d, func(r *limits.Registry) error {
		return r.Discarding(func(string) {}).Apply("", d.file(), true)
	})
}

func (o *operator) byReload(machines ...*machine) rollout {
	return func(d definition) (refusal error) {
		for _, m := range machines {
			file := o.parse(d)
			o.files[m] = file
			if err := o.edit(m.process, "reload", d, func(r *limits.Registry) error { return r.TryReload(file) }); err != nil {
				refusal = err
			}
		}
		return refusal
	}
}

func (o *operator) byRestart(crashes bool, machines ...*machine) rollout {
	return func(d definition) error {
		o.shutDown(crashes, machines...)
		for _, m := range machines {
			o.logf("%s: start with {%s}", m.id, d)
			o.files[m] = o.parse(d)
			o.start(m)
		}
		return nil
	}
}

func (o *operator) byNewNode(isolated bool) rollout {
	return func(d definition) error {
		m := o.addMachine(d)
		if isolated {
			o.isolate(m)
		}
		o.logf("%s: join with {%s}", m.id, d)
		o.start(m)
		if len(o.sourcesOf(m.process)) == 0 {
			o.stranger = m
		}
		return nil
	}
}

func (o *operator) addMachine(d definition) *machine {
	m := &machine{id: fmt.Sprint("n", len(o.machines))}
	o.mount(m, nil)
	o.files[m] = o.parse(d)
	o.machines = append(o.machines, m)
	return m
}

func (o *operator) isolate(m *machine) {
	o.logf("%s is cut off", m.id)
	o.net.change(func() { o.net.sides[m.addr()] = 1 + len(o.net.sides) })
	o.watch.lost = time.Now()
}

func (o *operator) shutDown(crashes bool, machines ...*machine) {
	var ended []*process
	for _, m := range machines {
		o.logf("%s: stop, by a crash %t", m.id, crashes)
		ended = append(ended, m.process)
		if crashes {
			o.end(m.process, false)
		} else {
			o.leave(m.process)
		}
	}
	for slices.ContainsFunc(machines, func(m *machine) bool { return m.process != nil }) {
		o.step()
	}
	o.recordEnds(ended)
}

// byFile draws a way to give a file to some machines.
func (o *operator) byFile(machines ...*machine) rollout {
	if o.oneIn(2) {
		return o.byReload(machines...)
	}
	return o.byRestart(o.oneIn(2), machines...)
}

func (o *operator) makeMistake() {
	o.idle = o.oneIn(4)
	if o.oneIn(4) {
		o.isolate(pick(o.rand, o.machines))
		o.trade(o.upTo(3 * time.Second))
	}
	ways := []rollout{o.byCommand, o.byFile(pick(o.rand, o.machines)), o.byFile(o.machines...), o.byNewNode(o.oneIn(2))}
	o.runMistake(pick(o.rand, o.intended.mistakes()), pick(o.rand, ways), o.upTo(7*time.Second))
	if !o.net.whole() && o.oneIn(2) {
		o.rejoin()
		o.trade(o.upTo(time.Second))
		o.auditReportsOf(o.anyNode())
	}
	o.correct(o.byFile)
}

// runMistake rolls a wrong definition out, and leaves it for a while.
func (o *operator) runMistake(wrong definition, way rollout, lasts time.Duration) {
	o.recordMistake()
	_ = way(wrong) // what counts is whether a node applies it
	o.auditMistake(wrong)
	o.trade(lasts)
	o.auditMistake(wrong)
	o.auditReportsOf(o.anyNode())
}

// rejoin heals the cluster while clients go on.
func (o *operator) rejoin() {
	for s := range o.allSales {
		// As in auditStatement, a check in doubt may reach its owner after the period has ended.
		if s.degraded && !o.net.whole() && time.Since(s.at) <= ackTimeout {
			s.resent = time.Now()
		}
	}
	o.reconnect()
	o.trade(time.Second)
	o.heal()
	o.stranger = nil
}

// correct gives all nodes the intended file and limits.
func (o *operator) correct(byFile func(...*machine) rollout) {
	right, id := o.intended.definition(), limits.ID{Limit: soldLimit}
	outdated := slices.DeleteFunc(slices.Clone(o.machines), func(m *machine) bool {
		inFile := o.files[m].Find(id)
		return inFile != nil && inFile.Terms == o.parse(right).Find(id).Terms
	})
	// A stranger protects its own usage, and colocation is only undone in two edits. All others must accept the file.
	mayRefuse := o.stranger != nil || slices.ContainsFunc(o.running(), isColocated)
	if err := byFile(outdated...)(right); !mayRefuse {
		o.wantAccepted(err)
	}
	o.rejoin()
	for _, p := range o.running() {
		apply := func(d definition) {
			o.wantAccepted(o.edit(p, "apply", d, func(r *limits.Registry) error { return r.Apply("", d.file(), true) }))
		}
		if isColocated(p) {
			apply(o.intended.withKeep(0).definition())
		}
		if !o.applies(p, right) { // a file that is rolled back does not replace a command
			apply(right)
		}
	}
	if mayRefuse {
		o.wantAccepted(o.byReload(outdated...)(right))
	}
	for _, p := range o.running() {
		if !o.applies(p, right) {
			o.failf("%s does not return to the intended limits", p.id)
		}
	}
	o.mistaken, o.idle = false, false
}

func isColocated(p *process) bool { return p.node.Limits().ColocateWith(soldLimit) != "" }

func (o *operator) wantAccepted(err error) {
	if err != nil {
		o.failf("a proper edit is refused: %v", err)
	}
}

// change makes a tariff the intended one. A node may be down meanwhile, and then returns with its old file.
func (o *operator) change(edit func()) {
	if o.oneIn(3) {
		o.shutDown(false, pick(o.rand, o.machines))
	}
	edit()
	o.trade(o.upTo(2 * time.Second))
	o.startAll()
	o.trade(o.upTo(2 * time.Second))
	o.correct(o.byFile)
}

func (o *operator) editHarmlessly() {
	o.change(func() {
		if o.oneIn(2) {
			o.intended.amount += pick(o.rand, []int{-1000, 7000})
		} else {
			o.intended.keep += time.Hour
		}
		way := pick(o.rand, []rollout{o.byCommand, o.byReload(o.anyNode().machine)})
		o.wantAccepted(way(o.intended.definition()))
	})
}

func (o *operator) discard() {
	o.change(func() {
		t := o.intended
		otherPeriod := map[string]string{"day": "month", "month": "day"}[t.period]
		o.intended = pick(o.rand, []tariff{t.withPeriod(otherPeriod), t.withSecret(!t.secret), t.withKeep(t.keep - 25*time.Hour), t})
		if o.intended == t {
			o.wantAccepted(o.byDiscard(""))
			o.play(o.upTo(time.Second))
			o.wantAccepted(o.byCommand(t.definition()))
		} else {
			o.wantAccepted(o.byDiscard(o.intended.definition()))
		}
		if o.intended.keep != t.keep {
			return // that erases nothing
		}
		for s := range o.allSales {
			s.writtenOff = true
			s.erased = !s.mayBeOwed() // one that arrives later was in no export
		}
	})
}

// closeProduct sets the quota to 0, and opens it again after an audit.
func (o *operator) closeProduct() {
	for _, amount := range []int{0, o.intended.amount} {
		o.change(func() {
			o.intended.amount = amount
			o.wantAccepted(o.byCommand(o.intended.definition()))
		})
		o.auditReportsOf(o.anyNode())
	}
}
