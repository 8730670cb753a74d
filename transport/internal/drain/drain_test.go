package drain

import (
	"testing"
	"testing/synctest"
	"time"
)

// A caller that keeps reconnecting to a draining node ends up with a connection that stays, until the next second.
func TestDrainBoundsReconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Drain
		old := time.Now()
		if d.Ends(old) {
			t.Error("a connection is ended before the drain")
		}
		time.Sleep(time.Minute)
		d.Begin()
		for range 2 {
			ended := 0
			for range 3 * movesPerSecond {
				if d.Ends(time.Now()) {
					ended++
				}
			}
			if ended != movesPerSecond {
				t.Errorf("%d new connections are ended in a second, want %d", ended, movesPerSecond)
			}
			if !d.Ends(old) {
				t.Error("a connection from before the drain stays")
			}
			time.Sleep(time.Second)
		}
	})
}
