package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// An Attempt is one arrival of an operation with an id, and the usage of the quota after it.
type Attempt struct {
	Seq  uint64
	Cost int64
	Age  time.Duration // with one, the attempt is an owed charge
	Used int64
}

// Take returns the attempt's check of a bucket.
func (a Attempt) Take(key string, l bucket.Limit) bucket.Take {
	return bucket.Take{Name: "repeats", Key: key, Limit: l, Cost: a.Cost, Charge: a.Age > 0, Age: a.Age, ID: bucket.OpID{Stream: 7, Seq: a.Seq}}
}

// Repeats has histories of a quota in which a refund exceeds the usage, and an owed charge arrives more than once. They are no scripts,
// since in memory it is the node that recognizes a repeat. The attempts of a history arrive a second apart.
func Repeats() map[string][]Attempt {
	const owed, late = time.Minute, time.Millisecond // the second age lacks so much time on the network that the refund seems older
	return map[string][]Attempt{
		"the excess is more than the charge": {{1, -300, 0, 0}, {2, 7, 0, 7}, {3, 200, owed, 7}, {3, 200, owed, 7}},
		"the excess is the charge":           {{1, -200, 0, 0}, {2, 7, 0, 7}, {3, 200, owed, 7}, {3, 200, owed, 7}},
		"the excess is less than the charge": {{1, -150, 0, 0}, {2, 7, 0, 7}, {3, 200, owed, 57}, {3, 200, owed, 57}},
		"the first attempt is late":          {{1, -300, 0, 0}, {2, 7, 0, 7}, {3, 200, late, 207}, {3, 200, owed, 7}, {3, 200, owed, 7}},
		"the first attempt is a take": {
			{1, -300, 0, 0}, {2, 7, 0, 7}, {3, 200, 0, 207}, {3, 200, 0, 207}, {3, 200, late, 207}, {3, 200, owed, 7}, {3, 200, owed, 7},
		},
		"the refund follows the first attempt": {{1, 200, owed, 200}, {2, -300, 0, 0}, {3, 7, 0, 7}, {1, 200, owed, 7}},
		"the rest is left for another charge": {
			{1, -300, 0, 0}, {2, 500, 0, 500}, {3, 200, 0, 700}, {4, 50, 0, 750}, {3, 200, owed, 550}, {3, 200, owed, 550}, {4, 50, owed, 500},
			{5, 80, owed, 530},
		},
	}
}
