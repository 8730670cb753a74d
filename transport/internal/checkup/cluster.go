package checkup

import (
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A Report is the status report of one node, or the error that fetching it returned.
type Report struct {
	Node string
	report.Report
	Err error
}

// A Member is a node as the responding one sees it.
type Member struct {
	ID, Addr, Zone string
	State          string // a members.State, or Suspect
	Self           bool
	SilentS        int // for how many seconds requests for its report have been failing
}

// Suspect is the state of a member that gossip lists as active, but to which this node has no connection.
const Suspect = "suspect"

const (
	recentSteps             = 12  // how many of the latest 5-second steps of a time series the advice considers: one minute
	briefSteps              = 4   // for this many 5-second steps, checks decided without their owner are normal after a node fails
	failureDetectionSeconds = 15  // gossip declares a stopped node dead within this time, so a longer silence has another cause
	startupSeconds          = 60  // how long a new node may stay unready while it takes over its partitions
	maxLagSeconds           = 5.0 // the replication lag that is normal under load
)

// Remedies (values of Finding.Do) that several kinds of advice share.
const (
	noAction      = "None."
	addData       = "Start every node with --data on a persistent disk."
	finishUpgrade = "Finish the upgrade."
	fixSecretFile = "Correct the error in the log before the node restarts: it may not start with this file."
)

// OfCluster finds the problems of a cluster in the reports of its nodes and in its member list. If redis is set, no node owns buckets.
func OfCluster(all []Report, nodes []Member, redis bool) (found Findings) {
	minNodes := minNodesStateOf(all)
	var live, dead []string
	for i := range nodes {
		n := &nodes[i]
		if n.State == members.Dead.String() {
			if !isReplaced(n, nodes) {
				dead = append(dead, n.ID)
			}
			continue
		}
		live = append(live, n.ID)
		t := &Report{}
		if at := slices.IndexFunc(all, func(t Report) bool { return t.Node == n.ID }); at >= 0 {
			t = &all[at]
		}
		found.onNode(n, t, minNodes)
		found.addAll(OfClock(n.ID, t.ClockAhead, redis))
	}
	found.onLostZones(nodes)
	found.onDead(dead, live, minNodes, redis)
	found.onMinNodes(minNodes, len(live), len(dead))
	if !redis && !minNodes.stopped { // nodes that reach fewer members than --min-nodes see only some of the availability zones
		found.onZones(all, nodes)
	}
	found.onConnections(all)
	found.onSlowMembers(all)
	found.onVersions(all)
	found.onDegradedChecks(all, minNodes, redis)
	found.onReplication(all)
	found.onCapacity(all)
	found.onUnsavedUsage(all)
	found.onEnvoyRules(all)
	found.onRefusedCallers(all)
	found.onProblems(all)
	found.onUnknownPlans(all)
	found.onIgnoredIdentify(all)
	found.onDifferingFiles(all)
	found.onUsageRefusals(all)
	found.onUsageAtRisk(all, nodes)
	found.onCertificates(all)
	found.onHandshakes(all)
	return found
}

// OfChecklist finds where a cluster deviates from the settings for production. The admin page omits these findings, because a cluster
// may deviate on purpose. unreported has the live members that have not sent both a complete report and their setup.
func OfChecklist(all []Report, nodes []Member, setups Setups, redis bool) (found Findings, unreported []string) {
	var old []string
	live := liveMembers(nodes)
	for _, n := range live {
		at := slices.IndexFunc(all, func(t Report) bool { return t.Node == n.ID && t.Err == nil })
		isCurrent := at >= 0 && all[at].TLS != nil
		hasSetup := slices.ContainsFunc(setups, func(s survey.Replied[Setup]) bool { return s.Node == n.ID })
		switch {
		case isCurrent && hasSetup:
			continue
		case isCurrent:
			found.add(Members, Hint, "Try again. If it persists, check its log and load.", "%s has not reported its settings.", n.ID)
		case at >= 0: // onNode and onVersions cover the nodes that sent no report
			old = append(old, n.ID)
		}
		unreported = append(unreported, n.ID)
	}
	if len(old) > 0 {
		found.add(Versions, Hint, finishUpgrade, "The version on %s is too old to report its settings, certificates and handshakes.",
			strings.Join(old, ", "))
	}
	found.onSize(setups, len(live), len(nodes))
	found.addAll(OfSetups(setups, redis))
	return found, unreported
}

func liveMembers(nodes []Member) []Member {
	return slices.DeleteFunc(slices.Clone(nodes), func(n Member) bool { return n.State == members.Dead.String() })
}
