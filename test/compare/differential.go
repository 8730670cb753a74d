package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	descriptor "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimit "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/redis/go-redis/v9"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	randomDomains     = 300
	requestsPerDomain = 40
	envoyManual       = "docs/internals/envoy.md"
)

// A difference is one that Tokenring has on purpose. It is named by its row of "What differs" in the manual.
type difference string

const (
	deniedHit    difference = "A request with one hit is denied"
	peekAtZero   difference = "A peek, with `hits_addend: 0`, at `requests_per_unit: 0`"
	sharedBucket difference = "Two descriptors of a request have one bucket"
)

var differences = []difference{deniedHit, peekAtZero, sharedBucket}

type (
	envoyAnswer = ratelimit.RateLimitResponse
	envoyStatus = ratelimit.RateLimitResponse_DescriptorStatus
)

const overLimit = ratelimit.RateLimitResponse_OVER_LIMIT

// A differ sends the same requests to Tokenring and to the reference server.
type differ struct {
	ours     []ratelimit.RateLimitServiceClient
	theirs   ratelimit.RateLimitServiceClient
	counters *redis.Client // of the reference server
	requests int
	denied   int
	allowed  map[difference]int // requests that needed it
}

// differential is F22: random rules and requests get the answers of the reference server, through any node.
func (r *run) differential(ctx context.Context) error {
	if err := documented(); err != nil {
		return err
	}
	g, files := &generator{Rand: rand.New(rand.NewPCG(r.seed, 0))}, map[string]string{}
	for i := range randomDomains {
		files[fmt.Sprint("d", i)] = g.rules(fmt.Sprint("d", i))
	}
	ours, theirs, err := r.lab.besideReference(ctx, "differential", files)
	if err != nil {
		return err
	}
	defer theirs.stop()
	defer ours.stop()
	var conns dials
	defer conns.close()
	d := &differ{allowed: map[difference]int{}}
	for _, addr := range append(theirs.grpc[:1:1], ours.grpc...) {
		for _, conn := range conns.dialFor([]string{addr}, 1) {
			d.ours = append(d.ours, ratelimit.NewRateLimitServiceClient(conn))
		}
	}
	if conns.err != nil {
		return conns.err
	}
	d.theirs, d.ours = d.ours[0], d.ours[1:]
	d.counters = redis.NewClient(&redis.Options{Addr: strings.TrimPrefix(r.lab.redisURL, "redis://")})
	defer d.counters.Close()
	for i := range randomDomains {
		domain, hour := fmt.Sprint("d", i), time.Now().Truncate(time.Hour)
		var requests []*ratelimit.RateLimitRequest
		for range requestsPerDomain {
			requests = append(requests, g.request(domain))
		}
		// If periods end between two calls, the servers may differ.
		if err := d.compareAll(ctx, requests); err != nil && time.Now().Truncate(time.Hour).Equal(hour) {
			return fmt.Errorf("with -seed %d: %w\nby the rules\n%s", r.seed, err, files[domain])
		}
	}
	r.atLeast("F22", "random requests that got the reference server's answer, or a documented other", float64(d.requests), 10_000)
	r.note("F22", "of them denied", float64(d.denied))
	for _, row := range differences {
		r.note("F22", "of them differ: "+string(row), float64(d.allowed[row]))
	}
	return nil
}

// documented makes sure that the manual has a row for each allowed difference.
func documented() error {
	manual, err := os.ReadFile(envoyManual)
	if err != nil {
		return fmt.Errorf("read the manual: %w", err)
	}
	_, table, _ := strings.Cut(string(manual), "## What differs")
	for _, row := range differences {
		if !strings.Contains(table, "\n| "+string(row)+" |") {
			return fmt.Errorf("%s has no row %q under What differs", envoyManual, row)
		}
	}
	return nil
}

// compareAll compares the answers to the requests of a domain that was not asked before.
func (d *differ) compareAll(ctx context.Context, requests []*ratelimit.RateLimitRequest) error {
	if err := d.counters.FlushDB(ctx).Err(); err != nil {
		return fmt.Errorf("empty Redis: %w", err)
	}
	for i, r := range requests {
		if err := d.compare(ctx, r); err != nil {
			return fmt.Errorf("request %d, %v: %w", i, r, err)
		}
	}
	return nil
}

// compare asks both servers, and applies the allowed differences to the reference server's answer and counters.
func (d *differ) compare(ctx context.Context, r *ratelimit.RateLimitRequest) error {
	before, errBefore := d.snapshot(ctx)
	got, errOurs := d.ours[d.requests%len(d.ours)].ShouldRateLimit(ctx, r)
	want, errTheirs := d.theirs.ShouldRateLimit(ctx, r)
	if err := errors.Join(errBefore, errOurs, errTheirs); err != nil {
		return err
	}
	if len(got.GetStatuses()) != len(want.GetStatuses()) {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	used := map[difference]bool{}
	denied := false
	for i, st := range want.GetStatuses() {
		own := r.GetDescriptors()[i].GetHitsAddend()
		if enforced(st) && st.GetCurrentLimit().GetRequestsPerUnit() == 0 && own != nil && st.GetCode() != overLimit && own.GetValue() == 0 {
			st.Code, want.OverallCode, used[peekAtZero] = overLimit, overLimit, true
		}
		denied = denied || oneHit(r, i, st) && got.GetStatuses()[i].GetCode() == overLimit
	}
	if used[deniedHit] = denied; denied {
		if err := d.uncharge(ctx, r, before, want); err != nil {
			return err
		}
	}
	same := got.GetOverallCode() == want.GetOverallCode()
	for i, st := range want.GetStatuses() {
		switch {
		case sameStatus(got.GetStatuses()[i], st):
		case sharesBucket(r, want, i) && proto.Equal(got.GetStatuses()[i].GetCurrentLimit(), st.GetCurrentLimit()):
			used[sharedBucket] = true
		default:
			same = false
		}
	}
	if !same {
		return fmt.Errorf("\ngot  %v\nwant %v", got, want)
	}
	d.count(got, used)
	return nil
}

func (d *differ) count(answer *envoyAnswer, used map[difference]bool) {
	if d.requests++; answer.GetOverallCode() == overLimit {
		d.denied++
	}
	for row, is := range used {
		if is {
			d.allowed[row]++
		}
	}
}

// enforced reports whether a status is that of a limit which can deny.
func enforced(st *envoyStatus) bool {
	return st.GetCurrentLimit() != nil && !strings.Contains(st.GetCurrentLimit().GetName(), shadowMark)
}

// oneHit reports whether descriptor i is charged only together with the others of its kind.
func oneHit(r *ratelimit.RateLimitRequest, i int, st *envoyStatus) bool {
	return enforced(st) && r.GetHitsAddend() <= 1 && r.GetDescriptors()[i].GetHitsAddend() == nil
}

// sharesBucket reports whether another descriptor of a request may have the bucket of descriptor i.
func sharesBucket(r *ratelimit.RateLimitRequest, answer *envoyAnswer, i int) bool {
	limit := answer.GetStatuses()[i].GetCurrentLimit()
	equal := func(a, b *descriptor.RateLimitDescriptor_Entry) bool { return proto.Equal(a, b) }
	for j, other := range r.GetDescriptors() {
		if j != i && limit != nil && proto.Equal(limit, answer.GetStatuses()[j].GetCurrentLimit()) &&
			(strings.Contains(limit.GetName(), sharedMark) || slices.EqualFunc(other.GetEntries(), r.GetDescriptors()[i].GetEntries(), equal)) {
			return true
		}
	}
	return false
}

// sameStatus compares all published fields. The servers were asked at different times.
func sameStatus(a, b *envoyStatus) bool {
	apart := a.GetDurationUntilReset().AsDuration() - b.GetDurationUntilReset().AsDuration()
	return a.GetCode() == b.GetCode() && a.GetLimitRemaining() == b.GetLimitRemaining() &&
		proto.Equal(a.GetCurrentLimit(), b.GetCurrentLimit()) && apart.Abs() < time.Minute
}

// snapshot returns the counters of the reference server, as arguments for MSET.
func (d *differ) snapshot(ctx context.Context) ([]string, error) {
	const all = `local all = {}
for _, key in ipairs(redis.call('KEYS', '*')) do all[#all+1] = key; all[#all+1] = redis.call('GET', key) end
return all`
	counters, err := d.counters.Eval(ctx, all, nil).StringSlice()
	if err != nil {
		return nil, fmt.Errorf("read counters: %w", err)
	}
	return counters, nil
}

// uncharge takes a request back in the reference server, and sends it again with peeks in place of its single hits.
// The answer gets the figures of these peeks.
func (d *differ) uncharge(ctx context.Context, r *ratelimit.RateLimitRequest, before []string, answer *envoyAnswer) error {
	err := d.counters.FlushDB(ctx).Err()
	if err == nil && len(before) > 0 {
		err = d.counters.MSet(ctx, before).Err()
	}
	if err != nil {
		return fmt.Errorf("restore counters: %w", err)
	}
	again := proto.CloneOf(r)
	for i, st := range answer.GetStatuses() {
		if oneHit(r, i, st) {
			again.Descriptors[i].HitsAddend = wrapperspb.UInt64(0)
		}
	}
	peeked, err := d.theirs.ShouldRateLimit(ctx, again)
	if err != nil {
		return fmt.Errorf("ask again: %w", err)
	}
	for i, st := range answer.GetStatuses() {
		if st.GetCode() != overLimit {
			st.LimitRemaining = peeked.GetStatuses()[i].GetLimitRemaining()
		}
	}
	return nil
}
