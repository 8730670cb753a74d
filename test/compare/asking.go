package main

import (
	"context"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// The programs that run.sh builds.
const (
	today = "tokenring"
	// released is the first release. Its nodes ask each other in frames and not over gRPC, and ask the holder of a
	// bucket each time that it denies.
	released = "tokenring-7878725"
	// beforeColocation is v0.4.0, against which F27 measures the gains of colocated limits and of the cached slot map.
	beforeColocation = "tokenring-72a1f5d"
)

// asking compares nodes that ask each other with those of the first release. F15 is a client that goes on after it
// was denied, and F18 what gRPC between nodes costs.
func (r *run) asking(ctx context.Context) error {
	var d dials
	defer d.close()
	systems, conns, forwarded := map[string]*system{}, map[string][]*grpc.ClientConn{}, map[string]loadgen.Keys{}
	for _, program := range []string{today, released} {
		r.lab.program = program
		s, err := r.lab.cluster(ctx, program, 3)
		r.lab.program = today
		if err != nil {
			return err
		}
		defer s.stop()
		systems[program], conns[program] = s, d.dial(s.grpc)
		if d.err != nil {
			return d.err
		}
		first := d.dial(s.grpc[:1])
		if d.err != nil {
			return d.err
		}
		if forwarded[program], err = forwardedByTokenring(ctx, first[0], program+"-1"); err != nil {
			return err
		}
	}
	many := loadgen.KeysOf(users(keys))
	for _, way := range []struct {
		name           string
		callers, batch int
	}{{"200 callers, through all", crowd, 1}, {"one caller, forwarded", 1, 1}, {"16 callers, batches of 100", 16, inBatch}} {
		c := contest{name: way.name, callers: way.callers, batch: way.batch}
		for _, program := range []string{today, released} {
			asked, of := conns[program], many
			if way.callers == 1 {
				asked, of = asked[:1], forwarded[program]
			}
			c.of = append(c.of, contestant{program, systems[program], loadgen.GRPC(asked, limitName), of})
		}
		s, err := r.contest(ctx, c)
		if err != nil {
			return err
		}
		r.note("F18", way.name+": rate to nodes that ask in frames", s.ratio(today, released, rate))
		r.note("F18", way.name+": CPU to the same", s.ratio(today, released, cpu))
		r.note("F18", way.name+": median latency to the same", s.ratio(today, released, p50))
	}
	denied := contest{name: "one key, denied", callers: crowd, batch: 1, denied: true}
	for _, program := range []string{today, released} {
		denied.of = append(denied.of, contestant{program, systems[program], loadgen.GRPC(conns[program], closedLimit), loadgen.NewKeys("user:", 1, loadgen.Hot)})
	}
	s, err := r.contest(ctx, denied)
	if err != nil {
		return err
	}
	r.atLeast("F15", "one key that is denied all the time, 3 nodes, gRPC: rate to the first release", s.ratio(today, released, rate), 1.25)
	r.atMost("F15", "the same: server CPU per check to the first release", s.ratio(today, released, cpu), 0.7)
	return nil
}
