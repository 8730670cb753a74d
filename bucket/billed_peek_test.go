package bucket_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Other buckets adopt a rate with an unknown edit time at a peek, as on a node that has joined with another file.
func TestPeekUnderARateKeepsBilledUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quota, quotaErr := bucket.LimitOf("quota month UTC", 0, 0, 100)
		billed, billingErr := quota.WithBilling(bucket.Billing{Keep: time.Hour})
		rate, rateErr := bucket.NewLimit(1, time.Second, 1)
		if err := errors.Join(quotaErr, billingErr, rateErr); err != nil {
			t.Fatal(err)
		}
		s := bucket.New(bucket.Config{})
		s.Take(&bucket.Take{Name: "api", Key: "k", Limit: billed, Cost: 70, Own: true})
		s.Take(&bucket.Take{Name: "api", Key: "k", Limit: rate, Own: true})
		if rows, err := s.Usage(0, bucket.UsageQuery{Name: "api"}, nil); err != nil || len(rows) != 1 || rows[0].Used != 70 {
			t.Errorf("the report has %+v, %v, expected 70 tokens", rows, err)
		}
	})
}
