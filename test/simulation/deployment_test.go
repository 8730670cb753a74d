package simulation

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
)

// A deployment gives each node its own limits file, registry and journals, wired as package embedded does it.
type deployment struct {
	*cluster
	protects   bool // --protect-usage
	files      map[*machine]*limits.Set
	registries map[*process]*ownRegistry
}

type ownRegistry struct {
	*limits.Registry
	isolated atomic.Bool
}

type hashPlacer struct{}

func (hashPlacer) Partition(limit, key string) int { return ring.Partition(limit, key) }

// assemble runs before a process reads its buckets.
func (d *deployment) assemble(p *process, reader *usage.Reader) {
	file, clock := d.files[p.machine], p.buckets.Clock()
	book := p.keeper.Billing()
	// Only a node with an unwrapped store passes its limits to sweeps and merges. This one does nothing else.
	follower := node.New(node.Config{Store: node.Memory(p.buckets), Limits: file, Clock: clock, Metrics: prometheus.NewRegistry()})
	p.node.SetLimits(file)
	r := new(ownRegistry)
	r.Registry = limits.NewRegistry(limits.RegistryConfig{
		Node: p.id, Read: file, OnFailure: limits.Allow, Isolated: r.isolated.Load,
		Usage: book, ProtectUsage: d.protects,
		OnChange: func(set *limits.Set) {
			follower.SetLimits(set)
			p.node.SetLimits(set)
			p.keeper.OnLimits(set)
		},
	})
	d.registries[p] = r
	source := usage.NewCluster(usage.ClusterConfig{
		ID: p.id, Boot: p.boot, Partitions: partitions, Reader: reader, Routes: p.keeper, Peers: p.pool, Placer: hashPlacer{},
	})
	p.lister = usage.NewLister(usage.Config{
		Limits: r.Set, Now: clock.Now, Source: source, Gaps: p.keeper.Gaps, Accept: p.keeper.AcceptGap, Edits: book,
	})
	book.Connect(replication.BillingHooks{
		Protect: d.protects, OnBilled: r.FollowUsage, Publish: p.keeper.PublishGaps, HasUsage: p.lister.HasUsage, Alone: r.isolated.Load,
		Await: func(ctx context.Context) { p.keeper.Gaps(ctx, usage.Scope{Await: true}) },
	})
}

// restoreLimits runs after a process has read its buckets, and before it starts.
func (d *deployment) restoreLimits(p *process) {
	r := d.registries[p]
	edits := d.fetchBilling(p)
	editsLog, err := p.disk.Log("edits")
	d.must(err)
	fileLog, err := p.disk.Log("limits")
	d.must(err)
	d.must(r.Restore(limits.Journals{Edits: editsLog, File: fileLog}, d.must))
	d.mergeEdits(p, edits...)
	r.FollowUsage()
	r.FallBack(func(check func(*limits.Set) error) (*limits.Set, error) { return d.fetchFile(p, check) })
	r.isolated.Store(true)

	ctx, cancel := context.WithCancel(context.Background())
	d.background.Go(func() { p.keeper.Billing().Run(ctx) })
	d.background.Go(func() {
		<-p.port.closed
		cancel()
	})
}

// sourcesOf returns the members that respond to a starting process.
func (d *deployment) sourcesOf(p *process) (all []*process) {
	for _, other := range d.running() {
		if other.active.Load() && d.net.reaches(p.port, other.port) {
			all = append(all, other)
		}
	}
	return all
}

func (d *deployment) fetchBilling(p *process) (edits [][]byte) {
	if !d.protects {
		return nil
	}
	for _, other := range d.sourcesOf(p) {
		p.keeper.Billing().Merge(other.keeper.Billing().Export(nil))
		for name := range other.keeper.Billing().Billed() {
			edits = append(edits, d.registries[other].EditsOf(limits.ID{Limit: name}))
		}
	}
	return edits
}

func (d *deployment) fetchFile(p *process, check func(*limits.Set) error) (*limits.Set, error) {
	for _, other := range d.sourcesOf(p) {
		records, _ := d.registries[other].FileRecords()
		file, err := limits.FromRecords(records, limits.Allow, func(*limits.Rule) error { return nil })
		if err == nil && check(file) == nil {
			return file, nil
		}
	}
	return nil, errors.New("no member has such a file")
}

// catchUp gives a process the edits of the members whose gossip it receives.
func (d *deployment) catchUp(p *process, others []*process) {
	r := d.registries[p]
	for _, other := range others {
		if theirs := d.registries[other]; theirs.Digest() != r.Digest() {
			d.mergeEdits(p, theirs.Messages()...)
		}
		r.isolated.Store(false)
	}
}

func (d *deployment) mergeEdits(p *process, messages ...[]byte) {
	for _, m := range messages {
		_, err := d.registries[p].Merge(m)
		d.must(err)
	}
}
