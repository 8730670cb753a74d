package debts

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func TestForgedLeasesDisplaceNoOwedTokens(t *testing.T) {
	book := NewBook(10, 0)
	slots, _ := bucket.NewConcurrent(1, time.Hour)
	for i := range byte(100) {
		book.Owe(bucket.Take{Name: "reports", Limit: slots, Cost: -1, Lease: bucket.LeaseID{1, i}})
	}
	book.Owe(bucket.Take{Name: "api", Key: "k", Cost: 3})
	if owed := book.owed; len(owed) != 11 || owed[owedID{name: "api", key: "k"}].Cost != 3 {
		t.Errorf("owed %v, want 10 releases and the tokens", owed)
	}
}
