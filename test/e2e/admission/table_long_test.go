//go:build long

package admission

import (
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/harness"
)

// An operation says how a client requests it, and what the manual promises. It repeats the table of package bucket
// on purpose.
type operation struct {
	cost    int64
	charge  bool
	pauseMS *int64
	kinds   []string // that accept it
	needs   bucket.Permission
	left    int64 // afterwards, from 18
}

// Clients send the same request for take and acquire.
var operations = map[bucket.Op]operation{
	bucket.OpTake:    {cost: 1, kinds: kinds, needs: bucket.AnyClient, left: 17},
	bucket.OpAcquire: {cost: 1, kinds: kinds, needs: bucket.AnyClient, left: 17},
	bucket.OpPeek:    {kinds: kinds, needs: bucket.AnyClient, left: 18},
	bucket.OpCharge:  {cost: 3, charge: true, kinds: []string{"rate", "quota", "window"}, needs: bucket.AnyClient, left: 15},
	bucket.OpRefund:  {cost: -1, kinds: []string{"rate", "quota", "window"}, needs: bucket.TrustedCaller, left: 19},
	bucket.OpReset:   {cost: bucket.Reset, kinds: kinds, needs: bucket.TrustedCaller, left: 20},
	bucket.OpUnlock:  {cost: bucket.Unlock, kinds: kinds, needs: bucket.TrustedCaller, left: 18},
	bucket.OpPause:   {pauseMS: new(hourMS), kinds: []string{"rate", "quota", "window"}, needs: bucket.TrustedCaller, left: 0},
	bucket.OpRenew:   {kinds: []string{"slots"}, needs: bucket.LeaseHolder, left: 18},
	bucket.OpRelease: {kinds: []string{"slots"}, needs: bucket.LeaseHolder, left: 19},
}

// A cell is one combination of the table.
type cell struct {
	op        bucket.Op
	kind      string
	front     frontEnd
	caller    caller
	anonymous bool
	inRedis   bool
}

// exists reports whether the front end can express the request.
func (c cell) exists() bool {
	return !slices.Contains(c.front.lacks, c.op) && (operations[c.op].needs != bucket.LeaseHolder || c.front.lease != nil) &&
		(c.front.pkg != "resp" || c.caller != unidentified) // RESP has no header for a proxy to get wrong
}

func (c cell) admitted() bool {
	switch {
	case c.anonymous:
		return true
	case c.front.name == "gateway":
		return c.caller.addr == unidentified.addr // the only trusted proxy
	}
	return c.caller.token != "" || c.front.pkg == "envoy" && c.caller == trusted
}

func (c cell) applies() bool {
	switch o := operations[c.op]; {
	case !slices.Contains(o.kinds, c.kind), c.op == bucket.OpPause && c.inRedis:
		return false
	case o.needs == bucket.LeaseHolder:
		return true
	case c.op == bucket.OpUnlock, c.op == bucket.OpReset && c.front.name != "CL.THROTTLE":
		return false // only the admin port unlocks or resets the key of a named limit
	default:
		return c.admitted() && (c.caller.trusted || o.needs == bucket.AnyClient && !c.front.namesKeys)
	}
}

func (c cell) run(t *testing.T, operator, s *session) {
	o, counter := operations[c.op], c.front.counter
	counter.inspect(operator, "DELETE", c.kind, s.addr)
	lease := harness.ForgedLease([16]byte{1}, c.kind, s.addr)
	for range 2 {
		lease = cmp.Or(counter.take(operator, call{Limit: c.kind, Key: s.addr, Cost: new(int64(1))}).lease, lease)
	}
	applied, want := false, int64(size-2)
	if o.needs == bucket.LeaseHolder {
		applied = c.front.lease(s, c.op, lease)
	} else {
		applied = c.front.check(s, call{Limit: c.kind, Cost: &o.cost, Charge: o.charge, PauseMS: o.pauseMS}).allowed
	}
	if c.applies() {
		want = o.left
	}
	if left := counter.inspect(operator, "GET", c.kind, s.addr); applied != c.applies() || left != want {
		t.Errorf("%v on %s over %s by %s: applied %t and %d left, want %t and %d", c.op, c.kind, c.front.name, s.name, applied, left, c.applies(), want)
	}
}

// Each operation on each kind of limit, through each front end and from each caller, has its effect or none.
func TestOperations(t *testing.T) {
	requireRows(t)
	for _, anonymous := range []bool{true, false} {
		inBothModes(t, anonymous, func(t *testing.T, nodes []*harness.Node, inRedis bool) {
			operator, cells := connect(t, withKey, nodes[0]), 0
			for _, who := range []caller{untrusted, trusted, withKey, withCheck, unidentified} {
				sessions := connectAll(t, who, nodes)
				for _, front := range frontEnds {
					for _, kind := range front.counter.kinds {
						for _, op := range bucket.Ops() {
							if c := (cell{op, kind, front, who, anonymous, inRedis}); c.exists() {
								cells++
								c.run(t, operator, sessions[cells%len(sessions)])
							}
						}
					}
				}
			}
			t.Logf("%d combinations", cells)
			t.Run("fields", func(t *testing.T) { testFields(t, anonymous, nodes) })
			t.Run("modes", func(t *testing.T) { testModes(t, anonymous, nodes) })
			t.Run("support", func(t *testing.T) { testSupport(t, anonymous, nodes) })
			t.Run("escapes", func(t *testing.T) { testEscapes(t, nodes) })
			t.Run("vendors", func(t *testing.T) { testVendors(t, cell{anonymous: anonymous, inRedis: inRedis}, nodes) })
		})
	}
}

// requireRows fails for an operation without a row, and for a package that can make checks and has no row or
// bypasses package admission.
func requireRows(t *testing.T) {
	for _, op := range bucket.Ops() {
		if _, ok := operations[op]; !ok {
			t.Fatalf("the operation %v has no row", op)
		}
	}
	const module = "github.com/tokenring/tokenring/"
	out, err := exec.Command("go", "list", "-f", `{{.ImportPath}} {{join .Imports " "}}`, module+"transport/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	servesNoClients := []string{
		"admin", "embedded", "internal/admission", "internal/audit", "internal/events", "internal/gateway", "internal/headers", "internal/tracing",
		"internal/traffic", "peer", "request",
	}
	for line := range strings.Lines(strings.ReplaceAll(string(out), module, "")) {
		imports := strings.Fields(line)
		pkg, admits := strings.TrimPrefix(imports[0], "transport/"), slices.Contains(imports, "transport/internal/admission")
		if slices.Contains(servesNoClients, pkg) || !admits && !slices.Contains(imports, "node") {
			continue
		}
		// A visitor of the proxy chooses no operation, limit or field. TestEachKindAllowsTwentyOfAHundred is its row.
		hasRow := pkg == "internal/proxy" || slices.ContainsFunc(frontEnds, func(f frontEnd) bool { return f.pkg == pkg })
		if !admits || !hasRow {
			t.Errorf("the front end %s must use package admission and have a row", pkg)
		}
	}
}

func TestTwentyOfAHundred(t *testing.T) {
	inBothModes(t, true, func(t *testing.T, nodes []*harness.Node, _ bool) {
		for i, front := range frontEnds {
			sessions := connectAll(t, caller{addr: fmt.Sprint("127.0.1.", i+1), token: keyToken}, nodes)
			for _, kind := range front.counter.kinds {
				var allowed atomic.Int64
				var calls sync.WaitGroup
				for i := range 100 {
					calls.Go(func() {
						if front.check(sessions[i%len(sessions)], call{Limit: kind, Cost: new(int64(1))}).allowed {
							allowed.Add(1)
						}
					})
				}
				if calls.Wait(); allowed.Load() != size {
					t.Errorf("%s over %s allowed %d of 100, want %d", kind, front.name, allowed.Load(), size)
				}
			}
		}
	})
}
