package limits

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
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
	})
}

func TestLayersExpireByTheCorrectedClock(t *testing.T) {
	for _, ahead := range []time.Duration{400 * 24 * time.Hour, -400 * 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			corrected := func() time.Time { return time.Now().Add(-ahead) }
			newRegistry := func(id string) *Registry {
				return NewRegistry(RegistryConfig{Node: id, Read: parse(t, customersFile), Now: corrected})
			}
			editor, other := newRegistry("a"), newRegistry("b")
			until := corrected().Add(time.Hour)
			for kind, key := range map[string]string{Ban: "banned", Grant: "granted"} {
				_, err := editor.PutLayer("", kind, ID{"api", key}, 5, until)
				must(t, err)
			}
			must(t, editor.PatchOverride("", ID{"api", "filed"}, fmt.Appendf(nil, `{"quota":"7/month","expires":%q}`, until.Format(time.RFC3339))))
			other.Expire()
			(&testNode{Registry: other}).hear(t, &testNode{told: editor.Messages()})
			for _, want := range []map[string]int64{{"banned": -1, "granted": 1005, "filed": 7}, {"banned": 1000, "granted": 1000, "filed": 5000}} {
				time.Sleep(59 * time.Minute)
				for _, r := range []*Registry{editor, other} {
					wantQuotas(t, r, fmt.Sprint(ahead, " ahead"), want)
					r.Expire()
					wantQuotas(t, r, fmt.Sprint(ahead, " ahead, after Expire"), want)
				}
			}
		})
	}
}

func TestUnbanSurvivesAClockThatIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead time.Duration
		r := NewRegistry(RegistryConfig{Node: "a", Read: parse(t, customersFile), Now: func() time.Time { return time.Now().Add(-ahead) }})
		ban(t, r, "k", 0)
		unban(t, r, "k")
		ahead = time.Hour
		r.Expire()
		wantQuotas(t, r, "an hour earlier", map[string]int64{"k": 1000})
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
			if upgraded || version < protocol.Layers {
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
