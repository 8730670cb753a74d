package gaps

import (
	"testing"

	"github.com/tokenring/tokenring/node/usage"
)

func TestJudge(t *testing.T) {
	crash := func(from int64) verdict { return verdict{usage.Crash, from * second} }
	silent := func(from int64) verdict { return verdict{usage.Silent, from * second} }
	lost := func(from int64) verdict { return verdict{usage.Lost, from * second} }
	for _, c := range []struct {
		name     string
		evidence evidence
		want     verdict
	}{
		{"a clean stop", evidence{stoppedCleanly: true, endObserved: true}, verdict{}},
		{"a clean stop with operations in flight to a crashed node", evidence{stoppedCleanly: true, owedSince: 99 * second}, crash(97)},
		{"a clean stop with old debts", evidence{stoppedCleanly: true, owedSince: 90 * second, oldDebts: true}, lost(88)},
		{"a clean stop with a wrong clock", evidence{stoppedCleanly: true, wrongClock: true}, verdict{}},
		{"only a disk", evidence{diskUntil: 99 * second, restarted: true}, crash(97)},
		{"a disk that lacks old usage", evidence{diskUntil: 99 * second, oldUsageUnsaved: true}, lost(97)},
		{"a disk and a backup", evidence{diskUntil: 100 * second, backupUntil: 99 * second}, crash(98)},
		{"only a backup", evidence{backupUntil: 99 * second, endObserved: true}, lost(97)},
		{"neither a disk nor replicas", evidence{endObserved: true}, lost(0)},
		{"neither, and old debts", evidence{owedSince: 90 * second, oldDebts: true}, lost(0)},
		{"replicas and a witness", evidence{replicated: true, endObserved: true, restarted: true}, crash(98)},
		{"replicas, a witness and a backup", evidence{replicated: true, endObserved: true, backupUntil: 99 * second}, crash(98)},
		{"replicas, a witness and recent debts", evidence{replicated: true, endObserved: true, owedSince: 99 * second}, crash(97)},
		{"replicas, a witness and old debts", evidence{replicated: true, endObserved: true, owedSince: 90 * second, oldDebts: true}, lost(88)},
		{"late usage and a crash", evidence{replicated: true, endObserved: true, lateSince: 90 * second}, lost(88)},
		{"late usage and silence", evidence{replicated: true, lateSince: 90 * second}, silent(88)},
		{"late usage and a clean stop", evidence{stoppedCleanly: true, lateSince: 90 * second}, verdict{}},
		{"silence", evidence{replicated: true}, silent(98)},
		{"silence with recent debts", evidence{replicated: true, owedSince: 99 * second}, silent(97)},
		{"silence with a wrong clock", evidence{replicated: true, wrongClock: true}, silent(0)},
		{"silence, then a restart without its disk", evidence{replicated: true, restarted: true}, lost(98)},
	} {
		c.evidence.lastSeen = 100 * second
		if got := judge(c.evidence); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
