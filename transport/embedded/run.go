package embedded

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

// Run starts a node inside this process, for a Go service whose replicas limit their clients together. Each
// replica runs a node, and the nodes form a cluster.
//
// ID is required, and has to be another one in each replica, such as the name of the host or the pod. Join
// names the gossip addresses of the replicas, or a DNS name that stands for all of them. The other settings
// have the defaults of tokenring serve, and each bucket has a copy at another node. Without Config.Ports, the
// node opens port 7947 for other nodes and none for clients. Two nodes on one machine need different ones,
// and different values for Gossip.
//
// Run returns once the node decides as others do, which takes a second or two. If ctx ends before, the error
// says what the node was waiting for, and after Run has returned, ctx has no effect. Stop ends the node. If
// Run fails, it has closed the ports.
func Run(ctx context.Context, c Config) (*Node, error) {
	c = c.withDefaults()
	if err := c.problems(tcpAddr(c.Ports.Admin)).from(invalid); err != nil {
		return nil, errors.Join(fmt.Errorf("run a node: %w", err), c.Ports.Close())
	}
	if c.Ports.Peer == nil {
		l, err := net.Listen("tcp", DefaultPeer)
		if err != nil {
			err = fmt.Errorf("run a node: open the port for other nodes (Ports.Peer can be another one): %w", err)
			return nil, errors.Join(err, c.Ports.Close())
		}
		c.Ports.Peer = l
	}
	n, err := New(c)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("run a node: %w", err), c.Ports.Close())
	}
	if err := n.Start(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("run a node: %w", err), n.Close(context.WithoutCancel(ctx)))
	}
	if err := n.awaitReady(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("run a node: %w", err), n.Close(context.WithoutCancel(ctx)))
	}
	return n, nil
}

// awaitReady waits until the node is ready.
func (n *Node) awaitReady(ctx context.Context) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		reason := n.Ready()
		if reason == "" {
			return nil
		}
		select {
		case <-tick.C:
		case err := <-n.Failed():
			return err
		case <-ctx.Done():
			if failed := n.members.SeedFailures(); failed != "" {
				reason += "; " + failed
			}
			return fmt.Errorf("it is not ready: %s: %w", reason, context.Cause(ctx))
		}
	}
}

// Client returns a client of this node, with middleware for net/http and interceptors for gRPC. It needs no
// network. Nodes ask each other if need be, so every replica gives the same answers.
func (n *Node) Client() *client.Client {
	return client.NewLocal(n.grpc, client.Config{Logger: n.log})
}

// Ready returns "" if the node decides as others do, or why it does not yet. A replica should get requests
// only then.
func (n *Node) Ready() (reason string) { return n.cluster.NotReady() }

// Stop hands the buckets of this node over to others and ends it. Call it when the service answers no more
// requests, and give it 20 seconds. It returns an error if usage was not handed over.
func (n *Node) Stop(ctx context.Context) error {
	n.Leave(ctx)
	return n.Close(ctx)
}
