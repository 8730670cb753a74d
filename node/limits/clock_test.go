package limits

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestEditsAreDatedByTheCorrectedClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		corrected := time.Now().Add(-400 * day)
		r := NewRegistry(RegistryConfig{Node: "a", Now: func() time.Time { return corrected }})
		must(t, r.PutLimit("", "api", []byte("quota: 9/day")))
		rule := r.Set().Resolve("api", "")
		if rule.Since != corrected.UnixNano() || time.UnixMicro(int64(rule.Version)).Sub(corrected).Abs() > time.Second {
			t.Errorf("an edit at %v has the rule %+v", corrected, rule)
		}
		// This node cannot see whether the key has a longer ban.
		if _, err := r.PutLayer("", Ban, ID{"api", "k"}, 0, corrected.Add(day)); err == nil || !strings.Contains(err.Error(), "clock") {
			t.Errorf("a ban that has ended by the clock of the machine: %v", err)
		}
	})
}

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
