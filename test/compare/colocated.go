package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/valyala/fasthttp"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// saasLimits are those of docs/billing.md. The rate comes last, so that colocateRate can be appended.
const (
	saasLimits = `limits:
  - name: monthly
    quota: 1000/month
    plans:
      pro: {quota: 100000/month}
      unlimited: {unlimited: true}
    anchor_day: 1
    keep_usage: 32d
  - name: per-second
    rate: 5/s
    plans:
      pro: {rate: 100/s}
      unlimited: {rate: 1000/s}
`
	colocateRate = "    colocate_with: monthly\n"
)

const (
	saasCustomers = 5000 // all have the plan pro, so together they may make 500,000 checks a second
	saasRate      = 2000 // checks a second, far below saturation
	saasCallers   = 32   // at saasRate
)

// The contestants of F27.
const (
	spread    = "v0.4.0, any node"
	colocated = "colocated, any node"
	atOwner   = "colocated, owner"
)

// colocation is F27: what colocate_with saves on the two limits of the SaaS recipe, and the cost of the slot map, beside v0.4.0.
func (r *run) colocation(ctx context.Context) error {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	systems := map[string]*system{}
	for _, of := range []struct{ program, limits string }{{today, saasLimits + colocateRate}, {beforeColocation, saasLimits}} {
		r.lab.program, r.lab.limits = of.program, of.limits
		s, err := r.lab.respCluster(ctx, of.program, 3, "--resp-placement", "slot")
		r.lab.program, r.lab.limits = today, limitsFile
		if err != nil {
			return err
		}
		defer s.stop()
		if err := awaitSettled(ctx, s.admin); err != nil {
			return err
		}
		systems[of.program] = s
	}
	if err := r.saasChecks(ctx, systems[today], systems[beforeColocation]); err != nil {
		return err
	}
	return r.slotMaps(ctx, systems)
}

func (r *run) saasChecks(ctx context.Context, ours, old *system) error {
	customers := users(saasCustomers)
	owners, err := findOwners(ours, customers)
	if err != nil {
		return err
	}
	if _, err := findOwners(old, customers); err != nil { // so that both clusters start with all buckets
		return err
	}
	keys := loadgen.KeysOf(customers)
	all := []contestant{
		{spread, old, openSaaS(old, nil), keys}, {colocated, ours, openSaaS(ours, nil), keys}, {atOwner, ours, openSaaS(ours, owners), keys},
	}
	for _, c := range []contest{
		{name: fmt.Sprint(saasRate, " checks a second"), callers: saasCallers, batch: 1, offered: saasRate, of: all},
		{name: "saturated", callers: crowd, batch: 1, of: all},
	} {
		s, err := r.contest(ctx, c)
		if err != nil {
			return err
		}
		r.atMost("F27", "SaaS recipe, colocated, HTTP, 3 nodes, "+c.name+": CPU per check to v0.4.0", s.ratio(colocated, spread, cpu), 0.72)
		r.atMost("F27", "the same, sent to the owner: to v0.4.0 through any node", s.ratio(atOwner, spread, cpu), 0.6)
		r.note("F27", "the same, v0.4.0: CPU per check, µs", s.median(spread, cpu)/1e3)
	}
	return nil
}

// findOwners checks each key once, and returns the position of the node that has decided it.
func findOwners(s *system, keys []string) (map[string]int, error) {
	a := newSaaSAsker(httpClients(s), nil)
	owners := map[string]int{}
	for _, key := range keys {
		var response struct{ Node string }
		if err := a.send(0, key); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(a.response.Body(), &response); err != nil {
			return nil, fmt.Errorf("find the owner of %s: %w", key, err)
		}
		owners[key] = slices.IndexFunc(s.procs, func(p *process) bool { return p.name == response.Node })
		if owners[key] < 0 {
			return nil, fmt.Errorf("find the owner of %s: the response names none of the nodes: %s", key, a.response.Body())
		}
	}
	return owners, nil
}

// httpClients returns a pool of connections for each node.
func httpClients(s *system) (clients []*fasthttp.HostClient) {
	for _, addr := range s.http {
		clients = append(clients, &fasthttp.HostClient{Addr: addr})
	}
	return clients
}

// openSaaS opens callers that check both limits of the recipe at each key's owner, or at a random node if owners is nil.
func openSaaS(s *system, owners map[string]int) func(int) (loadgen.Asker, error) {
	clients := httpClients(s)
	return func(int) (loadgen.Asker, error) { return newSaaSAsker(clients, owners), nil }
}

type saasAsker struct {
	clients  []*fasthttp.HostClient // by node
	owners   map[string]int         // by key, the position in clients
	request  fasthttp.Request
	response fasthttp.Response
	body     []byte
}

func newSaaSAsker(clients []*fasthttp.HostClient, owners map[string]int) *saasAsker {
	a := &saasAsker{clients: clients, owners: owners}
	a.request.Header.SetMethod(fasthttp.MethodPost)
	a.request.Header.SetContentType("application/json")
	a.request.SetRequestURI("http://127.0.0.1/v1/check")
	return a
}

func (a *saasAsker) Ask(_ context.Context, keys []string, t *loadgen.Tally) error {
	node, known := a.owners[keys[0]]
	if !known {
		node = rand.IntN(len(a.clients))
	}
	if err := a.send(node, keys[0]); err != nil {
		return err
	}
	t.Count(a.response.StatusCode() == fasthttp.StatusOK, bytes.Contains(a.response.Body(), []byte(`"degraded":true`)))
	return nil
}

// send leaves the node's decision in a.response.
func (a *saasAsker) send(node int, key string) error {
	a.body = append(a.body[:0], `{"limits":["per-second","monthly"],"plan":"pro","anchor_day":17,"key":"`...)
	a.body = append(append(a.body, key...), `"}`...)
	a.request.SetBodyRaw(a.body)
	if err := a.clients[node].Do(&a.request, &a.response); err != nil {
		return fmt.Errorf("check over HTTP: %w", err)
	}
	if status := a.response.StatusCode(); status != fasthttp.StatusOK && status != fasthttp.StatusTooManyRequests {
		return fmt.Errorf("status %d: %.200s", status, a.response.Body())
	}
	return nil
}
