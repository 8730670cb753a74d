// Package survey runs scatter-gather queries for data that each node records locally, and reports whose part is missing.
//
// A node that leaves takes its data with it, and soon disappears from the member list. So each node remembers
// departures, and adds them to its responses. Otherwise the result of the remaining nodes would look complete.
package survey

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/node/members"
)

// Peers reaches other nodes, which pass the request to Cluster.Serve.
type Peers interface {
	Query(ctx context.Context, of members.Member, request []byte) ([]byte, error)
}

// A Cluster sends queries to all members, and responds to theirs. Its methods may be called concurrently, once all topics
// are registered.
type Cluster struct {
	peers  Peers
	topics map[string]func(json.RawMessage) (any, error)

	mu       sync.Mutex // guards what follows
	view     members.View
	serving  map[uint64]string // ids of the other members that may have served clients, by incarnation
	departed []Departure       // the oldest first
}

// A Departure records when a process of a node was seen to leave the cluster.
type Departure struct {
	Node string    `json:"node"`
	Boot uint64    `json:"boot"`
	At   time.Time `json:"at"`
}

// mostDepartures bounds the departures that a node remembers. A query that reaches back to a forgotten one still shows
// as incomplete, because of the later ones.
const mostDepartures = 128

// New returns the cluster of a node that knows only itself.
func New(id string, boot uint64, peers Peers) *Cluster {
	return &Cluster{peers: peers, topics: map[string]func(json.RawMessage) (any, error){}, view: members.View{{ID: id, Boot: boot, Self: true}}}
}

// SetView replaces the members.
func (c *Cluster) SetView(v members.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	serving := map[uint64]string{}
	for _, m := range v {
		if !m.Self && m.State != members.Dead && m.State != members.Joining {
			serving[m.Boot] = m.ID
		}
	}
	c.departed = slices.DeleteFunc(c.departed, func(d Departure) bool { return serving[d.Boot] != "" })
	for _, boot := range slices.Sorted(maps.Keys(c.serving)) {
		if serving[boot] == "" {
			c.remember(Departure{c.serving[boot], boot, time.Now()})
		}
	}
	c.view, c.serving = v, serving
}

// Departures returns the node processes that this node knows to have left the cluster, oldest first.
func (c *Cluster) Departures() []Departure {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.departed)
}

// Others returns a Departure at the current time for each other member. A stopping node saves these, since it will not
// see whether they leave.
func (c *Cluster) Others() (all []Departure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, boot := range slices.Sorted(maps.Keys(c.serving)) {
		all = append(all, Departure{c.serving[boot], boot, time.Now()})
	}
	return all
}

// Remember adds departures that this node recorded before it restarted.
func (c *Cluster) Remember(all ...Departure) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remember(all...)
}

func (c *Cluster) remember(all ...Departure) {
	c.departed = append(c.departed, all...)
	c.departed = slices.Delete(c.departed, 0, max(len(c.departed)-mostDepartures, 0))
}

// Members returns the current member list.
func (c *Cluster) Members() members.View {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.view
}

type request struct {
	Topic string          `json:"topic"`
	Body  json.RawMessage `json:"body"`
}

type response[T any] struct {
	Body     T           `json:"body"`
	Departed []Departure `json:"departed,omitempty"`
}

// Serve responds to the request of another node.
func (c *Cluster) Serve(message []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(message, &r); err != nil {
		return nil, fmt.Errorf("read query: %w", err)
	}
	serve := c.topics[r.Topic]
	if serve == nil {
		return nil, fmt.Errorf("read query: topic %.40q is not served", r.Topic)
	}
	body, err := serve(r.Body)
	if err != nil {
		return nil, fmt.Errorf("read query: %w", err)
	}
	return json.Marshal(response[any]{body, c.Departures()})
}

// A Topic is one kind of query to all members. Its requests and replies travel as JSON, so later releases may add fields.
type Topic[Request, Reply any] struct {
	cluster *Cluster
	name    string
	timeout time.Duration
	serve   func(Request) Reply
}

// Register adds a kind of query. serve computes this node's reply, and timeout bounds the wait for the other nodes' replies.
func Register[Request, Reply any](c *Cluster, name string, timeout time.Duration, serve func(Request) Reply) *Topic[Request, Reply] {
	c.topics[name] = func(body json.RawMessage) (any, error) {
		var r Request
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, err
		}
		return serve(r), nil
	}
	return &Topic[Request, Reply]{c, name, timeout, serve}
}

// A Result has the replies of all nodes.
type Result[Reply any] struct {
	Replies  []Replied[Reply]
	Missing  []Missing
	Departed []Departure // processes that have left, and are in neither Replies nor Missing; oldest first
}

// Replied is the reply of one node.
type Replied[Reply any] struct {
	Node  string
	Reply Reply
}

// Missing is a member that has not replied, or this node if it has reached none of its seeds.
type Missing struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// Ask sends a request to all members, this one included.
func (t *Topic[Request, Reply]) Ask(ctx context.Context, r Request) (result Result[Reply]) {
	view, message := t.cluster.Members(), t.encode(r)
	responses, errs := make([]response[Reply], len(view)), make([]error, len(view))
	var asked sync.WaitGroup
	for i, m := range view {
		asked.Go(func() { responses[i], errs[i] = t.askOne(ctx, m, r, message) })
	}
	asked.Wait()
	departed := map[uint64]Departure{}
	for i, m := range view {
		if errs[i] != nil {
			result.Missing = append(result.Missing, Missing{m.ID, errs[i].Error()})
			continue
		}
		result.Replies = append(result.Replies, Replied[Reply]{m.ID, responses[i].Body})
		for _, d := range responses[i].Departed {
			if known, ok := departed[d.Boot]; !ok || d.At.After(known.At) {
				departed[d.Boot] = d
			}
		}
	}
	for _, m := range view {
		delete(departed, m.Boot)
	}
	if self := view.Self(); self.Alone {
		result.Missing = append(result.Missing, Missing{Node: self.ID, Why: "it has reached none of its seeds, so it knows no other node"})
	}
	result.Departed = slices.Collect(maps.Values(departed))
	slices.SortFunc(result.Departed, func(a, b Departure) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Boot, b.Boot))
	})
	return result
}

// AskMember sends a request to one member, which need not be in this node's member list.
func (t *Topic[Request, Reply]) AskMember(ctx context.Context, m members.Member, r Request) (Reply, error) {
	got, err := t.askOne(ctx, m, r, t.encode(r))
	return got.Body, err
}

func (t *Topic[Request, Reply]) encode(r Request) []byte {
	body, _ := json.Marshal(r)                        // cannot fail for the types of requests
	message, _ := json.Marshal(request{t.name, body}) // cannot fail for this type
	return message
}

func (t *Topic[Request, Reply]) askOne(ctx context.Context, m members.Member, r Request, message []byte) (got response[Reply], err error) {
	switch {
	case m.Self:
		return response[Reply]{t.serve(r), t.cluster.Departures()}, nil
	case m.State == members.Dead:
		return got, errDead
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	text, err := t.cluster.peers.Query(ctx, m, message)
	switch {
	case err == nil:
		err = json.Unmarshal(text, &got)
	case ctx.Err() != nil: // report the timeout or cancellation, since the connection's error only says that it was closed
		err = fmt.Errorf("no response within %v", t.timeout)
	}
	return got, err
}

var errDead = errors.New("it is dead")
