package limits

import (
	"testing"
	"testing/synctest"
	"time"
)

// Beside older nodes, a temporary override is stored as it was written, and each node replaces it after its expiry.
func TestClockThatIsAheadEndsNoOverrideOfOthers(t *testing.T) {
	var stored, ended [][]byte
	merge := func(t *testing.T, r *Registry, messages [][]byte) {
		(&testNode{Registry: r}).hear(t, &testNode{told: messages})
	}
	synctest.Test(t, func(t *testing.T) {
		upgraded := false
		ahead := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile), Older: func(version int) []string {
			if upgraded || version < LayersSince {
				return nil
			}
			return []string{"old"}
		}})
		boostBy(t, ahead, "k", 7, time.Hour)
		stored = ahead.Messages()
		upgraded = true
		time.Sleep(2 * time.Hour)
		ahead.Expire()
		ended = ahead.Messages()
	})
	synctest.Test(t, func(t *testing.T) { // its time begins anew
		healthy := newNode(t, "b", customersFile).Registry
		merge(t, healthy, stored)
		merge(t, healthy, ended)
		wantQuotas(t, healthy, "before the expiry", map[string]int64{"k": 7})
		time.Sleep(time.Hour)
		merge(t, healthy, ended)
		if got := healthy.Messages(); string(got[0]) != string(ended[0]) {
			t.Errorf("after the expiry, the nodes have %s and %s", got, ended)
		}
	})
}
