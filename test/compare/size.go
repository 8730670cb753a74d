package main

import (
	"context"
	"fmt"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// clusterSize is F25: the CPU time of a check in a large cluster, where more checks are forwarded and fewer share a message.
func (r *run) clusterSize(ctx context.Context) error {
	var d dials
	many := loadgen.KeysOf(users(keys))
	unary := contest{name: "gRPC unary", callers: crowd, batch: 1}
	batches := contest{name: "gRPC batches of 100", callers: 16, batch: inBatch}
	routed := contest{name: "Go client", callers: crowd, batch: 1}
	for _, nodes := range []int{3, 12} {
		name := fmt.Sprint("size-", nodes)
		s, err := r.lab.cluster(ctx, name, nodes)
		if err != nil {
			return err
		}
		defer s.stop()
		defer d.close()
		if err := awaitSettled(ctx, s.admin); err != nil {
			return err
		}
		direct := contestant{name, s, loadgen.GRPC(d.dial(s.grpc), limitName), many}
		unary.of, batches.of = append(unary.of, direct), append(batches.of, direct)
		routed.of = append(routed.of, contestant{name, s, loadgen.Client(d.client(s.grpc), limitName), many})
	}
	if d.err != nil {
		return d.err
	}
	for _, c := range []contest{unary, batches, routed} {
		s, err := r.contest(ctx, c)
		if err != nil {
			return err
		}
		r.atMost("F25", c.name+", through all nodes: CPU per check with 12 nodes to that with 3", s.ratio("size-12", "size-3", cpu), 1.5)
	}
	return nil
}
