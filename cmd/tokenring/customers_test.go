package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/admin"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

// century is a period that does not end during a test.
const century = "876000h"

var planQuotas = map[string]int64{"": 10, "pro": 30, "max": 60}

// A customerModel has all that decides a check of one key. Each edit changes one field.
type customerModel struct {
	key    string
	filed  bool // the limits file assigns its plan, and commands do not
	plan   string
	boosts []modelBoost // the first applies; each lasts longer than the one before
	banned bool
	grant  int64
	used   int64
	locked bool
}

type modelBoost struct {
	quota int64
	until time.Time
}

func (m *customerModel) quota() int64 {
	if len(m.boosts) > 0 {
		return m.boosts[0].quota + m.grant
	}
	return planQuotas[m.plan] + m.grant
}

// A customerRun is one history on a whole node with --data.
type customerRun struct {
	*testing.T
	rand      *rand.Rand
	config    embedded.Config
	dir       string
	node      *embedded.Node
	customers []*customerModel
	hasMax    bool // the limits file has that plan
	boosts    int64
}

func succeeds[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r *customerRun) file(withMax bool) *limits.Set {
	plans, overrides := "pro: {quota: 30/"+century+"}", ""
	if withMax {
		plans += ", max: {quota: 60/" + century + "}"
	}
	for _, m := range r.customers {
		if m.filed && m.plan != "" {
			overrides += fmt.Sprintf("{key: %s, plan: %s}, ", m.key, m.plan)
		}
	}
	const text = "limits: [{name: api, quota: 10/" + century + ", keep_usage: 1d, lockout: 100h, plans: {%s}, overrides: [%s]}]"
	return succeeds(limits.Parse(fmt.Appendf(nil, text, plans, overrides), limits.Allow))
}

func (r *customerRun) start() { r.startWith(r.file(r.hasMax)) }

func (r *customerRun) startWith(file *limits.Set) {
	listen := func() net.Listener { return succeeds(net.Listen("tcp", "127.0.0.1:0")) }
	r.config.Ports, r.config.Limits = embedded.Ports{Peer: listen(), Admin: listen()}, file
	r.config.Data = succeeds(datadir.Open(datadir.Config{Path: r.dir, ID: r.config.ID}))
	r.node = succeeds(embedded.Run(r.Context(), r.config))
}

func (r *customerRun) stop() {
	if err := cmp.Or(r.node.Stop(context.Background()), r.config.Data.Close()); err != nil {
		r.Error(err)
	}
}

func (r *customerRun) command(format string, args ...any) (stdout string, ok bool) {
	line := fmt.Sprintf(format, args...)
	code, out, errs := runAt(r.T, r.config.Ports.Admin.Addr().String(), "--admin", strings.Fields(line)...)
	if !strings.HasPrefix(line, "key show") {
		r.Logf("%s: %d %s%s", line, code, out, errs)
	}
	return out, code == 0
}

// edit makes one change, by a command or by the request that does the same.
func (r *customerRun) edit(command, method, path, body string) (ok bool) {
	if r.rand.IntN(2) == 0 {
		_, ok = r.command("%s", command)
		return ok
	}
	req := succeeds(http.NewRequest(method, "http://"+r.config.Ports.Admin.Addr().String()+path, strings.NewReader(body)))
	req.Close = true
	resp := succeeds(http.DefaultClient.Do(req))
	defer resp.Body.Close()
	r.Logf("%s %s %s: %s", method, path, body, succeeds(io.ReadAll(resp.Body)))
	return resp.StatusCode == http.StatusOK
}

func (r *customerRun) must(ok bool) {
	if r.Helper(); !ok {
		r.Fatal("the last edit has failed")
	}
}

func (r *customerRun) editKey(m *customerModel, verb, method, route, amount string) {
	body := ""
	if method == "PUT" && amount != "" {
		body = `{"amount":` + amount + `}`
	}
	r.must(r.edit(fmt.Sprint("key ", verb, " api ", m.key, " ", amount), method, "/v1/keys/api"+route+"?key="+m.key, body))
}

// boost gives a key a quota that no other boost has had.
func (r *customerRun) boost(m *customerModel, until time.Time) (b modelBoost, ok bool) {
	r.boosts++
	b = modelBoost{100 + r.boosts, until}
	quota, expires := fmt.Sprint(b.quota, "/", century), until.Format(time.RFC3339Nano)
	return b, r.edit(fmt.Sprintf("limits set api --key %s --quota %s --expires %s", m.key, quota, expires),
		"PATCH", "/v1/limits/api/overrides?key="+m.key, fmt.Sprintf(`{"quota":%q,"expires":%q}`, quota, expires))
}

// briefly sets a boost or a ban that expires within this step, and must leave everything as it was. On a busy machine it may
// expire before it is set or seen.
func (r *customerRun) briefly(m *customerModel) {
	until, during := time.Now().Add(100*time.Millisecond), *m
	var ok bool
	if r.rand.IntN(2) == 0 {
		var b modelBoost
		b, ok = r.boost(m, until)
		during.boosts = []modelBoost{b}
	} else {
		_, err := r.node.Limits().PutLayer("", limits.Ban, limits.ID{Limit: "api", Key: m.key}, 0, until)
		ok, during.banned = err == nil, true
	}
	if wrong := r.compare(&during); time.Now().Before(until) && (!ok || wrong != nil) {
		r.Fatalf("before the expiry: set %t, %v", ok, wrong)
	}
	time.Sleep(time.Until(until))
	if r.rand.IntN(2) == 0 {
		r.node.Limits().Expire()
	}
}

func (r *customerRun) assign(m *customerModel) {
	plan := []string{"pro", "max"}[r.rand.IntN(2)]
	switch {
	case m.filed:
		m.plan = []string{"", "pro"}[r.rand.IntN(2)]
		r.Logf("the file gives %s the plan %q", m.key, m.plan)
		r.must(r.node.Limits().TryReload(r.file(r.hasMax)) == nil)
	case plan == "max" && !r.hasMax:
	default:
		r.must(r.edit("limits set api --key "+m.key+" --plan "+plan, "PATCH", "/v1/limits/api/overrides?key="+m.key, `{"plan":"`+plan+`"}`))
		m.plan = plan
	}
}

func (r *customerRun) take(m *customerModel) {
	cost := 1 + r.rand.Int64N(9)
	a := succeeds(r.node.Client().Check(r.Context(), client.Check{Limit: "api", Key: m.key, Cost: cost}))
	allowed := !m.banned && !m.locked && m.used+cost <= m.quota()
	if r.Logf("take %d of %s", cost, m.key); a.Allowed != allowed || a.Banned != m.banned || a.Degraded {
		r.Fatalf("%+v, expected %+v", a, m)
	}
	if allowed {
		m.used += cost
		r.compareReport(m)
	}
	m.locked = m.locked || !allowed && !m.banned
}

func (r *customerRun) step() {
	m := r.customers[r.rand.IntN(len(r.customers))]
	switch n := r.rand.IntN(100); {
	case n < 30:
		r.take(m)
	case n < 42:
		r.assign(m)
	case n < 54:
		b, ok := r.boost(m, time.Date(2100+r.rand.IntN(4), 1, 1, 0, 0, 0, 0, time.UTC))
		r.must(ok)
		m.boosts = append([]modelBoost{b}, slices.DeleteFunc(m.boosts, func(old modelBoost) bool { return !old.until.After(b.until) })...)
	case n < 60:
		_, ok := r.command("limits rm api --key %s --temporary", m.key)
		r.must(ok == (len(m.boosts) > 0))
		m.boosts = nil
	case n < 63 && !m.filed:
		ok := r.edit("limits rm api --key "+m.key, "DELETE", "/v1/limits/api/overrides?key="+m.key, "")
		r.must(ok == (m.plan != "" || len(m.boosts) > 0))
		m.plan, m.boosts = "", nil
	case n < 68:
		r.editKey(m, "ban", "PUT", "/ban", "")
		m.banned = true
	case n < 76:
		r.editKey(m, "unban", "DELETE", "/ban", "")
		m.banned = false
	case n < 80:
		m.grant = 1 + r.rand.Int64N(20)
		r.editKey(m, "grant", "PUT", "/grant", fmt.Sprint(m.grant))
		r.compareReport(m)
	case n < 82:
		r.editKey(m, "grant", "DELETE", "/grant", "0")
		m.grant = 0
	case n < 86:
		r.editKey(m, "unlock", "DELETE", "/lock", "")
		m.locked = false
	case n < 88:
		r.editKey(m, "reset", "DELETE", "", "")
		m.locked, m.used = false, 0
	case n < 90:
		verb := []string{"reset --yes", "unlock"}[n%2]
		r.must(r.edit("key "+verb+" api --all", "DELETE", "/v1/keys/api"+[]string{"", "/lock"}[n%2]+"?all=true", ""))
		for _, m := range r.customers {
			m.locked, m.used = false, m.used*int64(n%2)
		}
	case n < 94:
		r.briefly(m)
	case n < 98:
		inUse := slices.ContainsFunc(r.customers, func(m *customerModel) bool { return m.plan == "max" })
		err := r.node.Limits().TryReload(r.file(!r.hasMax))
		if r.Logf("the file has max: %t: %v", !r.hasMax, err); err == nil {
			r.hasMax = !r.hasMax
		}
		r.must((err != nil) == inUse)
	default:
		r.Log("restart")
		r.stop()
		r.start()
	}
}

// compare returns an error if key show differs from the model. It names a plan that does not exist, since the model has no memory of
// an earlier one.
func (r *customerRun) compare(m *customerModel) error {
	var k adminapi.KeyState
	out, _ := r.command("key show api %s --plan none -o json", m.key)
	if err := json.Unmarshal([]byte(out), &k); err != nil || k.Burst != m.quota() || *k.Used != m.used || k.Locked != m.locked || k.Banned != m.banned {
		return fmt.Errorf("key show has %s, expected a quota of %d by %+v", out, m.quota(), m)
	}
	return nil
}

// compareReport follows an operation that has recorded the quota of a key.
func (r *customerRun) compareReport(m *customerModel) {
	var page admin.UsagePage
	out, _ := r.command("usage api -o json")
	used, want := map[string]int64{}, map[string]int64{}
	if err := page.Parse([]byte(out)); err != nil {
		r.Fatal(err)
	}
	for _, row := range page.Usage {
		used[row.Key] = row.Used
		remembers := m.plan == "" && row.Plan != "" // a grant does not end a plan that an override has named before
		if row.Key == m.key && !remembers && (row.Quota != max(m.quota(), m.used) || row.Overage != 0 || m.boosts == nil && row.Plan != m.plan) {
			r.Fatalf("the report has %+v, expected %+v", row, m)
		}
	}
	for _, m := range r.customers {
		if m.used > 0 {
			want[m.key] = m.used
		}
	}
	if !maps.Equal(used, want) {
		r.Fatalf("the report has %v, expected %v", used, want)
	}
}

// I15: after any commands, requests, reloads, restarts and expiries, each key has what the edits that name it have given it.
func TestEditsChangeOnlyWhatTheyName(t *testing.T) {
	long.Only(t)
	alloc.SkipUnderRace(t)
	for seed := range testseed.Count(t, testseed.Size(t, "SEEDS", 3)) {
		for _, backend := range []string{embedded.BackendCluster, embedded.BackendRedis} {
			t.Run(fmt.Sprint(backend, "/", seed), func(t *testing.T) {
				r := &customerRun{T: t, rand: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), hasMax: true, config: embedded.Config{
					ID: "a", Gossip: "127.0.0.1:0", Backend: backend, ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
				}}
				if backend == embedded.BackendRedis {
					r.config.RedisURL = redistest.Start(t).URL()
				}
				r.customers = []*customerModel{{key: "a"}, {key: "b"}, {key: "filed", filed: true, plan: "pro"}}
				r.start()
				defer r.stop()
				for range 150 {
					r.step()
					for _, m := range r.customers {
						if err := r.compare(m); err != nil {
							t.Fatal(err)
						}
					}
				}
			})
		}
	}
}
