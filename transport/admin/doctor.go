package admin

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/optional"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A check is one health check of the command "tokenring doctor". It groups the advice on one subject, and has nothing
// to do with rate limit checks.
type check struct {
	name      string
	okSummary string // the text to show if this health check has found no problem
	// strict makes this health check fail even for a harmless, temporary state, such as a node that is starting. An
	// operator should not stop another node until that state has ended.
	strict bool
	// needsNoReports means that this node can evaluate the health check even if some members have not sent their status
	// reports.
	needsNoReports bool
}

var checks = []check{
	{name: checkup.Members, okSummary: "all nodes respond, and are active and ready", strict: true, needsNoReports: true},
	{name: checkup.Dead, okSummary: "no node is dead", needsNoReports: true},
	{name: checkup.Size, okSummary: "at least three nodes, and one for each seed", needsNoReports: true},
	{name: checkup.MinNodes, okSummary: "no node is below --min-nodes"},
	{name: checkup.Versions, okSummary: "all nodes run the same version", strict: true},
	{name: checkup.Replication, okSummary: "no replica is incomplete or lags", strict: true},
	{name: checkup.Zones, okSummary: "zones are even, or not in use", needsNoReports: true},
	{name: checkup.Links, okSummary: "no broken or slow link, and no slow member"},
	{name: checkup.Clock, okSummary: "no clock is known to differ from another"},
	{name: checkup.Degraded, okSummary: "no degraded checks in the last minute"},
	{name: checkup.Redis, okSummary: "Redis responds and does not evict, or is not in use"},
	{name: checkup.Capacity, okSummary: "enough memory and connections"},
	{name: checkup.Data, okSummary: "every node writes to --data"},
	{name: checkup.Gaps, okSummary: "usage reports have no open gap", needsNoReports: true},
	{name: checkup.Protection, okSummary: "billed usage is protected, or there is none"},
	{name: checkup.Files, okSummary: "no file is refused, and limits and tokens agree"},
	{name: checkup.PeerSecurity, okSummary: "no other host can join without keys"},
	{name: checkup.ClientTLS, okSummary: "other hosts reach client ports only over TLS"},
	{name: checkup.Certificates, okSummary: "no certificate is unusable or near its expiry"},
	{name: checkup.Handshakes, okSummary: "no TLS handshake has failed in the last minute"},
	{name: checkup.Callers, okSummary: "none is refused; proxies, limits and plans are known"},
}

// A diagnosis is the response to GET /v1/doctor.
type diagnosis struct {
	OK      bool          `json:"ok"` // no health check has failed, apart from those that the request ignores
	Node    string        `json:"node"`
	Cluster string        `json:"cluster"`
	Checks  []checkResult `json:"checks"`
}

type checkResult struct {
	Name     string      `json:"name"`
	Status   checkStatus `json:"status"`
	Summary  string      `json:"summary,omitempty"` // set only if there are no findings
	Findings []Advice    `json:"findings"`
}

type checkStatus string

const (
	statusOK      checkStatus = "ok"
	statusNote    checkStatus = "note" // the health check has findings, but they need no action
	statusFailed  checkStatus = "failed"
	statusIgnored checkStatus = "ignored" // the health check has failed, but the request lists it in ?ignore
	// statusUnknown means that a health check cannot be evaluated, because some members have not sent their status
	// reports. The health check "members" or "versions" then fails, and names them.
	statusUnknown checkStatus = "unknown"
)

// doctorFacts are the facts from the nodes' status reports that the health checks of GET /v1/doctor need, and that an
// Overview lacks.
type doctorFacts struct {
	current     []string  // the nodes that have responded, and whose release reports all that the health checks need
	firstExpiry time.Time // the earliest expiry of any certificate; zero if there are none
}

func doctorFactsOf(all []nodeReport) (f doctorFacts) {
	for _, t := range all {
		if t.err == nil && t.TLS != nil {
			f.current = append(f.current, t.node)
		}
		for _, c := range t.tls().Certificates {
			if f.firstExpiry.IsZero() || c.Expires.Before(f.firstExpiry) {
				f.firstExpiry = c.Expires
			}
		}
	}
	return f
}

// doctor serves GET /v1/doctor: it runs all health checks of the cluster, and responds with their results.
func (o *reportCollector) doctor(w http.ResponseWriter, r *http.Request) {
	ignored, err := readIgnored(r)
	if err != nil {
		respondError(w, err)
		return
	}
	var ahead time.Duration // how far this node's clock is ahead of the caller's
	if sent, err := http.ParseTime(r.Header.Get("Date")); err == nil {
		ahead = time.Since(sent)
	}
	var gaps adviser
	var wg sync.WaitGroup
	wg.Go(func() { gaps = o.adviseOnGaps(r.Context(), true) })
	setups := o.fetchSetups(r.Context()) // also makes each node update its statistics, so it must come before refresh
	latest := o.refresh()                // a cached overview could show a node as healthy that has stopped since
	wg.Wait()

	// The overview's warnings about incomplete usage reports ("gaps") did not wait for current data from the other
	// nodes, so replace them with those that did.
	advice := adviser(slices.DeleteFunc(slices.Clone(latest.Advice), func(a Advice) bool { return a.Check == checkup.Gaps }))
	advice = append(advice, gaps...)
	unreported := advice.onChecklist(latest, setups)
	advice.addFindings(checkup.OfOperatorClock(latest.Node, ahead, len(setups) > 1 || latest.Redis))
	sortAdvice(advice)
	d := diagnosis{OK: true, Node: latest.Node, Cluster: latest.Cluster}
	for _, c := range checks {
		result := c.evaluate(advice, unreported)
		if result.Status == statusFailed && slices.Contains(ignored, c.name) {
			result.Status = statusIgnored
		}
		if c.name == checkup.Certificates && result.Status == statusOK && !latest.doctorFacts.firstExpiry.IsZero() {
			result.Summary = "the first expires at " + latest.doctorFacts.firstExpiry.UTC().Format(time.RFC3339)
		}
		d.OK = d.OK && result.Status != statusFailed
		d.Checks = append(d.Checks, result)
	}
	respond(w, http.StatusOK, d)
}

// evaluate returns the result of the health check, given all problems found in the cluster. The list unreported has the
// live members whose status reports are missing or incomplete.
func (c check) evaluate(all []Advice, unreported []string) checkResult {
	result := checkResult{Name: c.name, Findings: []Advice{}}
	failed := false
	for _, a := range all {
		if a.Check != c.name {
			continue
		}
		if c.strict && a.Do == noAction {
			a.Do = "Wait until that has finished."
		}
		result.Findings = append(result.Findings, a)
		failed = failed || c.strict || a.Level != levelOK
	}
	switch {
	case failed:
		result.Status = statusFailed
	case len(unreported) > 0 && !c.needsNoReports:
		result.Status = statusUnknown
	case len(result.Findings) > 0:
		result.Status = statusNote
	default:
		result.Status, result.Summary = statusOK, c.okSummary
	}
	if result.Status == statusUnknown && len(result.Findings) == 0 {
		result.Summary = "not known for " + input.Cut(strings.Join(unreported, ", "), 200)
	}
	return result
}

// readIgnored returns the health checks that the query parameter ignore lists. Their failure does not fail the
// diagnosis.
func readIgnored(r *http.Request) (ignored []string, err error) {
	query, err := readQuery(r, "ignore")
	if err != nil {
		return nil, err
	}
	var names []string
	for _, c := range checks {
		names = append(names, c.name)
	}
	for name := range strings.SplitSeq(query.Get("ignore"), ",") {
		name = strings.TrimSpace(name)
		if name != "" && !slices.Contains(names, name) {
			return nil, fmt.Errorf("ignore: %.40q is not a check: expected some of %s", name, strings.Join(names, ", "))
		}
		ignored = append(ignored, name)
	}
	return ignored, nil
}

// The rest of this file is the production checklist: recommended settings that only the command "tokenring doctor"
// verifies. The admin page omits them, because a cluster may deviate on purpose, and only the command can ignore a
// finding.

func (o *reportCollector) fetchSetups(ctx context.Context) checkup.Setups {
	if cluster, ok := o.config.Reports.(optional.SetupSurveyor); ok {
		return cluster.Setups(ctx).Replies
	}
	return nil
}

// onChecklist adds advice where the cluster deviates from the settings recommended for production. It returns the live
// members that have not sent both a complete report and their configuration.
func (a *adviser) onChecklist(latest *timedOverview, all checkup.Setups) (unreported []string) {
	var old []string
	live := 0
	for _, n := range latest.Nodes {
		if n.State == members.Dead.String() {
			continue
		}
		live++
		isCurrent := slices.Contains(latest.doctorFacts.current, n.ID)
		hasSetup := slices.ContainsFunc(all, func(s survey.Replied[checkup.Setup]) bool { return s.Node == n.ID })
		switch {
		case isCurrent && hasSetup:
			continue
		case isCurrent:
			a.add(checkup.Members, levelOK, "Try again. If it persists, check its log and load.", "%s has not reported its settings.", n.ID)
		case n.Told: // it has sent a report, but of an older release; onNode and onVersions cover nodes that sent none
			old = append(old, n.ID)
		}
		unreported = append(unreported, n.ID)
	}
	if len(old) > 0 {
		a.add(checkup.Versions, levelOK, finishUpgrade, "The version on %s is too old to report its settings, certificates and handshakes.",
			strings.Join(old, ", "))
	}
	a.onSize(all, live, len(latest.Nodes))
	a.addFindings(checkup.OfSetups(all, latest.Redis))
	return unreported
}

// onSize reports a cluster that has fewer members than --join has seeds, or fewer than three. A node that has shut down
// gracefully is not listed as dead, so only the number of seeds reveals that it is missing.
func (a *adviser) onSize(all checkup.Setups, live, listed int) {
	seeds := 0
	for _, s := range all {
		seeds = max(seeds, s.Reply.Seeds)
	}
	switch {
	case listed < seeds:
		a.add(checkup.Size, levelWarning, "Start the missing nodes, or remove their addresses from --join.",
			"--join names %d nodes, but the cluster has only %d.", seeds, listed)
	case live == 1:
		a.add(checkup.Size, levelOK, "For production, run at least three nodes.", "There is only one node, so checks fail while it restarts.")
	case live == 2:
		a.add(checkup.Size, levelOK, "For production, run at least three nodes.", "There are only two nodes, "+
			"so buckets have no replica while one of them restarts.")
	}
}
