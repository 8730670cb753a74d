package admin

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// Advice says what is wrong or unusual in a cluster, and what to do about it.
type Advice struct {
	Level string `json:"level"`
	Text  string `json:"text"`
	Do    string `json:"do"`
	Check string `json:"check"` // the check of tokenring doctor to which it belongs
}

// Levels of advice.
const (
	atEase  = "ok"      // nobody needs to do anything now
	warning = "warning" // somebody should do something
	failure = "error"   // nodes are not deciding
)

// sortAdvice puts the most urgent first.
func sortAdvice(all []Advice) {
	order := []string{failure, warning, atEase}
	sort.SliceStable(all, func(i, j int) bool {
		a, b := &all[i], &all[j]
		return slices.Index(order, a.Level) < slices.Index(order, b.Level)
	})
}

const (
	recent    = 12  // steps of a history that count for advice: a minute
	briefly   = 4   // steps with degraded checks that are usual when a node dies or stands still
	patience  = 15  // seconds without an answer, after which a node that stopped would be known to be dead
	startsFor = 60  // seconds in which a node may still wait for its share of the keys
	lateAfter = 5.0 // seconds that copies may be behind under load
)

// Actions that several kinds of advice share.
const (
	noAction      = "None."
	finishUpgrade = "Finish the upgrade."
	mendSecret    = "Correct the error in the log before the node restarts: it may not start with this file."
)

type adviser []Advice

func (a *adviser) add(check, level, do, format string, args ...any) {
	*a = append(*a, Advice{level, fmt.Sprintf(format, args...), do, check})
}

// advise looks at the reports and the members of a cluster. With redis, no node owns buckets.
func advise(all []told, nodes []NodeFigures, redis bool) []Advice {
	a, least := adviser{}, minimumOf(all)
	var living, dead []string
	for i := range nodes {
		n := &nodes[i]
		if n.State == members.Dead.String() {
			if !isReplaced(n, nodes) {
				dead = append(dead, n.ID)
			}
			continue
		}
		living = append(living, n.ID)
		t := &told{}
		if at := slices.IndexFunc(all, func(t told) bool { return t.node == n.ID }); at >= 0 {
			t = &all[at]
		}
		a.onNode(n, t, least)
	}
	a.onLostZones(nodes)
	a.onDead(dead, living, least, redis)
	a.onMinimum(least, len(living), len(dead))
	if !redis && !least.stopped { // a minority sees only a part of the zones
		a.onZones(all, nodes)
	}
	a.onConnections(all)
	a.onSlowMembers(all)
	a.onVersions(all)
	a.onChecks(all, least, redis)
	a.onCopies(all)
	a.onCapacity(all)
	a.onVolatile(all)
	a.onEnvoyRules(all)
	a.onTroubles(all)
	a.onUnknownPlans(all)
	a.onFiles(all)
	a.onCertificates(all)
	a.onHandshakes(all)
	sortAdvice(a)
	return a
}

// isReplaced reports whether a living member has the address of a dead one, as after a rename.
func isReplaced(dead *NodeFigures, nodes []NodeFigures) bool {
	return dead.Addr != "" && slices.ContainsFunc(nodes, func(n NodeFigures) bool {
		return n.Addr == dead.Addr && n.State != members.Dead.String()
	})
}

func (a *adviser) onDead(dead, living []string, least minimum, redis bool) {
	const restart = "Restart or replace the dead nodes, which stay listed for an hour. If they are still running, "
	switch names := strings.Join(dead, ", "); {
	case len(dead) == 0:
	case redis:
		a.add(checkDead, warning, restart+"repair the network between the nodes.",
			"Dead nodes: %s. No usage was lost, because the buckets are in Redis.", names)
	case least.stopped:
		a.add(checkDead, warning, restart+"this is a network partition, and their side may still be deciding: see the page of one of them.",
			"Dead nodes: %s. No node here takes over their keys below --min-nodes.", names)
	default:
		harm := "each side grants the full limits"
		if len(dead) < least.lowest {
			harm = "they are below --min-nodes, and failure policies answer their checks"
		}
		a.add(checkDead, warning, restart+"this is a network partition: repair it, because "+harm+" until then.",
			"Dead nodes: %s. Their keys have failed over to the remaining nodes.", names)
		if len(living) == 1 {
			a.add(checkDead, warning, "Start another node.", "Only %s is left, so its buckets have no replicas and it is a single point of failure.", living[0])
		}
	}
}

// onNode says what is unusual about one node. A node that starts or stops is no reason to worry, and neither is
// one that has just died.
func (a *adviser) onNode(n *NodeFigures, t *told, least minimum) {
	if errors.Is(t.err, report.ErrTooOld) { // see onVersions
		t = &told{node: t.node}
	}
	switch {
	case n.State == members.Leaving.String() && t.BelowMinNodes:
		a.add(checkMembers, atEase, noAction, "%s is shutting down.", n.ID)
	case n.State == members.Leaving.String():
		a.add(checkMembers, atEase, noAction, "%s is shutting down and handing its keys over to the other nodes.", n.ID)
	case t.err != nil && n.SilentS < patience && least.stopped:
		a.add(checkMembers, atEase, "Wait a few seconds.", "%s is not responding.", n.ID)
	case t.err != nil && n.SilentS < patience:
		a.add(checkMembers, atEase, "Wait a few seconds.", "%s is not responding. If it has stopped, its keys will fail over to the other nodes.", n.ID)
	case t.err != nil:
		a.add(checkMembers, warning, "Check its log, its load and the expiry of its certificate, and that all nodes can reach its peer port, "+n.Addr+".",
			"%s is a cluster member but does not respond to this node, so its statistics are missing here: %v.", n.ID, t.err)
	case t.NotReady != "" && (t.Up >= startsFor || t.EnvoyRules != ""): // waiting does not bring rules
		a.add(checkMembers, warning, "If this persists, check its log. Load balancers send it no traffic until it is ready.", "%s is not ready: %s.", n.ID, t.NotReady)
	case t.NotReady != "" || n.State == members.Joining.String() || t.node == "": // the last has joined after the others were asked
		a.add(checkMembers, atEase, noAction, "%s is starting and taking over its share of the keys.", n.ID)
	case n.State == suspect:
		a.add(checkMembers, atEase, "Wait a few seconds.", "%s responds, but this node is not connected to it yet.", n.ID)
	}
}

// onConnections says what is wrong between nodes that run. Several often report the same.
func (a *adviser) onConnections(all []told) {
	var warnings, overTCP []string
	from := map[string][]string{}
	namesSlowLink := map[string]bool{} // by warning
	for _, t := range all {
		if t.BelowMinNodes { // see onMinimum
			t.Warning = t.Unreached
		}
		if t.Warning != "" && t.NotReady == "" { // otherwise the reason for that says the same
			if from[t.Warning] == nil {
				warnings = append(warnings, t.Warning)
			}
			from[t.Warning] = append(from[t.Warning], t.node)
			namesSlowLink[t.Warning] = slices.ContainsFunc(t.BrokenLinks, func(l report.BrokenLink) bool { return l.Slow })
		}
		if t.OverTCP > 0 {
			overTCP = append(overTCP, t.node)
		}
	}
	for _, w := range warnings {
		do := "Check firewalls, --join and --advertise: all nodes have to reach each other's gossip and peer ports."
		if namesSlowLink[w] {
			do = "Check the latency, packet loss and MTU between the two nodes, and keep the relay running until that is repaired."
		}
		a.add(checkLinks, warning, do, "%s: %s.", strings.Join(from[w], ", "), w)
	}
	if len(overTCP) > 0 {
		a.add(checkLinks, atEase, "Allow both UDP and TCP on the gossip port.",
			"Gossip from %s gets responses only over TCP, which slows down failure detection.", strings.Join(overTCP, ", "))
	}
}

func (a *adviser) onSlowMembers(all []told) {
	for _, m := range slowMembers(all) {
		a.add(checkLinks, warning, "Check its CPU limit, its load and its network. If the fault is on its host, stop it: its keys then move to the other nodes.",
			"%s is slow: it keeps responding late to %s, and no relay does better. Its replicas deny exhausted keys, "+
				"and the failure policy decides for its other keys.", m.ID, strings.Join(m.SlowFor, ", "))
	}
}

func (a *adviser) onVersions(all []told) {
	var old, list []string
	versions := map[string][]string{}
	for _, t := range all {
		if t.err == nil {
			versions[t.Version] = append(versions[t.Version], t.node)
		} else if errors.Is(t.err, report.ErrTooOld) {
			old = append(old, t.node)
		}
	}
	if len(old) > 0 {
		a.add(checkVersions, atEase, finishUpgrade,
			"The version on %s is too old to report statistics, so this page omits the checks received there.", strings.Join(old, ", "))
	}
	if len(versions) > 1 {
		for version, nodes := range versions {
			list = append(list, version+" on "+strings.Join(nodes, ", "))
		}
		slices.Sort(list)
		a.add(checkVersions, atEase, finishUpgrade, "The nodes run different versions: %s.", strings.Join(list, "; "))
	}
}

func (a *adviser) onShadowGaps(nodes []string) {
	if len(nodes) > 0 {
		a.add(checkVersions, atEase, finishUpgrade, "The version on %s is too old to report shadow denials, so this page omits those of the checks received there.",
			strings.Join(nodes, ", "))
	}
}

func (a *adviser) onChecks(all []told, least minimum, redis bool) {
	var degraded []int
	for _, t := range all {
		degraded = addUp(degraded, t.Total.Degraded)
	}
	checks, steps := 0, 0
	for _, n := range degraded[max(0, len(degraded)-recent):] {
		checks, steps = checks+n, steps+min(n, 1)
	}
	cause, do := "their owner did not respond in time", "Check the nodes for CPU saturation, and the network between them."
	switch {
	case redis:
		cause, do = "Redis did not respond in time or refused writes", "The log names the cause. Check Redis, its memory, and the network between it and the nodes."
	case len(least.below) > 0:
		cause, do = "nodes are below --min-nodes", "Restore the missing members."
	case least.highest > 1:
		cause, do = cause+", or nodes were below --min-nodes", "None if nodes have just come back. Otherwise: "+do
	}
	switch {
	case steps > briefly:
		a.add(checkDegraded, warning, do, "Checks keep being degraded: %d in the last minute. Replicas or the failure policy decided them because %s.", checks, cause)
	case steps > 0:
		a.add(checkDegraded, atEase, "None, unless it continues.",
			"Checks were briefly degraded: %d in the last minute. Replicas or the failure policy decided them because %s.", checks, cause)
	}
}

// onCopies says which copies are missing or late.
func (a *adviser) onCopies(all []told) {
	held := 0
	copied := 0
	lag := 0.0
	replicating := 0        // nodes that are known to keep replicas: old releases do not report --replicas 0
	for _, t := range all { // onCapacity explains the incomplete ones
		if t.BelowMinNodes { // its paused partitions count as copied, but not as held
			continue
		}
		held = held + t.Partitions
		copied = copied + t.Copied + t.Incomplete
		lag = max(lag, t.Lag)
		if t.TLS != nil && !t.NoReplicas {
			replicating++
		}
	}
	if copied < held && (copied > 0 || replicating > 1) { // there are none at all with one node, or with --replicas 0
		a.add(checkReplication, atEase, "Wait for it to finish before you stop another node.",
			"Replication is %d%% complete. If a node failed now, buckets without a replica would lose their usage.", 100*copied/held)
	}
	if lag > lateAfter {
		a.add(checkReplication, atEase, "Do not stop a node until it recovers. If it persists, add nodes.",
			"Replication lag is up to %.0f seconds. If a node failed now, the usage of that time would be lost.", lag)
	}
}

// onEnvoyRules warns of nodes that serve Envoy without any rule.
func (a *adviser) onEnvoyRules(all []told) {
	nodes := map[report.RulesState][]string{}
	for _, t := range all {
		nodes[t.EnvoyRules] = append(nodes[t.EnvoyRules], t.node)
	}
	if missing := nodes[report.RulesMissing]; missing != nil {
		a.add(checkFiles, warning, "Check the log for the cause: a missing or invalid rules file, or an unreachable xDS server.",
			"No valid Envoy rules are loaded on %s, so Envoy's calls fail. By default Envoy then fails open.", strings.Join(missing, ", "))
	}
	if empty := nodes[report.RulesEmpty]; empty != nil {
		a.add(checkFiles, warning, "Add rules, or check that the node reads the right directory or xDS server. Its log names the source.",
			"The Envoy configuration on %s has no rules, so it limits no request.", strings.Join(empty, ", "))
	}
}

// troubles says what each kind means and what to do, in the order in which they are shown.
var troubles = []struct{ check, kind, text, do string }{
	{
		checkCapacity, report.Dropped, "Buckets were evicted for lack of capacity, so their keys lost usage",
		"Raise --max-keys or --max-memory on these nodes, or add nodes.",
	},
	{
		checkCapacity, report.Refused, "Client connections were refused at the connection limit",
		"The log has their addresses. List load balancers in --trusted-proxies and Envoys in --envoy-callers, or raise --max-conns.",
	},
	{
		checkCallers, report.EnvoyCalls, "Calls from Envoy were refused because the caller is not permitted. By default Envoy fails open, so its requests are not limited",
		"The log names the callers. List the networks of all your Envoys in --envoy-callers (TOKENRING_ENVOY_CALLERS), " +
			"or correct their token or client certificate.",
	},
	{
		checkCallers, report.Unidentified, "A proxy does not forward client addresses, so its clients share one bucket and are denied too early",
		"The log names the proxy. Configure it to send the client's address.",
	},
	{
		checkCallers, report.UnknownLimit, "Checks failed because they name an undefined limit",
		"Define the limit, or correct its name in the caller. Callers that fail open are not limited until then.",
	},
	{
		checkFiles, report.FileRefused, "The changed limits file is invalid, so the previous limits stay in force",
		"Correct the errors listed in the log. A node that has no earlier limits cannot start with this file.",
	},
	{
		checkFiles, report.EnvoyRefused, "The changed Envoy rules are invalid, so the previous rules stay in force",
		"Correct the errors listed in the log. A node that restarts cannot load these rules.",
	},
	{
		checkFiles, report.FlagRefused + "config", "The changed settings file is refused, so the node would not start again",
		"Correct the error in the log before the node restarts.",
	},
	{
		checkFiles, report.FlagRefused + "tokens", "The changed tokens file is refused, so the previous tokens stay in force", mendSecret,
	},
	{
		checkFiles, report.FlagRefused + "gossip-keys", "The changed gossip keys are refused, so the previous keys stay in use", mendSecret,
	},
	{
		checkFiles, report.FlagRefused + "peer-cert",
		"The changed files of --peer-cert, --peer-key or --peer-ca are refused, so the previous certificates stay in use", mendSecret,
	},
	{
		checkFiles, report.FlagRefused + "tls-cert",
		"The changed files of --tls-cert, --tls-key or --tls-client-ca are refused, so the previous certificates stay in use", mendSecret,
	},
	{
		checkData, report.NotKept, "Writes to --data failed, so a full cluster restart would lose state",
		"Check the log for the cause, which is usually a full disk. This clears five minutes after the last failure.",
	},
}

func (a *adviser) onTroubles(all []told) {
	for _, trouble := range troubles {
		count, nodes := 0, []string{}
		for _, t := range all {
			if trouble.kind == report.EnvoyRefused && t.EnvoyRules != "" {
				continue // it has no previous rules: see onEnvoyRules
			}
			if n := t.Troubles[trouble.kind]; n > 0 {
				count, nodes = count+n, append(nodes, t.node)
			}
		}
		if count == 0 {
			continue
		}
		where := "on " + strings.Join(nodes, ", ")
		if trouble.check != checkFiles { // these are so until they are mended
			where = fmt.Sprintf("%d in the last five minutes, %s", count, where)
		}
		text := trouble.text
		if names := limitsWithLosses(all); trouble.kind == report.Dropped && names != "" {
			where += "; limits: " + names
		}
		if names := undefinedLimits(all); trouble.kind == report.UnknownLimit && names != "" {
			text += ": " + names
		}
		a.add(trouble.check, warning, trouble.do, "%s (%s).", text, where)
	}
}

// undefinedLimits lists the undefined limits with the most checks. Clients choose the names, so they are quoted.
func undefinedLimits(all []told) string {
	checks := map[string]int{}
	for _, t := range all {
		for name, n := range t.Undefined {
			checks[strconv.Quote(name)] += n
		}
	}
	return listHighest(checks)
}
