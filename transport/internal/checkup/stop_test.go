package checkup

import (
	"errors"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/node/usage"
)

func TestBeforeStop(t *testing.T) {
	type state struct {
		reports []Report
		nodes   []Member
		setups  Setups
		gaps    []usage.OpenGap
		redis   bool
	}
	gap := func(reason usage.Reason) func(*state) {
		return func(s *state) { s.gaps = []usage.OpenGap{{Interval: usage.Interval{Reason: reason}}} }
	}
	for name, c := range map[string]struct {
		change func(*state)
		fails  string
	}{
		"healthy":            {func(*state) {}, ""},
		"an upgrade":         {func(s *state) { s.reports[1].Version = "other" }, ""},
		"a new minimum":      {func(s *state) { s.reports[1].MinNodes = 1 }, ""},
		"a new zone":         {func(s *state) { s.nodes[1].Zone = "west" }, ""},
		"no encryption":      {func(s *state) { s.setups[0].Reply.OpenToStrangers = true }, ""},
		"usage that is gone": {gap(usage.Lost), ""},

		"the only node":       {func(s *state) { s.nodes, s.reports = s.nodes[:1], s.reports[:1] }, Size + " " + MinNodes},
		"at the minimum":      {func(s *state) { s.nodes[2].State, s.reports = "dead", s.reports[:2] }, MinNodes},
		"a higher minimum":    {func(s *state) { s.reports[1].MinNodes = 3 }, MinNodes},
		"below the minimum":   {func(s *state) { s.reports[1].BelowMinNodes = true }, MinNodes},
		"a node hangs":        {func(s *state) { s.reports[1] = Report{Node: "b", Err: errors.New("timeout")} }, Members},
		"a node leaves":       {func(s *state) { s.nodes[1].State = "leaving" }, Members},
		"a node starts":       {func(s *state) { s.reports[1].NotReady = "joining" }, Members},
		"no replica yet":      {func(s *state) { s.reports[1].Copied = 9 }, Replication},
		"a replica lags":      {func(s *state) { s.reports[0].Lag = 9 }, Replication},
		"a broken link":       {func(s *state) { s.reports[0].Warning = "cannot reach b" }, Links},
		"a slow node":         {func(s *state) { s.reports[0].SlowMembers = []string{"b"} }, Links},
		"no room":             {func(s *state) { s.reports[1].FailoverLoad = 1.1 }, Capacity},
		"a full disk":         {func(s *state) { s.reports[1].Troubles = map[string]int{report.NotKept: 1} }, Data},
		"Redis is down":       {func(s *state) { s.redis, s.setups[0].Reply.RedisError = true, "refused" }, Redis},
		"an unsaved key":      {func(s *state) { s.setups[0].Reply.KeyUnsaved = true }, Files},
		"a new key, old node": {func(s *state) { s.setups = append(s.setups, Setups{{Node: "b", Reply: Setup{KeyOnlyInData: true}}}...) }, Files},
		"owed usage":          {gap(usage.Pending), Gaps},
		"a node is cut off":   {gap(usage.Silent), Gaps},
		"this one is cut off": {gap(usage.Isolated), Gaps},
	} {
		s := state{setups: Setups{{Node: "a"}}}
		for _, id := range []string{"a", "b", "c"} {
			s.nodes = append(s.nodes, Member{ID: id, State: "active", Self: id == "a"})
			s.reports = append(s.reports, Report{Node: id, Report: report.Report{Partitions: 10, Copied: 10, MinNodes: 2, TLS: &report.TLS{}}})
		}
		c.change(&s)
		found := OfStop(s.reports, s.nodes, s.setups, s.gaps, s.redis)
		var failed []string
		for _, check := range BeforeStop {
			if _, fails := check.Select(found); fails {
				failed = append(failed, check.Name)
			}
		}
		if strings.Join(failed, " ") != c.fails {
			t.Errorf("%s: %v fail, expected %q: %+v", name, failed, c.fails, found)
		}
	}
}

func TestUnsavedGossipKeyFails(t *testing.T) {
	for _, unsaved := range []bool{false, true} {
		found := OfSetups(Setups{{Node: "a", Reply: Setup{Data: true, KeyUnsaved: unsaved, KeyOnlyInData: !unsaved}}}, false)
		if len(found) != 1 || found[0].NeedsAction() != unsaved {
			t.Errorf("unsaved %t: %+v", unsaved, found)
		}
	}
}
