package limits

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
)

const customers = `limits:
- {name: api, quota: 1000/month, anchor_day: 1, plans: {pro: {quota: 100k/month}}, overrides: [{key: vip, quota: 5000/month}]}`

var acme = ID{"api", "acme"}

// An isolatedNode has not reached its cluster until it joins.
type isolatedNode struct {
	*testNode
	joined bool
	log    strings.Builder
}

func newIsolatedNode(t *testing.T, id string) *isolatedNode {
	n := &isolatedNode{testNode: newNode(t, id, customers)}
	n.config.Isolated = func() bool { return !n.joined }
	n.config.Logger = slog.New(slog.NewTextHandler(&n.log, nil))
	return n
}

// join lets the cluster hear of the provisional edits first, which is the worse order.
func (n *isolatedNode) join(t *testing.T, cluster *testNode) {
	t.Helper()
	n.joined = true
	cluster.hear(t, n.testNode)
	n.hear(t, cluster)
	cluster.hear(t, n.testNode)
	if n.Digest() != cluster.Digest() {
		t.Errorf("the nodes differ:\n%s\n%s", inForce(n.Set()), inForce(cluster.Set()))
	}
}

// activeAt returns all limits, overrides, bans and grants.
func inForce(s *Set) string {
	var lines []string
	for _, e := range slices.Concat(slices.Collect(s.Entries()), s.Layers("api", Ban), s.Layers("api", Grant)) {
		lines = append(lines, e.Limit+" "+e.Key+": "+e.Describe())
	}
	return strings.Join(lines, "\n")
}

type command func(*Registry) error

func patch(body string) command {
	return func(r *Registry) error { return r.PatchOverride("", acme, []byte(body)) }
}

func putLimit(body string) command {
	return func(r *Registry) error { return r.PutLimit("", "api", []byte(body)) }
}

func apply(file string) command {
	return func(r *Registry) error { return r.Apply("", []byte(file), true) }
}

func remove(id ID) command { return func(r *Registry) error { return r.Delete("", id) } }

func putLayer(kind string, tokens int64, d time.Duration) command {
	return func(r *Registry) error {
		_, err := r.PutLayer("", kind, acme, tokens, time.Now().Add(d))
		return err
	}
}

func TestProvisionalEdits(t *testing.T) {
	pro := patch(`{"plan":"pro"}`)
	unban := func(r *Registry) error { _, err := r.DeleteLayer("", Ban, acme); return err }
	reload := func(r *Registry) error { return r.TryReload(parse(t, strings.Replace(customers, "1000/", "2000/", 1))) }
	for name, c := range map[string]struct {
		ofCluster command
		isolated  []command
	}{
		"patch": {pro, []command{patch(`{"anchor_day":17}`)}},
		"put":   {pro, []command{func(r *Registry) error { return r.PutOverride("", acme, []byte(`{"quota":"5/month"}`)) }}},
		"delete an override": {
			func(r *Registry) error { return r.PatchOverride("", ID{"api", "vip"}, []byte(`{"plan":"pro"}`)) },
			[]command{remove(ID{"api", "vip"})},
		},
		"put a limit":          {putLimit(`{"quota":"7/month","shadow":true}`), []command{putLimit(`{"quota":"9/month"}`)}},
		"reload":               {putLimit(`{"quota":"7/month","shadow":true}`), []command{reload}},
		"shorter ban":          {putLayer(Ban, 0, 24*time.Hour), []command{putLayer(Ban, 0, time.Hour)}},
		"ban and unban":        {putLayer(Ban, 0, 24*time.Hour), []command{putLayer(Ban, 0, time.Hour), unban}},
		"smaller grant":        {putLayer(Grant, 500, time.Hour), []command{putLayer(Grant, 5, time.Hour)}},
		"drop a plan in use":   {pro, []command{putLimit(`{"quota":"9/month"}`), putLimit(`{"quota":"8/month"}`)}},
		"apply another kind":   {pro, []command{apply("limits: [{name: api, rate: 1/s}]")}},
		"delete a limit":       {pro, []command{remove(ID{Limit: "api"})}},
		"prune a limit of ban": {putLayer(Ban, 0, time.Hour), []command{apply("limits: []")}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, clusterWasIsolated := range []bool{false, true} {
					cluster := newIsolatedNode(t, "a")
					cluster.joined = !clusterWasIsolated
					must(t, c.ofCluster(cluster.Registry))
					cluster.joined = true
					want := inForce(cluster.Set())

					time.Sleep(10 * time.Second)
					n := newIsolatedNode(t, "b")
					for _, edit := range c.isolated {
						before := inForce(n.Set())
						if must(t, edit(n.Registry)); inForce(n.Set()) == before {
							t.Error("an edit does not apply while the node is isolated")
						}
					}
					n.join(t, cluster.testNode)
					if got := inForce(cluster.Set()); got != want {
						t.Errorf("the cluster has\n%s\nwant\n%s", got, want)
					}
					if !regexp.MustCompile(`level=WARN .* limits=\S+ keys=\d`).MatchString(n.log.String()) {
						t.Errorf("no warning of dropped edits in the log:\n%s", &n.log)
					}

					// The same edits stay if the cluster has nothing against them, as for its first node.
					first, second := newIsolatedNode(t, "c"), newNode(t, "d", customers)
					for _, edit := range c.isolated {
						must(t, edit(first.Registry))
					}
					must(t, second.PutLimit("", "other", []byte(`{"rate":"1/s"}`)))
					want = inForce(first.Set())
					first.join(t, second)
					if got := inForce(second.Set()); !strings.HasPrefix(strings.Replace(got, "\nother : 1/s, burst 1", "", 1), want) {
						t.Errorf("a new cluster has\n%s\nwant\n%s", got, want)
					}
				}
			})
		})
	}
}

func TestAnIsolatedNodeChangesOnlyThePeriodsOfItsOwnQuotas(t *testing.T) {
	n := newIsolatedNode(t, "a")
	must(t, n.PutLimit("", "own", []byte(`{"quota":"5/month"}`)))
	must(t, n.PutLimit("", "own", []byte(`{"quota":"5/day"}`)))
	shorten := apply("limits: [{name: api, quota: 10/5s}]")
	golden.Error(t, "", shorten(n.Registry))
	n.joined = true
	must(t, shorten(n.Registry))
}

func TestProvisionalEditOfALimitStaysBesideOverridesThatFit(t *testing.T) {
	cluster, n := newNode(t, "a", customers), newIsolatedNode(t, "b")
	must(t, patch(`{"plan":"pro"}`)(cluster.Registry))
	must(t, putLimit(`{"quota":"2000/month","plans":{"pro":{"quota":"200k/month"}}}`)(n.Registry))
	n.join(t, cluster)
	if rule, _ := cluster.Set().Resolve("api", "acme").Choose("", 0); rule.Limit.Burst() != 200_000 {
		t.Errorf("the customer has a quota of %d, want that of the edited plan", rule.Limit.Burst())
	}
}

// A node with --data has the edits up to its stop. Its provisional ones replace those, but none that came later.
func TestProvisionalEditsAfterARestartWithData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, n := newNode(t, "a", customers), newIsolatedNode(t, "b")
		must(t, putLayer(Grant, 500, time.Hour)(cluster.Registry))
		n.hear(t, cluster)
		time.Sleep(100 * time.Millisecond)
		must(t, patch(`{"plan":"pro"}`)(cluster.Registry))
		time.Sleep(time.Minute)
		for tokens := range int64(100) {
			must(t, putLayer(Grant, 1+tokens, time.Hour)(n.Registry))
		}
		must(t, patch(`{"anchor_day":17}`)(n.Registry))
		n.join(t, cluster)
		if got := inForce(cluster.Set()); !strings.Contains(got, "grant of 100,") || !strings.Contains(got, "acme: plan pro") {
			t.Errorf("the cluster has\n%s\nwant the last grant and the plan", got)
		}
	})
}
