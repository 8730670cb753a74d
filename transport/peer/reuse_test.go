package peer

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/codec"
)

// transfer decodes a message into one that has been used before.
func transfer(t *testing.T, from, into any) {
	t.Helper()
	data, err := codec.New().Marshal(from)
	if err == nil {
		err = codec.New().Unmarshal(data, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Messages come from pools. A column or rule that is left from one message would charge or exempt the checks of the next.
func TestReusedChecksKeepNothing(t *testing.T) {
	plain := limit(t, 1, 1, 5)
	locking, _ := plain.WithOptions(bucket.Options{MaxWait: time.Minute, Lockout: time.Hour})
	var rich, bare []checkRequest
	for i, take := range []bucket.Take{
		{Name: "a", Key: "first", Limit: locking, Version: 3, Cost: 1, MaxWait: time.Second, Planned: true, Plan: "pro", AnchorDay: 4},
		{Name: "b", Key: "second", Limit: plain, Cost: 2, Charge: true, Replace: true, ID: bucket.OpID{Stream: 1, Seq: 2}, Age: 5},
		{Name: "a", Key: "third", Limit: locking, Period: 7, Lease: bucket.LeaseID{1}, ID: bucket.OpID{Stream: 3, Seq: 4}},
		{Name: "b", Key: "fourth", Limit: plain, DryCost: 3},
	} {
		rich = append(rich, checkRequest{take: take, seq: uint64(i), timeout: time.Second})
		bare = append(bare, checkRequest{take: bucket.Take{Name: "c", Limit: plain}, seq: uint64(i), timeout: time.Minute})
	}
	var received peerv1.Checks
	for _, sent := range [][]checkRequest{rich, bare, rich[1:], bare[:1], rich[:1], bare, rich} {
		w := checksToWire(sent)
		transfer(t, w, &received)
		w.ReturnToVTPool()
		if got, _, err := checksFromWire(&received, nil, nil); err != nil || !slices.Equal(got, sent) {
			t.Errorf("%+v, %v, expected %+v", got, err, sent)
		}
	}
}

func TestReusedOutcomesKeepNothing(t *testing.T) {
	rich := []checkResponse{
		{1, bucket.Outcome{Decision: bucket.Decision{Allowed: true, Wait: 7}, Usage: bucket.Usage{Used: 3, Period: 9}}},
		{2, bucket.Outcome{Decision: bucket.Decision{Burst: 5, RetryAfter: 8, LockedFor: 8}}},
	}
	bare := []checkResponse{{seq: 3}, {seq: 4}}
	var received peerv1.Outcomes
	for _, sent := range [][]checkResponse{rich, bare, rich[1:], bare[:1], rich} {
		w := newOutcomes()
		for i := range sent {
			w.add(sent[i].seq, &sent[i].outcome)
		}
		transfer(t, w.wire, &received)
		w.wire.ReturnToVTPool()
		if got, err := outcomesFromWire(&received, nil); err != nil || !slices.Equal(got, sent) {
			t.Errorf("%+v, %v, expected %+v", got, err, sent)
		}
	}
}
