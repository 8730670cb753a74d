package versiongate

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/protocol"
)

type fakeMembers struct {
	older    []string
	required int
}

func (m *fakeMembers) Older(int) []string  { return m.older }
func (m *fakeMembers) Require(version int) { m.required = version }

func TestLimitsFileRaisesTheVersionAfterTheRollbackWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := &fakeMembers{older: []string{"old"}}
		g := New(m, protocol.Layers, slog.New(slog.NewTextHandler(&log, nil)))
		g.poll()
		g.poll()
		if warnings := strings.Count(log.String(), "older=old"); warnings != 1 {
			t.Errorf("%d warnings about the older node, want 1", warnings)
		}
		m.older = nil
		time.Sleep(rollbackWindow - time.Second)
		g.poll()
		if m.required != 0 {
			t.Errorf("version %d is required while a rollback is still possible", m.required)
		}
		time.Sleep(time.Second)
		g.poll()
		if m.required != protocol.Layers {
			t.Errorf("version %d is required, want %d", m.required, protocol.Layers)
		}
	})
}

func TestEditsRaiseTheVersionAtOnce(t *testing.T) {
	m := &fakeMembers{}
	g := New(m, protocol.Min, slog.New(slog.DiscardHandler))
	for i, step := range []struct {
		call          func(int)
		version, want int
	}{
		{g.SetNeeded, protocol.Layers, protocol.Min},
		{g.RequireForEdits, protocol.Layers, protocol.Layers},
		{g.RequireForEdits, protocol.Quotas, protocol.Layers},
		{g.SetNeeded, protocol.Quotas, protocol.Quotas},
	} {
		step.call(step.version)
		if m.required != step.want {
			t.Errorf("step %d: version %d is required, want %d", i, m.required, step.want)
		}
	}
}
