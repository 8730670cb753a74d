package billing

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

const (
	billed = "quota: 100/month, keep_usage: 32d"
	typo   = "quota: 100/m, keep_usage: 32d"
	plain  = "quota: 100/month"
	rate   = "rate: 1/s"
)

// A node has a book and a registry, with the limit api.
type node struct {
	*Book
	t        *testing.T
	registry *limits.Registry
	set      *limits.Set
}

func fileWith(t *testing.T, fields string) *limits.Set {
	t.Helper()
	text := "limits:\n- {name: other, rate: 1/s}\n"
	if fields != "" {
		text += "- {name: api, " + fields + "}"
	}
	set, err := limits.Parse([]byte(text), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func start(t *testing.T, fields string, protect bool) *node {
	n := &node{t: t, set: fileWith(t, fields)}
	n.Book = New(func() *limits.Set { return n.set }, time.Now)
	n.registry = limits.NewRegistry(limits.RegistryConfig{
		Node: "n", Read: n.set, Usage: n.Book, ProtectUsage: protect, OnChange: func(s *limits.Set) { n.set = s },
	})
	n.Connect(Hooks{Protect: protect, OnBilled: n.registry.FollowUsage})
	n.registry.FollowUsage()
	n.wait(time.Second)
	return n
}

func (n *node) wait(d time.Duration) {
	for _, d := range []time.Duration{0, d} {
		time.Sleep(d)
		n.Poll(true, func(string, int64, int64) {})
		n.Enforce()
	}
}

// run takes steps: a word, a duration, or the fields of a new limits file.
func (n *node) run(steps ...string) *node {
	n.t.Helper()
	for _, step := range steps {
		d, notDuration := time.ParseDuration(step)
		switch {
		case notDuration == nil:
		case step == "check", step == "uncounted":
			n.Checked(n.set, "api", step == "check")
		case step == "accept":
			for _, g := range n.AtRisk() {
				n.Accept(g.ID, "ops", "intended")
			}
			for _, g := range n.Gaps("api") {
				n.Accept(g.ID, "ops", "intended")
			}
		default:
			if err := n.registry.TryReload(fileWith(n.t, step)); err != nil {
				n.t.Fatal(err)
			}
		}
		n.wait(max(d, time.Second))
	}
	return n
}

func (n *node) receiveBook(from *node) {
	var all Histories
	data, err := json.Marshal(from.Export(nil))
	if err := errors.Join(err, json.Unmarshal(data, &all)); err != nil {
		n.t.Fatal(err)
	}
	n.Merge(all)
	n.Enforce()
}

func (n *node) receiveEdits(from *node) {
	for _, message := range from.registry.Messages() {
		if _, err := n.registry.Merge(message); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *node) isIncomplete() bool {
	return slices.ContainsFunc(n.Gaps("api"), func(in usage.Interval) bool { return in.Accepted.At == 0 })
}

func (n *node) expectInForce(fields string) {
	n.t.Helper()
	id := limits.ID{Limit: "api"}
	if e := n.set.Find(id); e == nil || e.Terms != fileWith(n.t, fields).Find(id).Terms {
		n.t.Errorf("%+v is in force, expected %s", e, fields)
	}
}

func TestGapsOfEdits(t *testing.T) {
	for name, c := range map[string]struct {
		steps              []string
		atRisk, incomplete bool
	}{
		"an unused quota":               {[]string{billed, typo, "check"}, false, false},
		"harmless edits":                {[]string{billed, "check", "quota: 5/month, keep_usage: 40d, anchor_day: 3", "check"}, false, false},
		"a time zone in the same month": {[]string{billed, "check", billed + ", timezone: Asia/Tokyo", "check"}, false, false},
		"a time zone in the next month": {[]string{billed, "743h", "check", billed + ", timezone: Asia/Tokyo"}, true, false},
		"a month that has ended late":   {[]string{billed, "check", billed + ", timezone: America/Lima", "745h", "check", billed}, true, true},
		"a typo":                        {[]string{billed, "check", typo}, true, true},
		"deleted":                       {[]string{billed, "check", ""}, true, true},
		"secret":                        {[]string{billed, "check", billed + ", secret: true"}, true, true},
		"keep_usage dropped":            {[]string{billed, "check", plain, "check"}, true, false},
		"keep_usage shortened":          {[]string{billed, "check", plain + ", keep_usage: 32h"}, true, false},
		"keep_usage back in time":       {[]string{billed, "check", plain, "check", billed}, false, false},
		"a check that was not owed":     {[]string{billed, "check", plain, "uncounted", billed}, false, true},
		"undone before a check":         {[]string{billed, "check", typo, rate, "", billed, "check"}, false, false},
		"a typo with a check":           {[]string{billed, "check", typo, "check", billed, "1h"}, false, true},
		"a rate with a check":           {[]string{billed, "check", rate, "check", billed}, false, true},
		"accepted":                      {[]string{billed, "check", rate, "check", billed, "accept", "1h", "check"}, false, false},
		"accepted and repeated":         {[]string{billed, "check", rate, "check", billed, "accept", rate, "check", billed}, false, true},
		"intended":                      {[]string{billed, "check", typo, "check", "accept", "1h", "check"}, false, false},
		"a rate before the first check": {[]string{billed, rate, "check", billed}, false, true},
		"a rate becomes a quota":        {[]string{rate, "check", billed, "check"}, false, false},
		"a day is carried over":         {[]string{"quota: 5/day", "check", billed, "check"}, false, false},
		"earlier days are not":          {[]string{"quota: 5/day", "check", "24h", billed}, false, true},
		"an unbilled period":            {[]string{plain, "check", "quota: 5/day", "check"}, false, false},
		"the usage has expired":         {[]string{billed, "check", "1500h", plain}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := start(t, c.steps[0], false).run(c.steps[1:]...)
				if atRisk := len(n.AtRisk()) > 0; atRisk != c.atRisk || n.isIncomplete() != c.incomplete {
					t.Errorf("at risk: %+v, in the report: %+v", n.AtRisk(), n.Gaps("api"))
				}
			})
		})
	}
}

var conflicts = map[string]string{
	typo: "quota", rate: "quota", "unlimited: true": "quota", "burst: 0": "quota", "quota: 100/year, keep_usage: 32d": "quota",
	plain: "keep_usage", plain + ", keep_usage: 31d": "keep_usage", plain + ", colocate_with: other": "colocate_with",
	billed + ", secret: true": "secret", billed + ", timezone: Asia/Tokyo": "timezone", "": "name",
}

func edit(r *limits.Registry, fields string) error {
	if fields == "" {
		return r.Delete("ops", limits.ID{Limit: "api"})
	}
	return r.PutLimit("ops", "api", []byte("{"+fields+"}"))
}

func TestOneRuleForCommandsReloadsAndOtherNodes(t *testing.T) {
	for fields, field := range conflicts {
		synctest.Test(t, func(t *testing.T) {
			n, joiner := start(t, billed, true).run("check"), start(t, fields, true).run("check")
			joiner.receiveBook(n)
			n.receiveBook(joiner)
			for way, err := range map[string]error{
				"command": edit(n.registry, fields), "reload": n.registry.TryReload(fileWith(t, fields)), "join": joiner.registry.Refusal(),
			} {
				if e, ok := errors.AsType[*limits.BilledUsageError](err); !ok || e.Field != field || !strings.Contains(e.Error(), "--discard-usage") {
					t.Errorf("%s with {%s}: %v, expected a refusal of %s", way, fields, err, field)
				}
			}
			n.expectInForce(billed)
			joiner.expectInForce(billed)
			if err := joiner.run(billed).registry.Refusal(); err != nil {
				t.Errorf("after {%s} was corrected: %v", fields, err)
			}
			var discarded string
			err := edit(n.registry.Discarding(func(limit string) { discarded += limit }), fields)
			if err := errors.Join(err, n.run(fields).registry.Refusal()); err != nil || discarded != "api" || len(n.AtRisk()) > 0 {
				t.Errorf("{%s} has discarded %q, and left %+v: %v", fields, discarded, n.AtRisk(), err)
			}
		})
	}
}

func TestProtectionLastsAsLongAsTheUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, typo, true).run(billed, "check", "quota: 5/month, keep_usage: 32d, on_failure: deny", "1439h")
		if edit(n.registry, rate) == nil {
			t.Error("January is not protected on the last day of February")
		}
		n.run("1h", rate).expectInForce(rate)
	})
}

func TestEditOfANodeThatDidNotKnowTheUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, billed, true).run("check")
		cutOff := start(t, billed, true).run(typo + ", overrides: [{key: vip, quota: 7/m}]")
		n.receiveEdits(cutOff)
		n.expectInForce(billed)
		if n.registry.Digest() != cutOff.registry.Digest() {
			t.Error("the digests differ, so the nodes would synchronize for ever")
		}
		take := bucket.Take{Name: "api", Key: "vip", Limit: cutOff.set.Resolve("api", "vip").Limit, Version: 1 << 60}
		if !n.set.Protect(&take) || !take.Limit.Monthly() || !n.set.Resolve("api", "vip").Limit.Monthly() {
			t.Errorf("a take of that node gets %s", take.Limit.Kind())
		}
		err := n.registry.Apply("ops", []byte("limits: [{name: api, "+billed+"}]"), true)
		if err := errors.Join(err, n.registry.Refusal()); err != nil {
			t.Errorf("applying the right file: %v", err)
		}
	})
}

func TestDiscardOutlastsANodeThatHasMissedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stale := start(t, billed, true).run("check"), start(t, billed, true)
		if err := edit(n.registry.Discarding(func(string) {}), typo); err != nil {
			t.Fatal(err)
		}
		stale.run("1h", "check").receiveEdits(n)
		stale.expectInForce(billed)
		n.receiveBook(stale)
		stale.receiveBook(n)
		n.expectInForce(typo)
		stale.expectInForce(typo)
		if !n.isIncomplete() {
			t.Error("the acceptance covers a check an hour later")
		}
		if err := edit(n.registry, billed); err != nil || edit(n.run("check").registry, typo) == nil {
			t.Errorf("new usage under the former terms is not protected: %v", err)
		}
	})
}

func TestTurningProtectionOnUndoesNoEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const daily = "quota: 5/day, keep_usage: 1d"
		before := start(t, billed, false).run("check", daily, "check", "1h")
		n := start(t, daily, true)
		n.receiveBook(before)
		n.expectInForce(daily)
	})
}

func TestSteadyChecksAreRarelySent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, sent := start(t, billed, true), 0
		for range 590 {
			n.Checked(n.set, "other", true)
			sent += len(n.run("check").Changes())
		}
		if sent != 10 {
			t.Errorf("%d changes in ten minutes, expected one per minute", sent)
		}
	})
}

// --discard-usage overrides the whole refusal, so that has to show all that would be lost.
func TestRefusalNamesEachLimitAndField(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, billed+"}\n- {name: default, "+billed, true)
		n.Checked(n.set, "default", true)
		err := n.run("check").registry.TryReload(fileWith(t, plain+", secret: true"))
		for _, part := range []string{"secret: ", "keep_usage: ", `"default" has billed usage: without the limit`} {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("%v lacks %q", err, part)
			}
		}
	})
}

func TestJoiningNodeRefusesAFileThatAnEditOverrides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const repriced = "quota: 200/month, keep_usage: 32d"
		n, joiner := start(t, billed, true).run("check", repriced), start(t, plain, true)
		joiner.receiveEdits(n)
		joiner.receiveBook(n)
		joiner.registry.FallBack(func(check func(*limits.Set) error) (*limits.Set, error) {
			return fileWith(t, repriced), check(fileWith(t, repriced))
		})
		if joiner.registry.Refusal() == nil || joiner.registry.FileDigest() != n.registry.FileDigest() {
			t.Error("the node has kept a file without keep_usage")
		}
	})
}

func TestDeletedQuotaIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, other := start(t, billed, false).run("check", ""), start(t, "", false)
		other.receiveBook(n)
		n.run("1600h").receiveBook(other)
		if kept, forgotten := len(other.Export(nil)), len(n.Export(nil)); kept != 1 || forgotten != 0 {
			t.Errorf("%d histories before a poll and %d after it, expected 1 and 0", kept, forgotten)
		}
	})
}
