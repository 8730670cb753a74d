package bucket

import (
	"strconv"
	"testing"
	"time"
)

// A replica does not know the limits of the buckets that it has lost, and the loss only matters once it takes over.
func TestIncompleteReplicaTakesOver(t *testing.T) {
	l, err := LimitOf("quota 876000h", 0, 0, 5)
	if err != nil {
		t.Fatal(err)
	}
	owner, replica := New(Config{}), New(Config{Passive: true, Elastic: true, MaxBytes: 16 << 10})
	for i := range 1000 {
		owner.Take(&Take{Name: "api", Key: strconv.Itoa(i), Limit: l, Cost: 1})
	}
	states, _ := owner.Export(0, -1, 1000, nil)
	replica.Install(0, states)
	q, before := UsageQuery{Name: "api"}, time.Now().Add(-time.Hour).UnixNano()
	if replica.Len(0) == 1000 || replica.HasEvicted(q, before) {
		t.Fatalf("the replica has %d buckets, or reports a loss too early", replica.Len(0))
	}
	replica.Hold(0)
	if !replica.HasEvicted(q, before) || replica.HasEvicted(q, time.Now().Add(time.Hour).UnixNano()) {
		t.Error("the loss is not reported for exactly the periods that began before it")
	}
}
