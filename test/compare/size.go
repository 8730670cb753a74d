package main

import (
	"context"
	"fmt"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// sizeRate is in checks a second. Twelve nodes on two cores keep up with it.
const sizeRate = 6000

// clusterSize is F25: the cost of a check in a large cluster, where more checks are forwarded and fewer share a message. Both
// clusters get the same rate. At saturation, the smaller one would get far more checks, which would share its messages.
func (r *run) clusterSize(ctx context.Context) error {
	var d dials
	many := loadgen.KeysOf(users(keys))
	unary := contest{name: "gRPC unary, 6000 checks a second", callers: crowd, batch: 1, offered: sizeRate}
	batches := contest{name: "gRPC batches of 100, 60,000 checks a second", callers: 16, batch: inBatch, offered: 10 * sizeRate}
	routed := contest{name: "Go client, 6000 checks a second", callers: crowd, batch: 1, offered: sizeRate}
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
	for _, c := range []struct {
		contest
		goal float64
	}{{unary, 1.4}, {batches, 0}, {routed, 0}} {
		s, err := r.contest(ctx, c.contest)
		if err != nil {
			return err
		}
		r.ratioAtMost("F25", c.name+": CPU per check with 12 nodes to that with 3", s.ratio("size-12", "size-3", cpu), c.goal)
		for _, nodes := range []string{"3", "12"} {
			r.note("F25", "the same, "+nodes+" nodes: CPU per check, µs", s.median("size-"+nodes, cpu)/1e3)
			r.note("F25", "the same, "+nodes+" nodes: messages per check, with those of the clients", s.median("size-"+nodes, messages))
		}
	}
	return nil
}
