package limits

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/protocol"
)

// termVersions has the protocol version that introduced each field of Terms.
var termVersions = map[string]int{
	"Deleted": protocol.Rates, "Unlimited": protocol.Rates, "Rate": protocol.Rates, "Burst": protocol.Rates,
	"OnFailure": protocol.Rates, "Identify": protocol.Rates, "Shadow": protocol.Rates,
	"Quota": protocol.Quotas, "Timezone": protocol.Quotas, "Concurrent": protocol.Quotas, "Hold": protocol.Quotas,
	"Window": protocol.Windows, "Secret": protocol.SecretLimits, "Extras": protocol.LimitOptions,
}

func TestEachTermHasAVersion(t *testing.T) {
	var all Terms
	highest := protocol.Rates
	for field := range reflect.TypeFor[Terms]().Fields() {
		want, decided := termVersions[field.Name]
		if !decided {
			t.Errorf("Terms.%s has no protocol version: add it to Terms.ownerNeeds and to termVersions", field.Name)
			continue
		}
		var one Terms
		setNonZero(t, reflect.ValueOf(&one).Elem().FieldByIndex(field.Index), "x")
		if got := one.ownerNeeds(); got != want {
			t.Errorf("Terms.%s needs version %d, want %d", field.Name, got, want)
		}
		setNonZero(t, reflect.ValueOf(&all).Elem().FieldByIndex(field.Index), "x")
		highest = max(highest, want)
		if got := all.ownerNeeds(); got != highest {
			t.Errorf("the fields up to %s need version %d, want %d", field.Name, got, highest)
		}
	}
}

// extraVersions has, for each field of ExtraTerms, the protocol versions that a node needs to decide checks with it
// and to store it.
var extraVersions = map[string][2]int{
	"NotifyAt": {protocol.LimitOptions, protocol.Thresholds}, "Layer": {protocol.LimitOptions, protocol.Layers},
	"MaxPause": {protocol.LimitOptions, protocol.Pauses}, "ColocateWith": {protocol.Colocation, protocol.Colocation},
}

func TestEachExtraTermHasAVersion(t *testing.T) {
	// Grant, Boosts and KeptUntil are only stored together with Layer.
	withoutOwnVersion := strings.Fields("Plans PlanFrom KeepUsage MaxWait Lockout AnchorDay Plan Expires Then Inherits Grant Boosts KeptUntil")
	for field := range reflect.TypeFor[ExtraTerms]().Fields() {
		want, decided := extraVersions[field.Name]
		if slices.Contains(withoutOwnVersion, field.Name) {
			want = [2]int{protocol.LimitOptions, protocol.LimitOptions}
		} else if !decided {
			t.Errorf("ExtraTerms.%s has no protocol version: add it to Terms.needs or Terms.ownerNeeds, and to extraVersions", field.Name)
			continue
		}
		var x ExtraTerms
		setNonZero(t, reflect.ValueOf(&x).Elem().FieldByIndex(field.Index), "x")
		one := Terms{Extras: extrasOf(x)}
		if got := [2]int{one.ownerNeeds(), one.needs()}; got != want {
			t.Errorf("ExtraTerms.%s needs the versions %v, want %v", field.Name, got, want)
		}
	}
}

// A field that owners need not know keeps older nodes out if it is in an edit, since they would drop it. In a file it
// does not.
func TestOnlyEditsNeedFieldsThatOwnersIgnore(t *testing.T) {
	for fields, version := range map[string]int{"max_pause: 1m": protocol.Pauses, "notify_at: [80]": protocol.Thresholds} {
		n := newNode(t, "a", "limits: [{name: api, quota: 5/day, "+fields+"}]")
		if got := n.Set().Needs(); got >= version {
			t.Errorf("a file with %s needs version %d", fields, got)
		}
		must(t, n.PutLimit("", "api", []byte("{quota: 6/day, "+fields+"}")))
		if got := n.Set().Needs(); got != version {
			t.Errorf("an edit with %s needs version %d, want %d", fields, got, version)
		}
	}
}

// If some members do not understand a command, it changes nothing, and the error names these members.
func TestOlderNodesAreNamed(t *testing.T) {
	older := []string{"node-1", "node-3"}
	r := NewRegistry(RegistryConfig{Node: "a", Older: func(version int) []string {
		if version >= protocol.Rates {
			return older
		}
		return nil
	}})
	before := r.Digest()
	err := r.PutLimit("", "api", []byte(`{"rate":"1/s"}`))
	if named, ok := errors.AsType[*OlderNodesError](err); !ok || !slices.Equal(named.Nodes, older) {
		t.Errorf("%v, want an error that names %v", err, older)
	}
	if r.Set().Find(ID{Limit: "api"}) != nil || r.Digest() != before {
		t.Error("the limit was made")
	}
	older = nil
	if err := r.PutLimit("", "api", []byte(`{"rate":"1/s"}`)); err != nil {
		t.Errorf("with all nodes upgraded: %v", err)
	}
}

// A changed limits file that some members do not understand is taken over once they are upgraded and it is
// saved again.
func TestFileForNewerNodes(t *testing.T) {
	older := []string{"node-1"}
	r := NewRegistry(RegistryConfig{Node: "a", Older: func(int) []string { return older }})
	file := parse(t, "limits: [{name: api, rate: 1/s}]")
	r.Reload(file)
	if r.Set().Find(ID{Limit: "api"}) != nil {
		t.Error("the file counts although a member does not understand it")
	}
	older = nil
	r.Reload(file)
	if r.Set().Find(ID{Limit: "api"}) == nil {
		t.Error("the file does not count after the upgrade")
	}
}

// An edit names the token with which it was made once all nodes know such a name. An older node that joins later
// drops the name and sends the edit back without it. All nodes then agree on the shorter copy.
func TestEditsNameTheirAuthor(t *testing.T) {
	older := []string{"old"}
	n := &testNode{}
	n.Registry = NewRegistry(RegistryConfig{
		Node: "a", Tell: func(m [][]byte) { n.told = append(n.told, m...) }, Older: func(version int) []string {
			if version < protocol.EditAuthors {
				return nil
			}
			return older
		},
	})
	by := func(limit string) string { return n.Set().Find(ID{Limit: limit}).By }
	must(t, n.PutLimit("billing", "first", []byte(`{"rate":"1/s"}`)))
	if got := by("first"); got != "" {
		t.Errorf("beside an old node, the edit names %q", got)
	}
	older = nil
	must(t, n.PutLimit("billing", "second", []byte(`{"rate":"1/s"}`)))
	must(t, n.PutLimit(strings.Repeat("ü", 100), "third", []byte(`{"rate":"1/s"}`)))
	if second, third := by("second"), by("third"); second != "billing" || third != strings.Repeat("ü", 32) {
		t.Errorf("the edits name %q and %q", second, third)
	}
	b := newNode(t, "b", "limits: []")
	b.hear(t, n)
	if b.Digest() != n.Digest() || b.Set().Find(ID{Limit: "second"}).By != "billing" {
		t.Errorf("the other node has %+v", b.Set().Find(ID{Limit: "second"}))
	}
	for _, m := range slices.Clone(n.told) {
		without := bytes.ReplaceAll(m, []byte(`,"by":"billing"`), nil)
		for _, node := range []*testNode{n, b} {
			if _, err := node.Merge(without); err != nil {
				t.Fatal(err)
			}
			if _, err := node.Merge(m); err != nil { // the longer copy arrives again
				t.Fatal(err)
			}
		}
	}
	if b.Digest() != n.Digest() || by("second") != "" {
		t.Errorf("after the old node, the nodes have %q and %q", by("second"), b.Set().Find(ID{Limit: "second"}).By)
	}
}

func TestRequirementFollowsTheLimitsInForce(t *testing.T) {
	required, oldest := protocol.Rates, math.MaxInt
	r := NewRegistry(RegistryConfig{Node: "a", Require: func(v int) { required = v }, Older: func(v int) []string {
		if v > oldest {
			return []string{"old"}
		}
		return nil
	}})
	want := func(step string, version int) {
		t.Helper()
		if required != version || r.Set().Needs() != version {
			t.Errorf("%s: version %d is required and %d needed, want %d", step, required, r.Set().Needs(), version)
		}
	}
	must(t, r.PutLimit("", "api", []byte(`{"quota":"5/day"}`)))
	want("a quota", protocol.Quotas)
	must(t, r.Delete("", ID{Limit: "api"}))
	want("deleted", protocol.Rates)
	must(t, r.PutLimit("", "api", []byte(`{"unlimited":true,"overrides":[{"key":"k","quota":"5/day"}]}`)))
	want("an override with a quota", protocol.Quotas)
	if own, other := r.Set().Resolve("api", "k").Needs, r.Set().Resolve("api", "j").Needs; own != protocol.Quotas || other != 0 {
		t.Errorf("the override needs %d and the limit %d", own, other)
	}
	r.Reload(parse(t, "limits: [{name: api, rate: 1/s}]"))
	want("the override is not in force", protocol.Rates)
	oldest = protocol.Rates
	if sent := string(bytes.Join(r.Messages(), nil)); strings.Contains(sent, "quota") || !strings.Contains(sent, "1/s") {
		t.Errorf("an older node is sent %s", sent)
	}
	if _, ok := errors.AsType[*OlderNodesError](r.PutLimit("", "api", []byte(`{"unlimited":true}`))); !ok {
		t.Error("the override came back into force beside an older node")
	}
}

// v0.2.0, the first release with journals, drops the fields that it does not know. The rest of an entry must not
// deny everything.
func TestOlderReadersAllowSomething(t *testing.T) {
	limitWith := map[string]string{
		"Secret": "{name: a, quota: 5/day, secret: true, overrides: [{key: k, quota: 9/day}]}",
		"Window": "{name: a, window: 5/15m, lockout: 1h, overrides: [{key: k, window: 1000/1ms}, {key: j, window: 1/36500d}]}",
		"Extras": `{name: a, quota: 5/month, plans: {pro: {quota: 9/month}}, anchor_day: 1, keep_usage: 7d, overrides: [
			{key: k, plan: pro}, {key: j, anchor_day: 17}, {key: i, quota: 7/month, expires: 2200-01-01}]},
			{name: b, rate: 5/s, max_pause: 1m, colocate_with: a}`,
	}
	for name, since := range termVersions {
		if since <= protocol.Quotas {
			continue
		}
		used := false
		var stored message
		for e := range parse(t, "limits: ["+limitWith[name]+"]").Entries() {
			stored.Edits = append(stored.Edits, *e)
		}
		must(t, json.Unmarshal(new(Set).encode(stored), &stored))
		for _, e := range stored.Edits {
			old := e.Terms
			fields := reflect.ValueOf(&old).Elem()
			used = used || !fields.FieldByName(name).IsZero()
			for unknown, since := range termVersions {
				if since > protocol.Quotas {
					fields.FieldByName(unknown).SetZero()
				}
			}
			if l, err := old.parseLimit(&old); err != nil || l.Burst() == 0 && !old.Unlimited && !old.Deleted {
				t.Errorf("an older node reads %+v as %+v: %v", e, old, err)
			}
		}
		if !used {
			t.Errorf("Terms.%s has no row", name)
		}
	}
}

func TestEditsOfALaterRelease(t *testing.T) {
	r := newNode(t, "a", "limits: [{name: login, rate: 5/h}]")
	_, err := r.Merge([]byte(`{"edits":[{"limit":"login","leaky":"5/15m","version":9}, {"limit":"login","key":"k","plan":"pro","version":9},
		{"limit":"login","key":"banned","version":9},{"limit":"login","key":"fallback","rate":"7/h","burst":7,"plan":"pro","version":9}]}`))
	must(t, err)
	for key, want := range map[string]int64{"any": 5, "k": 5, "banned": 0, "fallback": 7} {
		if got := r.Set().Resolve("login", key).Limit.Burst(); got != want {
			t.Errorf("%s has a burst of %d, want %d", key, got, want)
		}
	}
}
