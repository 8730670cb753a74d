package client_test

import (
	"context"
	"testing"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

// withoutNegativeCharges refuses them, as an older node does.
type withoutNegativeCharges struct{ client.Decider }

func (n withoutNegativeCharges) Decide(ctx context.Context, checks []*tokenringv1.CheckRequest) []*tokenringv1.CheckResponse {
	for _, c := range checks {
		if c.Charge && c.GetCost() < 0 {
			c.Limit = "an invalid name"
		}
	}
	return n.Decider.Decide(ctx, checks)
}

func TestNegativeChargeInABatchForAnOlderNode(t *testing.T) {
	withVendor(t, func(t *testing.T, _ *client.Client, w *wire) {
		answers, err := client.NewLocal(withoutNegativeCharges{w}, client.Config{}).CheckAll(t.Context(), []client.Check{
			{Limit: "tokens", Key: "k", Cost: 100, Charge: true}, {Limit: "tokens", Key: "k", Cost: -30, Charge: true},
		})
		if err != nil || answers[0].Remaining != 400 || answers[1].Remaining != 430 {
			t.Errorf("%+v, %v", answers, err)
		}
	})
}

func TestSettleRefundsOnce(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		for _, check := range []client.Check{{Limit: "tokens", Key: "alone", Cost: 100}, call(100)} {
			a, err := c.Check(t.Context(), check)
			if err != nil {
				t.Fatal(err)
			}
			limits := check.Limits
			if limits == nil {
				limits = []string{check.Limit}
			}
			for _, limit := range limits {
				_, first := c.Settle(t.Context(), check, &a, limit, 0)
				sent := w.checks.Load()
				_, second := c.Settle(t.Context(), check, &a, limit, 0)
				if first != nil || !isRefusal(second, "invalid_argument", limit) || w.checks.Load() != sent {
					t.Errorf("%s: %v, and then %v after %d more checks", limit, first, second, w.checks.Load()-sent)
				}
			}
		}
	})
}

func TestSettleSendsNothing(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		for name, test := range map[string]struct {
			answer  client.Answer
			limit   string
			used    int64
			refused bool
		}{
			"a denial":            {client.Answer{}, "tokens", 1, true},
			"another limit":       {client.Answer{Allowed: true}, "apart", 1, true},
			"negative usage":      {client.Answer{Allowed: true}, "tokens", -1, true},
			"an exact estimate":   {client.Answer{Allowed: true}, "tokens", 100, false},
			"a degraded estimate": {client.Answer{Allowed: true, Degraded: true}, "tokens", 1, false},
		} {
			_, err := c.Settle(t.Context(), call(100), &test.answer, test.limit, test.used)
			if isRefusal(err, "invalid_argument", "expected") != test.refused || w.checks.Load() > 0 {
				t.Errorf("%s: %v, after %d checks", name, err, w.checks.Load())
			}
		}
	})
}
