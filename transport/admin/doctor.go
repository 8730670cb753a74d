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
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// The names of the health checks that the command "tokenring doctor" runs. Scripts pass them to --ignore, so they never
// change.
const (
	checkMembers      = "members"
	checkDead         = "dead-members"
	checkSize         = "cluster-size"
	checkMinNodes     = "min-nodes"
	checkVersions     = "versions"
	checkReplication  = "replication"
	checkZones        = "zones"
	checkLinks        = "links"
	checkDegraded     = "degraded"
	checkRedis        = "redis"
	checkCapacity     = "capacity"
	checkData         = "data"
	checkGaps         = "gaps"
	checkProtection   = "protect-usage"
	checkFiles        = "files"
	checkPeerSecurity = "peer-security"
	checkClientTLS    = "client-tls"
	checkCertificates = "certificates"
	checkHandshakes   = "handshakes"
	checkCallers      = "callers"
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
	{name: checkMembers, okSummary: "all nodes respond, and are active and ready", strict: true, needsNoReports: true},
	{name: checkDead, okSummary: "no node is dead", needsNoReports: true},
	{name: checkSize, okSummary: "at least three nodes, and one for each seed", needsNoReports: true},
	{name: checkMinNodes, okSummary: "no node is below --min-nodes"},
	{name: checkVersions, okSummary: "all nodes run the same version", strict: true},
	{name: checkReplication, okSummary: "no replica is incomplete or lags", strict: true},
	{name: checkZones, okSummary: "zones are even, or not in use", needsNoReports: true},
	{name: checkLinks, okSummary: "no broken or slow link, and no slow member"},
	{name: checkDegraded, okSummary: "no degraded checks in the last minute"},
	{name: checkRedis, okSummary: "Redis responds and does not evict, or is not in use"},
	{name: checkCapacity, okSummary: "enough memory and connections"},
	{name: checkData, okSummary: "every node writes to --data"},
	{name: checkGaps, okSummary: "usage reports have no open gap", needsNoReports: true},
	{name: checkProtection, okSummary: "billed usage is protected, or there is none"},
	{name: checkFiles, okSummary: "no file is refused, and limits and tokens agree"},
	{name: checkPeerSecurity, okSummary: "no other host can join without keys"},
	{name: checkClientTLS, okSummary: "other hosts reach client ports only over TLS"},
	{name: checkCertificates, okSummary: "no certificate is unusable or near its expiry"},
	{name: checkHandshakes, okSummary: "no TLS handshake has failed in the last minute"},
	{name: checkCallers, okSummary: "proxies, limits and plans are known"},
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
	var gaps adviser
	var wg sync.WaitGroup
	wg.Go(func() { gaps = o.adviseOnGaps(r.Context(), true) })
	setups := o.fetchSetups(r.Context()) // also makes each node update its statistics, so it must come before refresh
	latest := o.refresh()                // a cached overview could show a node as healthy that has stopped since
	wg.Wait()

	// The overview's warnings about incomplete usage reports ("gaps") did not wait for current data from the other
	// nodes, so replace them with those that did.
	advice := adviser(slices.DeleteFunc(slices.Clone(latest.Advice), func(a Advice) bool { return a.Check == checkGaps }))
	advice = append(advice, gaps...)
	unreported := advice.onChecklist(latest, setups)
	sortAdvice(advice)
	d := diagnosis{OK: true, Node: latest.Node, Cluster: latest.Cluster}
	for _, c := range checks {
		result := c.evaluate(advice, unreported)
		if result.Status == statusFailed && slices.Contains(ignored, c.name) {
			result.Status = statusIgnored
		}
		if c.name == checkCertificates && result.Status == statusOK && !latest.doctorFacts.firstExpiry.IsZero() {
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

// A setupSurveyor fetches the configuration of all nodes. Config.Reports may implement it. The method is not in
// Reports, since adding one to a released interface would break its implementations.
type setupSurveyor interface {
	Setups(context.Context) survey.Result[checkup.Setup]
}

// setups are the configurations of the nodes that have responded.
type setups []survey.Replied[checkup.Setup]

func (o *reportCollector) fetchSetups(ctx context.Context) setups {
	if cluster, ok := o.config.Reports.(setupSurveyor); ok {
		return cluster.Setups(ctx).Replies
	}
	return nil
}

// where lists the nodes whose setup meets a condition.
func (all setups) where(condition func(checkup.Setup) bool) string {
	var ids []string
	for _, s := range all {
		if condition(s.Reply) {
			ids = append(ids, s.Node)
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, ", ")
}

// onChecklist adds advice where the cluster deviates from the settings recommended for production. It returns the live
// members that have not sent both a complete report and their configuration.
func (a *adviser) onChecklist(latest *timedOverview, all setups) (unreported []string) {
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
			a.add(checkMembers, levelOK, "Try again. If it persists, check its log and load.", "%s has not reported its settings.", n.ID)
		case n.Told: // it has sent a report, but of an older release; onNode and onVersions cover nodes that sent none
			old = append(old, n.ID)
		}
		unreported = append(unreported, n.ID)
	}
	if len(old) > 0 {
		a.add(checkVersions, levelOK, finishUpgrade, "The version on %s is too old to report its settings, certificates and handshakes.",
			strings.Join(old, ", "))
	}
	a.onSize(all, live, len(latest.Nodes))
	a.onSecurity(all)
	a.onCredentials(all)
	a.onData(all, latest.Redis)
	a.onRedis(all)
	a.onProtection(all)
	return unreported
}

// onSize reports a cluster that has fewer members than --join has seeds, or fewer than three. A node that has shut down
// gracefully is not listed as dead, so only the number of seeds reveals that it is missing.
func (a *adviser) onSize(all setups, live, listed int) {
	seeds := 0
	for _, s := range all {
		seeds = max(seeds, s.Reply.Seeds)
	}
	switch {
	case listed < seeds:
		a.add(checkSize, levelWarning, "Start the missing nodes, or remove their addresses from --join.",
			"--join names %d nodes, but the cluster has only %d.", seeds, listed)
	case live == 1:
		a.add(checkSize, levelOK, "For production, run at least three nodes.", "There is only one node, so checks fail while it restarts.")
	case live == 2:
		a.add(checkSize, levelOK, "For production, run at least three nodes.", "There are only two nodes, "+
			"so buckets have no replica while one of them restarts.")
	}
}

func (a *adviser) onSecurity(all setups) {
	if nodes := all.where(func(s checkup.Setup) bool { return s.OpenToStrangers }); nodes != "" {
		a.add(checkPeerSecurity, levelWarning, "Create gossip keys and certificates with tokenring init, or keep these ports on a private network.",
			"Any host that reaches the gossip and peer ports of %s can join the cluster.", nodes)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.AcceptPlain }); nodes != "" {
		a.add(checkPeerSecurity, levelWarning, "Restart them without --accept-plain once all nodes have keys and certificates.",
			"--accept-plain is set on %s, so nodes without keys can join the cluster.", nodes)
	}
	const addTLS = "Create certificates with tokenring init, and set --tls-cert and --tls-key. Switch callers to TLS at the same time."
	var ports []string
	for _, s := range all {
		ports = append(ports, s.Reply.PlainPorts...)
	}
	slices.Sort(ports)
	with := all.where(func(s checkup.Setup) bool { return s.ClientTLS })
	without := all.where(func(s checkup.Setup) bool { return !s.ClientTLS })
	switch {
	case with != "" && without != "":
		a.add(checkClientTLS, levelWarning, addTLS, "Client ports have TLS on %s, but not on %s, "+
			"so a caller with one TLS setting fails on some nodes.", with, without)
	case len(ports) > 0:
		a.add(checkClientTLS, levelWarning, addTLS, "Keys and tokens reach %s in plain text (%s).",
			all.where(func(s checkup.Setup) bool { return len(s.PlainPorts) > 0 }), strings.Join(slices.Compact(ports), ", "))
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.AnyProxy }); nodes != "" {
		a.add(checkCallers, levelWarning, "List only the addresses of your proxies in --trusted-proxies.",
			"Every address is a trusted proxy on %s, so a client can claim another address and evade its limit.", nodes)
	}
}

// onCredentials warns of certificates and tokens that a node has loaded without an error, but that make callers fail.
func (a *adviser) onCredentials(all setups) {
	const reissue = "Issue a new one with tokenring init --renew or your own CA."
	if nodes := all.where(func(s checkup.Setup) bool { return s.NamelessCert }); nodes != "" {
		a.add(checkCertificates, levelWarning, reissue+" It needs a subjectAltName for each name or address that callers use.",
			"The certificate in --tls-cert on %s names no host, so most callers reject it.", nodes)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.NonServerCert }); nodes != "" {
		a.add(checkCertificates, levelWarning, reissue+" Its extended key usage must include serverAuth.",
			"The certificate in --tls-cert on %s is not for servers, so callers reject it.", nodes)
	}
	if len(all) == 0 {
		return
	}
	first := all[0].Reply.Tokens
	if others := all.where(func(s checkup.Setup) bool { return s.Tokens != first }); others != "" {
		a.add(checkFiles, levelWarning, "Give all nodes the same --tokens file.",
			"The tokens of %s differ from those of %s, so only some nodes refuse a caller or a revoked token.",
			others, all.where(func(s checkup.Setup) bool { return s.Tokens == first }))
	}
}

func (a *adviser) onData(all setups, redis bool) {
	const do = "Start every node with --data on a persistent disk."
	switch nodes := all.where(func(s checkup.Setup) bool { return !s.Data }); {
	case nodes == "":
	case redis:
		a.add(checkData, levelOK, "If you use them: "+do,
			"There is no --data on %s. Redis keeps the usage, but a full cluster restart erases bans, grants and limits that commands have set.", nodes)
	default:
		a.add(checkData, levelWarning, do,
			"There is no --data on %s, so a full cluster restart can erase usage, bans, grants and limits that commands have set.", nodes)
	}
}

// onProtection recommends --protect-usage, and warns if only some nodes have it. A node of an earlier release cannot have
// it, and must not stop a rolling upgrade.
func (a *adviser) onProtection(all setups) {
	with := all.where(func(s checkup.Setup) bool { return s.ProtectUsage != nil && *s.ProtectUsage })
	without := all.where(func(s checkup.Setup) bool { return s.ProtectUsage != nil && !*s.ProtectUsage })
	older := all.where(func(s checkup.Setup) bool { return s.ProtectUsage == nil })
	billing := all.where(func(s checkup.Setup) bool { return s.Bills })
	switch {
	case with != "" && without != "":
		a.add(checkProtection, levelWarning, "Give all nodes the same setting. During that rolling restart, use --ignore protect-usage.",
			"--protect-usage is set on %s, but not on %s, where an edit or a reset can still erase billed usage.", with, without)
	case with != "" && older != "":
		a.add(checkProtection, levelOK, finishUpgrade,
			"The version on %s is too old for --protect-usage, so an edit or a reset there can still erase billed usage.", older)
	case with == "" && billing != "":
		a.add(checkProtection, levelOK, "Start every node with --protect-usage.", "A wrong limits file, an edit or a reset can erase billed usage.")
	}
}

func (a *adviser) onRedis(all setups) {
	isFailing := func(s checkup.Setup) bool { return s.RedisError != "" }
	if at := slices.IndexFunc(all, func(s survey.Replied[checkup.Setup]) bool { return isFailing(s.Reply) }); at >= 0 {
		a.add(checkRedis, levelWarning, "Check Redis, --redis-url, and the network between Redis and the nodes.",
			"Calls to Redis fail on %s: %s.", all.where(isFailing), all[at].Reply.RedisError)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.RedisEvicts }); nodes != "" {
		a.add(checkRedis, levelWarning, "Set maxmemory-policy to noeviction, and watch its memory.",
			"The Redis of %s evicts keys when it is full, and an evicted bucket loses its usage.", nodes)
	}
}
