package checkup

import (
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/support/generated"
)

var failsIf = map[string]string{
	"members":       "A member does not respond, or is not active and ready",
	"dead-members":  "A member has died within an hour, unless it has returned or another node has taken its address",
	"cluster-size":  "`--join` has more addresses than the cluster has members. Only this reveals a graceful stop, so a single DNS name hides one",
	"min-nodes":     "Nodes are below `--min-nodes`, differ in it, or cannot lose another node. Or it is not above half of the live nodes",
	"versions":      "Versions differ, or a member is too old to report",
	"replication":   "Replicas are incomplete, lag by over 5 s, or are missing in another zone. If nothing else fails, the command waits up to 10 s",
	"zones":         "Zones are down, uneven, set on only some nodes, or differ only in case",
	"links":         "A link is broken or slow, a member is slow, or a node has reached no seed",
	"clock":         "A clock is over 10 s from the cluster's time, or from that of Redis 6.2 or later, which is read every 30 s. Or a single node's clock is over 30 s from the command's",
	"degraded":      "Checks were degraded for over 20 s of the last minute",
	"redis":         "Redis is unreachable, or has an eviction policy",
	"capacity":      "There is no headroom, or usage was evicted or connections were refused within five minutes",
	"data":          "A write failed within five minutes, or a node outside Redis mode has no `--data`",
	"gaps":          "`tokenring gaps` lists any",
	"protect-usage": "Only some nodes have `--protect-usage`. It is only a note if none has it although a quota is billed, or if the others run a release without it",
	"files":         "A file or the definition of a billed quota is refused, another node's limits put billed usage at risk, limits or tokens differ between nodes, overrides are dormant, or a rotated gossip key is not saved",
	"peer-security": "Other hosts can join without keys",
	"client-tls":    "A client port is plain beyond loopback, or only some nodes have TLS",
	"certificates":  "A certificate or CA has under 20 days left, or under a quarter of its lifetime if that is shorter. Or `--tls-cert` names no host, or is not for servers",
	"handshakes":    "A handshake failed within a minute",
	"callers":       "A caller [keeps being refused](../internals/doctor.md#refused-callers), an untrusted gateway keeps sending client addresses, or every address is a trusted proxy. Or within five minutes a proxy named no client, or a limit or plan was unknown",
}

func TestGeneratedFindings(t *testing.T) {
	table := generated.Head("Check", "Fails if", "`--before-stop` verifies that")
	for _, c := range Checks {
		if failsIf[c.Name] == "" {
			t.Errorf("failsIf lacks %s", c.Name)
		}
		beforeStop := ""
		if i := slices.IndexFunc(BeforeStop, func(b Check) bool { return b.Name == c.Name }); i >= 0 {
			beforeStop = BeforeStop[i].OKSummary
		}
		table += generated.Row("`"+c.Name+"`", failsIf[c.Name], beforeStop)
	}
	generated.KeepTable(t, "../../../docs/reference/findings.md", "Doctor", table)
}
