package resp

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// Each script has the same answers as one pipeline and one command after another.
func TestCommands(t *testing.T) {
	long := strings.Repeat("k", 40_000)
	for name, script := range map[string][]string{
		"keys": {
			"TTL a -> -2", "cl.throttle a 4 2 1 3 -> [0 5 2 -1 2]", "PTTL a -> 1500", "TTL a -> 2", "EXISTS a b a -> 2",
			"DEL a b a -> 1", "PTTL a -> -2", "CL.THROTTLE a 4 2 1 -> [0 5 4 -1 1]", "UNLINK a -> 1", "EXISTS a -> 0",
		},
		"keys are bytes": {
			"CL.THROTTLE \xff\r\n 0 1 1 -> [0 1 0 -1 1]", "CL.THROTTLE \xfe\r\n 0 1 1 -> [0 1 0 -1 1]", "CL.THROTTLE  0 1 1 -> [0 1 0 -1 1]",
			"CL.THROTTLE " + long + " 0 1 1 -> [0 1 0 -1 1]", "EXISTS " + long + "x -> 0", "EXISTS \xff\r\n  " + long + " -> 3",
		},
		"large and small figures": {
			"CL.THROTTLE a 4 1 1 9223372036854775807 -> [1 5 5 -1 0]", "CL.THROTTLE a 4 1 1 -9223372036854775808 -> [0 5 5 -1 0]",
			"CL.THROTTLE b 9999999999 1000000 1 1000000000 -> [0 10000000000 9000000000 -1 1000]",
			"CL.THROTTLE b 9999999999 1000000 1 1000000001 -> -ERR quantity is 1000000001: expected…",
			"CL.THROTTLE c 0 1 2207520000 -> [0 1 0 -1 2207520000]", "CL.THROTTLE d 9 2000 1 -> [0 10 9 -1 0]",
		},
		"wrong figures": {
			"CL.THROTTLE a -1 1 1 -> -ERR max_burst is -1: expected 0 to…", "CL.THROTTLE a 9223372036854775807 1 1 -> -ERR max_burst is…",
			"CL.THROTTLE a 1 -1 1 -> -ERR count is -1…", "CL.THROTTLE a 1 1000000001 1 -> -ERR count is…", "CL.THROTTLE a 1 1 0 -> -ERR zero rates…",
			"CL.THROTTLE a 1 1 9223372036854775807 -> -ERR period is…", "CL.THROTTLE a 1 1 1 1.5 -> -ERR quantity is not an integer…",
			"NO\r\n+OK -> -ERR unknown command 'NO  +OK'…", "EXISTS a -> 0",
		},
		"named limits": {
			"TOKENRING.CHECK api a -> [0 3 2 -1 1]", "TOKENRING.CHECK api a 3 -> [1 3 2 1 1]", "TOKENRING.CHECK api a -1 -> [0 3 3 -1 0]",
			"TOKENRING.CHECK nope a -> -ERR limit \"nope\" is not defined", "TOKENRING.CHECK api a x -> -ERR cost is not an integer…",
			"TOKENRING.CHECK  a -> -ERR limit is \"\":…", "TOKENRING.CHECK api,daily a -> -ERR limit is…",
			"TOKENRING.CHECK daily a 2 -> [0 2 0 -1 86400]", "TOKENRING.CHECK daily a -> [1 2 0 86400 86400]",
			"TOKENRING.CHECK reports a -> [0 1 0 -1 60]", "TOKENRING.CHECK reports a 1 withlease -> [1 1 0 60 60 $-1]",
			"TOKENRING.CHECK free a -> [0 -1 -1 -1 0]", "TOKENRING.CHECK once a -> [0 1 0 -1 -1]", "TOKENRING.RELEASE x -> 0",
		},
		"plans": {
			"TOKENRING.CHECK saas a 2 -> [0 2 0 -1 2678400]", "TOKENRING.CHECK saas a -> [1 2 0 …]", "TOKENRING.CHECK saas a PLAN pro -> [0 5 2 -1 2678400]",
			"TOKENRING.CHECK saas a 2 withlease plan pro -> [0 5 0 -1 2678400 $-1]", "TOKENRING.CHECK saas a PLAN pro WITHLEASE -> [1 5 0 … $-1]",
			"TOKENRING.CHECK saas b PLAN PRO -> [0 2 1 …]", "TOKENRING.CHECK saas b PLAN  -> [0 2 0 …]", "TOKENRING.CHECK saas b PLAN withlease -> [0 -1 -1 -1 0]",
			"TOKENRING.CHECK saas c 1 PLAN pro ANCHOR_DAY 17 WITHLEASE -> [0 5 4 -1 1382400 $-1]", "TOKENRING.CHECK saas c anchor_day 2 -> [0 2 0 -1 1382400]",
		},
		"wrong options": {
			"TOKENRING.CHECK saas a PLAN -> -ERR syntax error at \"PLAN\": expected TOKENRING.CHECK limit key [cost] [PLAN name]…",
			"TOKENRING.CHECK saas a PLAN pro 2 -> -ERR syntax error at \"2\"…", "TOKENRING.CHECK saas a PLAN pro PLAN pro -> -ERR syntax error at \"PLAN\"…",
			"TOKENRING.CHECK saas a ANCHOR_DAY 1 ANCHOR_DAY 1 -> -ERR syntax error…", "TOKENRING.CHECK saas a 1 ANCHOR_DAY -> -ERR syntax error…",
			"TOKENRING.CHECK saas a WITHLEASE WITHLEASE -> -ERR syntax error…", "TOKENRING.CHECK saas a 1 TIER pro -> -ERR syntax error at \"TIER\"…",
			"TOKENRING.CHECK saas a ANCHOR_DAY x -> -ERR anchor_day is not an integer…", "TOKENRING.CHECK saas a ANCHOR_DAY 0 -> -ERR anchor_day: …",
			"TOKENRING.CHECK saas a ANCHOR_DAY 32 -> -ERR anchor_day: …", "TOKENRING.CHECK api a ANCHOR_DAY 17 -> -ERR anchor_day: …",
			"TOKENRING.CHECK saas a PLAN \xff -> -ERR plan: …", "TOKENRING.CHECK saas a PLAN " + long + " -> -ERR plan: …",
			"TOKENRING.CHECK saas a 0 -> [0 2 2 -1 …]", "TOKENRING.CHECK api a 0 -> [0 3 3 -1 0]",
		},
		"reservations": {
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 500 -> [0 1 0 -1 1 0]", "TOKENRING.CHECK vendor a 1 max_wait_ms 500 -> [0 1 0 -1 1 250]",
			"TOKENRING.CHECK vendor a -> [1 1 0 1 1]", "TOKENRING.CHECK vendor a MAX_WAIT_MS 499 -> [1 1 0 1 1 0]",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 0 -> [1 1 0 1 1 0]", "TOKENRING.CHECK vendor a MAX_WAIT_MS 500 -> [0 1 0 -1 1 500]",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 9000 -> [0 1 0 -1 1 750]", "TOKENRING.CHECK vendor a MAX_WAIT_MS 9223372036854775807 -> [0 1 0 -1 2 1000]",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 9000 -> [1 1 0 2 2 0]", "TOKENRING.CHECK vendor b 2 MAX_WAIT_MS 9000 -> [1 1 1 -1 0 0]",
			"TOKENRING.CHECK vendor b PLAN pro -> [0 1 0 -1 1]", "TOKENRING.CHECK vendor b MAX_WAIT_MS 500 PLAN pro -> [0 1 0 -1 1 100]",
			"TOKENRING.CHECK api a 3 -> [0 3 0 -1 3]", "TOKENRING.CHECK api a MAX_WAIT_MS 9000 -> [1 3 0 1 3 0]",
			"TOKENRING.CHECK free a MAX_WAIT_MS 9000 -> [0 -1 -1 -1 0 0]",
		},
		"dry runs": {
			"TOKENRING.CHECK api a 3 DRY_RUN -> [0 3 3 -1 0]", "TOKENRING.CHECK api a 4 dry_run -> [1 3 3 -1 0]", "TOKENRING.CHECK api a 3 -> [0 3 0 -1 3]",
			"TOKENRING.CHECK api a 2 DRY_RUN -> [1 3 0 2 3]", "TOKENRING.CHECK api a 0 DRY_RUN -> [0 3 0 -1 3]",
			"TOKENRING.CHECK daily a 2 DRY_RUN -> [0 2 2 -1 …]", "TOKENRING.CHECK daily a 2 -> [0 2 0 …]", "TOKENRING.CHECK daily a DRY_RUN -> [1 2 0 86400 86400]",
			"TOKENRING.CHECK reports a DRY_RUN WITHLEASE -> [0 1 1 -1 0 $-1]", "TOKENRING.CHECK reports a -> [0 1 0 -1 60]",
			"TOKENRING.CHECK reports a DRY_RUN -> [1 1 0 60 60]", "TOKENRING.CHECK vendor a -> [0 1 0 -1 1]",
			"TOKENRING.CHECK vendor a DRY_RUN MAX_WAIT_MS 500 -> [0 1 0 -1 1 250]", "TOKENRING.CHECK vendor a MAX_WAIT_MS 500 -> [0 1 0 -1 1 250]",
		},
		"windows": {
			"TOKENRING.CHECK hits a WITHLEASE -> [0 2 1 -1 60 $-1]", "TOKENRING.CHECK hits a 2 -> [1 2 1 60 60]", "TOKENRING.CHECK hits a 3 -> [1 2 1 -1 60]",
			"TOKENRING.CHECK hits a DRY_RUN -> [0 2 1 -1 60]", "TOKENRING.CHECK hits a -> [0 2 0 -1 60]", "TOKENRING.CHECK hits a WITHLOCKED -> [1 2 0 60 60 0]",
			"TOKENRING.CHECK hits a -1 -> [0 2 1 -1 60]",
		},
		"lockouts": {
			"TOKENRING.CHECK login a 2 WITHLOCKED -> [0 2 0 -1 60 0]", "TOKENRING.CHECK login a DRY_RUN WITHLOCKED -> [1 2 0 300 60 0]",
			"TOKENRING.CHECK login a withlocked -> [1 2 0 300 300 1]", "TOKENRING.CHECK login a -> [1 2 0 300 300]",
			"TOKENRING.CHECK login a 0 WITHLOCKED -> [0 2 0 -1 300 1]", "TOKENRING.CHECK login a -2 WITHLOCKED -> [0 2 0 -1 300 1]",
			"EXISTS a -> 0", "DEL a -> 0", "TOKENRING.CHECK login a DRY_RUN WITHLOCKED -> [1 2 0 300 300 1]",
			"TOKENRING.CHECK login b WITHLOCKED -> [0 2 1 -1 60 0]",
		},
		"the order of added values": {
			"TOKENRING.CHECK pin a -> [0 1 0 -1 1]", "TOKENRING.CHECK pin a WITHLOCKED MAX_WAIT_MS 1000 WITHLEASE -> [0 1 0 -1 2 $-1 1000 0]",
			"TOKENRING.CHECK pin a MAX_WAIT_MS 1000 WITHLOCKED -> [1 1 0 300 300 0 1]",
			"TOKENRING.CHECK saas a 1 PLAN pro ANCHOR_DAY 17 MAX_WAIT_MS 0 DRY_RUN WITHLEASE WITHLOCKED -> [0 5 5 -1 … $-1 0 0]",
		},
		"wrong waits and dry runs": {
			"TOKENRING.CHECK vendor a MAX_WAIT_MS -> -ERR syntax error at \"MAX_WAIT_MS\": expected…[MAX_WAIT_MS milliseconds] [DRY_RUN]…",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 1s -> -ERR max_wait_ms is not an integer…expected milliseconds…",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS -1 -> -ERR max_wait_ms: -1 is negative…", "TOKENRING.CHECK vendor a -1 MAX_WAIT_MS 1 -> -ERR max_wait_ms: …",
			"TOKENRING.CHECK vendor a MAX_WAIT_MS 1 MAX_WAIT_MS 1 -> -ERR syntax error…", "TOKENRING.CHECK vendor a DRY_RUN DRY_RUN -> -ERR syntax error…",
			"TOKENRING.CHECK vendor a DRY_RUN false -> -ERR syntax error at \"false\"…", "TOKENRING.CHECK vendor a WITHLOCKED WITHLOCKED -> -ERR syntax error…",
			"TOKENRING.CHECK daily a MAX_WAIT_MS 1 -> -ERR max_wait_ms: …", "TOKENRING.CHECK hits a MAX_WAIT_MS 1 -> -ERR max_wait_ms: …",
			"TOKENRING.CHECK reports a MAX_WAIT_MS 1 -> -ERR max_wait_ms: …", "TOKENRING.CHECK hits a -1 DRY_RUN -> -ERR dry_run: …",
			"CL.THROTTLE a 1 1 1 DRY_RUN -> -ERR quantity is not an integer…", "CL.THROTTLE a 1 1 1 MAX_WAIT_MS 1 -> -ERR wrong number of arguments…",
			"TOKENRING.CHECK vendor a 0 -> [0 1 1 -1 0]", "TOKENRING.CHECK daily a 0 -> [0 2 2 …]", "TOKENRING.CHECK hits a 0 -> [0 2 2 -1 0]",
			"TOKENRING.CHECK reports a 0 -> [0 1 1 -1 0]", "EXISTS a -> 0",
		},
		"reservations and lockouts in a transaction": {
			"HELLO 3 -> {…}", "MULTI -> +OK", "TOKENRING.CHECK pin a -> +QUEUED", "TOKENRING.CHECK pin a MAX_WAIT_MS 1000 WITHLEASE -> +QUEUED",
			"TOKENRING.CHECK hits a MAX_WAIT_MS 1 -> +QUEUED", "TOKENRING.CHECK pin a DRY_RUN WITHLOCKED -> +QUEUED", "TOKENRING.CHECK pin a WITHLOCKED -> +QUEUED",
			"EXEC -> [[0 1 0 -1 1] [0 1 0 -1 2 _ 1000] -ERR max_wait_ms: … [1 1 0 300 2 0] [1 1 0 300 300 1]]",
		},
		"databases": {
			"CL.THROTTLE a 0 1 1 -> [0 1 0 -1 1]", "SELECT 15 -> +OK", "EXISTS a -> 0", "SELECT 16 -> -ERR DB index is out of range…",
			"RESET -> +RESET", "EXISTS a -> 1",
		},
		"transactions": {
			"MULTI -> +OK", "CL.THROTTLE a 0 1 1 -> +QUEUED", "CL.THROTTLE a x 1 1 -> +QUEUED", "MULTI -> -ERR MULTI calls can not be nested",
			"TTL a -> +QUEUED", "EXEC -> [[0 1 0 -1 1] -ERR max_burst… 1]", "EXEC -> -ERR EXEC without MULTI",
			"MULTI -> +OK", "DEL a -> +QUEUED", "DISCARD -> +OK", "MULTI -> +OK", "DEL a -> +QUEUED", "GET a -> -ERR unknown…", "EXEC -> -EXECABORT…",
			"MULTI -> +OK", "DEL a -> +QUEUED", "EXEC x -> -EXECABORT…", "EXISTS a -> 1",
		},
		"a transaction that is too large": slices.Concat([]string{"MULTI -> +OK"}, slices.Repeat([]string{"TTL " + long + " -> +QUEUED"}, 26),
			[]string{"TTL " + long + " -> -ERR …1048576…", "EXEC -> -EXECABORT…"}),
		"sessions": {
			"CLIENT GETNAME -> $-1", "HELLO -> ['server' 'redis' … 'proto' 2 …]", "HELLO 3 AUTH default any -> {…}", "CLIENT GETNAME -> _",
			"HELLO 2 SETNAME -> -ERR Syntax error…", "HELLO x -> -ERR Protocol version…", "HELLO 3 SETNAME x -> {…}", "CLIENT GETNAME -> 'x'",
			"AUTH any -> -ERR AUTH <password> called without…--tokens", "CLIENT TRACKING ON -> -ERR unknown subcommand…",
			"ECHO a -> 'a'", "RESET -> +RESET", "CLIENT GETNAME -> $-1", "QUIT -> +OK", "PING -> EOF",
		},
		"what clients detect": {
			"INFO -> '# Server\r\n…\r\n\r\n# Cluster\r\ncluster_enabled:1\r\n'", "INFO all -> '# Server\r\n…# Cluster\r\n…'", "INFO nope -> ''",
			"INFO replication -> '# Replication\r\nrole:master\r\nconnected_slaves:0\r\n'",
			"INFO cluster Persistence cluster -> '# Persistence\r\nloading:0\r\n\r\n# Cluster\r\ncluster_enabled:1\r\n'",
			"CONFIG GET databases -> ['databases' '16']", "config get timeout data* * -> ['databases' '16']", "CONFIG GET timeout [ -> []",
			"CONFIG GET -> -ERR unknown subcommand…", "CONFIG SET databases 1 -> -ERR unknown subcommand…",
			"HELLO 3 -> {…}", "CONFIG GET databases -> {'databases' '16'}",
		},
		"for cluster clients": {
			"CLUSTER INFO -> 'cluster_state:ok\r\n…_ok:16384\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n…cluster_size:2\r\n…'",
			"COMMAND INFO cl.throttle get -> [['cl.throttle' -1 [+write] 1 1 1 [] [] [] []] $-1]",
			"COMMAND GETKEYS TOKENRING.CHECK api a 2 -> ['a']", "COMMAND GETKEYS del a b -> ['a' 'b']", "COMMAND GETKEYS TTL -> -ERR…",
			"COMMAND GETKEYS TOKENRING.CHECK vendor a MAX_WAIT_MS 500 DRY_RUN WITHLOCKED -> ['a']",
			"COMMAND INFO tokenring.check -> [['tokenring.check' -3 [+write] 2 2 1 [] [] [] []]]",
			"CLUSTER KEYSLOT {foo}:posts -> 12182", "CLUSTER KEYSLOT -> -ERR…KEYSLOT key",
			"CLUSTER SLOTS -> [[0 8191 ['10.0.0.1' 6379 '…']] [8192 16383 ['10.0.0.2' 6379 '…']]]",
			"CLUSTER NODES -> '… 10.0.0.2:6379@0 myself,master - 0 0 1 connected 8192-16383\n'",
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(_ *testing.T, r *rig) { r.dial(trusted).Expect(script...) })
			simulate(t, nil, func(_ *testing.T, r *rig) {
				w := r.dial(trusted)
				for _, line := range script {
					w.Expect(line)
				}
			})
		})
	}
}

func TestErrorMessages(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w := r.dial(trusted)
		golden.Text(t, "empty limit", w.Do("TOKENRING.CHECK  a")[0])
		long := "TTL " + strings.Repeat("k", 40_000)
		w.Expect("MULTI -> +OK")
		w.Expect(slices.Repeat([]string{long + " -> +QUEUED"}, 26)...)
		golden.Text(t, "large transaction", w.Do(long)[0])
	})
}

// The figures change with each call. The answers follow from the time at which the bucket is full, as those of redis-cell.
func TestChangingFigures(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w, random, full := r.dial(trusted), testseed.Rand(t), time.Now()
		seconds := func(d time.Duration) int64 { return (d.Milliseconds() + 999) / 1000 }
		for i := 0; i < 5000 && !t.Failed(); i++ {
			time.Sleep(time.Duration(random.Int64N(3e9)))
			limit, count, period, quantity := 1+random.Int64N(12), 1+random.Int64N(20), 1+random.Int64N(20), random.Int64N(9)-2
			each := time.Duration(period * 1e9 / count)
			room, lacks := each*time.Duration(limit), max(time.Until(full), 0)
			limited, retry := 1, int64(-1)
			if next := lacks + each*time.Duration(quantity); next <= room || quantity <= 0 {
				limited, lacks = 0, max(next, 0)
			} else if quantity <= limit {
				retry = seconds(next - room)
			}
			full = time.Now().Add(lacks)
			w.Expect(fmt.Sprintf("CL.THROTTLE k %d %d %d %d -> [%d %d %d %d %d]",
				limit-1, count, period, quantity, limited, limit, max(room-lacks, 0)/each, retry, seconds(lacks)),
				fmt.Sprintf("EXISTS k -> %d", min(lacks, 1)))
		}
	})
}

// The caller of a reservation sleeps, so a connection that many callers share is never held up.
func TestNodeDoesNotSleep(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w, start := r.dial(trusted), time.Now()
		w.Expect("TOKENRING.CHECK pin a -> [0 …]", "TOKENRING.CHECK pin a MAX_WAIT_MS 1000 -> [0 1 0 -1 2 1000]")
		if took := time.Since(start); took != 0 {
			t.Errorf("the replies took %v", took)
		}
		time.Sleep(1400*time.Millisecond + time.Microsecond)
		w.Expect("TOKENRING.CHECK pin a MAX_WAIT_MS 1000 -> [0 1 0 -1 2 600]") // rounded up
	})
}

func TestLockoutOutlastsTheWindow(t *testing.T) {
	simulate(t, nil, func(_ *testing.T, r *rig) {
		w := r.dial(trusted)
		w.Expect("TOKENRING.CHECK login a 2 -> [0 2 0 -1 60]", "TOKENRING.CHECK login a -> [1 2 0 300 300]")
		time.Sleep(5*time.Minute - time.Nanosecond)
		w.Expect("TOKENRING.CHECK login a WITHLOCKED -> [1 2 0 1 1 1]")
		time.Sleep(time.Nanosecond)
		w.Expect("TOKENRING.CHECK login a WITHLOCKED -> [0 2 1 -1 60 0]")
	})
}

func TestBatches(t *testing.T) {
	simulate(t, nil, func(t *testing.T, r *rig) {
		w := r.dial(trusted)
		w.Do("CL.THROTTLE a 1 1 1", "TOKENRING.CHECK api a", "DEL a", "TTL a", "PING", "MULTI", "TTL a", "TTL b", "EXEC")
		w.Do(slices.Concat([]string{"MULTI"}, slices.Repeat([]string{"TTL a"}, 1200), []string{"EXEC"})...)
		if want := []int{5, 2, 512, 512, 176}; !slices.Equal(r.batches, want) {
			t.Errorf("the batches had %v checks, want %v", r.batches, want)
		}
	})
}

func TestWithoutAHolder(t *testing.T) {
	simulate(t, nil, func(_ *testing.T, r *rig) {
		r.down = true
		r.dial(trusted).Expect("CL.THROTTLE a 4 1 1 -> [0 5 0 -1 0]", "TTL a -> -TRYAGAIN…", "DEL a -> -TRYAGAIN…", "EXISTS a -> -TRYAGAIN…")
		r.dial(trusted).Expect("TOKENRING.CHECK vendor a MAX_WAIT_MS 500 -> [0 1 0 -1 0 0]", "TOKENRING.CHECK vendor a MAX_WAIT_MS 500 -> [0 1 0 -1 0 250]",
			"TOKENRING.CHECK login a DRY_RUN WITHLOCKED -> [0 2 0 -1 0 0]")
	})
}

func TestWhoMayAsk(t *testing.T) {
	simulate(t, nil, func(_ *testing.T, r *rig) {
		const refused = " -> -NOPERM…192.0.2.7 is not in --trusted-callers…"
		r.dial(stranger).Expect("PING -> +PONG", "AUTH default any -> +OK", "CL.THROTTLE a 1 1 1"+refused, "TOKENRING.CHECK api a"+refused,
			"TOKENRING.CHECK saas a PLAN pro ANCHOR_DAY 17"+refused, "TTL a"+refused, "PTTL a"+refused, "EXISTS a"+refused, "UNLINK a"+refused, "MULTI -> +OK", "DEL a"+refused, "EXEC -> -EXECABORT…")
	})
	const keys, checks = "3f9a1c7e5b2d8046e1a7c39b", "8d2e6b0a4c7f1935d8b2e6a0"
	const file = "anonymous: false\ntokens:\n- {name: a, token: " + checks + ", may: [check]}\n"
	tokens, err := identity.ParseTokens([]byte(file + "- {name: b, token: " + keys + ", may: [key]}\n"))
	if err != nil {
		t.Fatal(err)
	}
	_, lacksKey := (&request.Request{Key: new("a")}).Check(identity.Client{Addr: netip.MustParseAddr(stranger), Bearer: true})
	simulate(t, tokens, func(t *testing.T, r *rig) {
		w := r.dial(stranger)
		w.Expect("PING -> -NOAUTH…--tokens…", "HELLO 3 -> -NOAUTH…", "HELLO 3 AUTH default x -> -WRONGPASS…", "TTL a -> -NOAUTH…",
			"AUTH "+checks+" -> +OK", "TTL a -> -NOPERM…"+lacksKey.Error()+"…may: [key]…", "AUTH ann "+keys+" -> +OK", "AUTH x -> -WRONGPASS…",
			"TTL a -> -2", "RESET -> +RESET", "TTL a -> -NOAUTH…", "HELLO 3 AUTH default "+keys+" -> {…}", "TTL a -> -2")
		w.Expect("MULTI -> +OK", "TTL a -> +QUEUED")
		if err := tokens.Replace([]byte(file)); err != nil {
			t.Fatal(err)
		}
		w.Expect("EXEC -> -EXECABORT…WRONGPASS…", "TTL a -> -WRONGPASS…", "AUTH "+checks+" -> +OK")
	})
}
