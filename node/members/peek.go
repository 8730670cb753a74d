package members

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"

	"github.com/hashicorp/memberlist"
)

// Peek returns the living members that the seeds list, active ones first, without joining them. It does not open the gossip port
// of c. The error says why no seed has listed a member of this cluster.
//
// It sends an exchange of states with no member in it, so the seeds respond, and have nothing to merge.
func Peek(ctx context.Context, c Config) ([]Member, error) {
	m := New(c)
	m.host = "127.0.0.1"
	greeting, err := m.record.encode(memberlist.MetaMaxSize)
	if err != nil {
		return nil, err
	}
	seen := &peeker{self: m.record.self, greeting: greeting}
	settings := m.settings()
	network, port, err := m.openNetwork(m.host, 0, settings)
	if err != nil {
		return nil, fmt.Errorf("open a port for gossip: %w", err)
	}
	settings.Transport, settings.AdvertisePort = network, port
	settings.Alive, settings.Merge, settings.Delegate = seen, seen, seen
	list, err := memberlist.Create(settings)
	if err != nil {
		return nil, fmt.Errorf("start gossip: %w", errors.Join(err, network.Shutdown()))
	}
	defer list.Shutdown()

	errs := make([]error, len(c.Seeds))
	inParallel(len(c.Seeds), func(i int) {
		addrs, err := resolve(ctx, c.Seeds[i])
		failures := make([]error, len(addrs))
		inParallel(len(addrs), func(j int) {
			if _, err := list.Join(addrs[j : j+1]); err != nil {
				failures[j] = explained(err, addrs[j])
			}
		})
		errs[i] = errors.Join(append(failures, err)...)
	})
	return seen.result(errors.Join(errs...))
}

// A peeker collects the members in exchanges of states, and keeps memberlist from listing any node, even this one.
type peeker struct {
	self     meta
	greeting []byte // its metadata, without which a node does not respond: see asker

	mu      sync.Mutex // guards what follows
	members []Member
	refusal error // why a listed node is not of this cluster
}

func (p *peeker) LocalState(bool) []byte           { return p.greeting }
func (*peeker) MergeRemoteState([]byte, bool)      {}
func (*peeker) NodeMeta(int) []byte                { return nil }
func (*peeker) NotifyMsg([]byte)                   {}
func (*peeker) GetBroadcasts(int, int) [][]byte    { return nil }
func (*peeker) NotifyAlive(*memberlist.Node) error { return errors.New("this node does not join") }

func (p *peeker) NotifyMerge(nodes []*memberlist.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range nodes {
		other, err := decodeMeta(n.Meta)
		if err != nil || !isLiving(n) || slices.ContainsFunc(p.members, func(m Member) bool { return m.Boot == other.Boot }) {
			continue
		}
		if refusal := p.self.refuse(other); refusal != nil {
			p.refusal = refusal
			continue
		}
		p.members = append(p.members, Member{
			ID: other.ID, Boot: other.Boot, State: other.State, Peer: other.Peer, Gossip: gossipOf(n),
			Protocol: min(other.MaxProtocol, p.self.MaxProtocol), Plain: !other.Secured,
		})
	}
	return nil
}

// result returns the members, or else why there are none.
func (p *peeker) result(failures error) ([]Member, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.members) == 0 {
		return nil, errors.Join(errors.New("no seed has listed a member"), p.refusal, failures)
	}
	all := slices.Clone(p.members)
	sort.SliceStable(all, func(i, j int) bool { return all[i].State == Active && all[j].State != Active })
	return all, nil
}
