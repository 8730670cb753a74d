//go:build long

package nemesis

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// longest is for how long SEED=fresh tries one schedule after another.
const longest = 20 * time.Minute

// full is set by CHAOS=full, and gives the nodes unsteady clocks.
var full = os.Getenv("CHAOS") == "full"

// spared are faults that the short form leaves out, to save time.
var spared = []kind{kill, slow}

// settings are added to fresh seeds in turn.
var settings = []uint64{0, Zoned + WithMinimum, 0, Zoned, Zoned + WithMinimum, WithMinimum}

// Without SEED, one recorded schedule runs. SEED=7 runs the schedule of seed 7, and SEED=fresh runs one schedule after
// another for twenty minutes.
func TestNemesis(t *testing.T) {
	harness.NeedHosts(t)
	switch os.Getenv("SEED") {
	case "":
		s := Plan(short)
		s.Steps = slices.DeleteFunc(s.Steps, func(step Step) bool { return slices.Contains(spared, step.Kind) })
		try(t, short, s)
	case "fresh":
		for i, begin := 0, time.Now(); !t.Failed() && time.Since(begin) < longest; i++ {
			seed := rand.Uint64N(Zoned) + settings[i%len(settings)]
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { try(t, seed, Plan(seed)) })
		}
	default:
		try(t, testseed.Get(t), Plan(testseed.Get(t)))
	}
}

// try runs a schedule and logs the result.
func try(t *testing.T, seed uint64, s Schedule) {
	title := fmt.Sprintf("seed %d: %d clients, %d nodes, zones %t, minimum %d", seed, s.Clients, s.Nodes, s.Zones, s.Minimum)
	h := Run(t, s, full)
	wrongs, tolls := Judge(h)
	t.Logf("%s, %d answers in %v", title, len(h.Answers), h.Length().Round(time.Second))
	for i, f := range h.Faults {
		t.Logf("%7.3fs %s: healed after %v; %v", f.Begin.Seconds(), f.What, (f.healed() - f.End).Round(time.Millisecond), tolls[i])
	}
	for i, w := range wrongs {
		if i == 20 {
			t.Errorf("and %d more", len(wrongs)-i)
			break
		}
		t.Error(w)
		if w.Key != "" {
			t.Logf("answers about %s before that:\n%s", w.Key, strings.Join(h.Before(w, 100), "\n"))
		}
	}
	if t.Failed() || os.Getenv("SEED") == fmt.Sprint(seed) {
		path := filepath.Join(os.TempDir(), fmt.Sprintf("tokenring-nemesis-%d.svg", seed))
		if err := os.WriteFile(path, []byte(Draw(title, h, wrongs)), 0o600); err != nil {
			t.Error(err)
		}
		t.Logf("picture: %s; to repeat the schedule: make chaos SEED=%d", path, seed)
	}
}
