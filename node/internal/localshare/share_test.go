package localshare

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/debts"
)

// Tokens that were taken at different rates are charged each at its own.
func TestOwedAtChangingRates(t *testing.T) {
	book := debts.NewBook(10, 0)
	share := New(bucket.New(bucket.Config{}), book)
	for each, cost := range map[time.Duration]int64{time.Second: 50, time.Hour: 1, time.Minute: bucket.Reset} {
		limit, err := bucket.NewLimit(1, each, 10_000)
		if err != nil {
			t.Fatal(err)
		}
		share.Take(&bucket.Take{Name: "own", Key: "k", Limit: limit, Cost: cost, Replace: true}, Division{Nodes: 1}, false)
	}
	owed, sum := slices.Collect(book.Withdraw()), time.Duration(0)
	for _, take := range owed {
		_, each := take.Limit.Rate()
		sum += each * time.Duration(take.Cost)
	}
	if want := time.Hour + 50*time.Second; len(owed) != 2 || sum != want {
		t.Errorf("%v are owed in %d parts, want %v in 2", sum, len(owed), want)
	}
}
