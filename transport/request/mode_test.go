package request

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

func TestModesNeedNoTrust(t *testing.T) {
	key := stranger.Key()
	for _, c := range []struct {
		req      Request
		expected []node.Check
	}{
		{Request{MaxWaitMS: new(int64(1500))}, []node.Check{{Key: key, Cost: 1, MaxWait: 1500 * time.Millisecond}}},
		{Request{MaxWaitMS: new(int64(math.MaxInt64))}, []node.Check{{Key: key, Cost: 1, MaxWait: bucket.LongestWait}}},
		{Request{MaxWaitMS: new(int64(0)), Charge: true}, []node.Check{{Key: key, Cost: 1, Charge: true}}},
		{Request{Limits: []string{"a"}, MaxWaitMS: new(int64(1))}, []node.Check{{Limit: "a", Key: key, Cost: 1, MaxWait: time.Millisecond}}},
		{Request{DryRun: true}, []node.Check{{Key: key, DryCost: 1}}},
		{Request{DryRun: true, Cost: new(int64(0))}, []node.Check{{Key: key}}},
		{Request{DryRun: true, Limits: []string{"a", "b"}, Costs: []int64{2, 3}},
			[]node.Check{{Limit: "a", Key: key, DryCost: 2, Joint: true}, {Limit: "b", Key: key, DryCost: 3}}},
	} {
		if got, err := c.req.Append(nil, stranger); err != nil || !slices.Equal(got, c.expected) {
			t.Errorf("%+v: %+v, %v, expected %+v", c.req, got, err, c.expected)
		}
	}
}

func TestInlineWindowNeedsTrust(t *testing.T) {
	r := Request{Window: new("5/15m"), DryRun: true}
	if c, err := r.Check(trusted); err != nil || !c.Inline || !c.Rule.IsWindow() || c.Rule.Burst() != 5 {
		t.Errorf("%+v, %v, expected a window of 5", c, err)
	}
	if _, err := r.Check(stranger); err == nil || AsError(err).Code != PermissionDenied {
		t.Errorf("%v, expected %s", err, PermissionDenied)
	}
}

func TestModeErrors(t *testing.T) {
	one, minusOne, two, window := new(int64(1)), new(int64(-1)), []string{"a", "b"}, new("5/15m")
	for _, c := range []struct {
		req   Request
		fault string
	}{
		{Request{MaxWaitMS: minusOne}, "max_wait_ms: -1"},
		{Request{MaxWaitMS: minusOne, Limits: two}, "max_wait_ms: -1"},
		{Request{MaxWaitMS: one, Rate: new("1/s")}, "max_wait_ms:"},
		{Request{PauseMS: new(int64(-1)), Limits: two}, "pause_ms: -1"},
		{Request{PauseMS: one, Rate: new("1/s")}, "pause_ms:"},
		{Request{PauseMS: one, Cost: one}, "pause_ms:"},
		{Request{PauseMS: one, Limits: two, Costs: []int64{0, 1}}, "pause_ms:"},
		{Request{PauseMS: one, MaxWaitMS: one}, "pause_ms:"},
		{Request{PauseMS: one, Charge: true}, "pause_ms:"},
		{Request{PauseMS: one, DryRun: true}, "pause_ms:"},
		{Request{MaxWaitMS: one, Charge: true}, "max_wait_ms:"},
		{Request{MaxWaitMS: one, Cost: minusOne}, "max_wait_ms:"},
		{Request{DryRun: true, Charge: true}, "dry_run:"},
		{Request{DryRun: true, Cost: minusOne}, "dry_run:"},
		{Request{DryRun: true, Limits: two, Costs: []int64{0, -1}}, "dry_run:"},
		{Request{DryRun: true, Limits: two, Costs: []int64{0, 1}, Charge: true}, "dry_run:"},
		{Request{Window: window, Limit: "a"}, "limit"},
		{Request{Window: window, Limits: two}, "limits"},
		{Request{Window: window, Rate: new("1/s")}, "window:"},
		{Request{Window: window, Burst: one}, "window:"},
		{Request{Window: window, Plan: "pro"}, "plan:"},
		{Request{Window: new("1001/m")}, "window:"},
	} {
		got, err := c.req.Append(nil, trusted)
		expectError(t, c.req, trusted, err, InvalidArgument, c.fault)
		if got != nil {
			t.Errorf("%+v: got the checks %+v", c.req, got)
		}
	}
}
