package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/input"
)

// The names of the checks. Scripts pass them to --ignore, so they never change.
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
	checkFiles        = "files"
	checkPeerSecurity = "peer-security"
	checkClientTLS    = "client-tls"
	checkCertificates = "certificates"
	checkHandshakes   = "handshakes"
	checkCallers      = "callers"
)

// A check groups the advice on one subject.
type check struct {
	name  string
	claim string // what holds if there is no advice
	// strict makes it fail even for advice that passes by itself: until it has passed, no further node may be stopped.
	strict bool
	// byGossip says that the asked node can decide it without hearing from each member.
	byGossip bool
}

var checks = []check{
	{name: checkMembers, claim: "all respond, and are active and ready", strict: true, byGossip: true},
	{name: checkDead, claim: "there are none", byGossip: true},
	{name: checkSize, claim: "at least three nodes, and one for each seed", byGossip: true},
	{name: checkMinNodes, claim: "no node is below --min-nodes"},
	{name: checkVersions, claim: "all nodes run the same version", strict: true},
	{name: checkReplication, claim: "no replica is incomplete or lags", strict: true},
	{name: checkZones, claim: "evenly filled, or not in use", byGossip: true},
	{name: checkLinks, claim: "no broken or slow link, and no slow member"},
	{name: checkDegraded, claim: "no degraded checks in the last minute"},
	{name: checkRedis, claim: "responds and does not evict, or is not in use"},
	{name: checkCapacity, claim: "enough memory and connections"},
	{name: checkData, claim: "every node writes to --data"},
	{name: checkGaps, claim: "usage reports have no open gap", byGossip: true},
	{name: checkFiles, claim: "no file is refused, and limits and tokens agree"},
	{name: checkPeerSecurity, claim: "no other host can join without keys"},
	{name: checkClientTLS, claim: "other hosts reach client ports only over TLS"},
	{name: checkCertificates, claim: "none is unusable or near its expiry"},
	{name: checkHandshakes, claim: "none has failed in the last minute"},
	{name: checkCallers, claim: "proxies, limits and plans are known"},
}

// A diagnosis is the response to GET /v1/doctor.
type diagnosis struct {
	OK      bool          `json:"ok"` // no check has failed
	Node    string        `json:"node"`
	Cluster string        `json:"cluster"`
	Checks  []checkResult `json:"checks"`
}

type checkResult struct {
	Name     string      `json:"name"`
	Status   checkStatus `json:"status"`
	Summary  string      `json:"summary,omitempty"` // only without findings
	Findings []Advice    `json:"findings"`
}

type checkStatus string

const (
	statusOK      checkStatus = "ok"
	statusNote    checkStatus = "note" // its findings need no action
	statusFailed  checkStatus = "failed"
	statusIgnored checkStatus = "ignored" // it has failed, and the request excuses that
	// statusUnknown says that some members have not reported. The check of members or versions then fails.
	statusUnknown checkStatus = "unknown"
)

// facts are what the doctor needs of the reports, beyond the advice.
type facts struct {
	current     []string  // the nodes that have responded, and whose release reports all that the doctor checks
	firstExpiry time.Time // of all certificates; zero if there are none
}

func factsOf(all []told) (f facts) {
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

func (o *overviewer) doctor(w http.ResponseWriter, r *http.Request) {
	ignored, err := readIgnored(r)
	if err != nil {
		respondError(w, err)
		return
	}
	var gaps adviser
	var asked sync.WaitGroup
	asked.Go(func() { gaps = o.adviseOfGaps(r.Context(), true) })
	setups := o.askSetups(r.Context()) // first, since it makes each node bring its report up to date
	latest := o.refresh()              // a cached overview could pass a node that has stopped since
	asked.Wait()

	advice := adviser(slices.DeleteFunc(slices.Clone(latest.Advice), func(a Advice) bool { return a.Check == checkGaps }))
	advice = append(advice, gaps...)
	unheard := advice.onChecklist(latest, setups)
	sortAdvice(advice)
	d := diagnosis{OK: true, Node: latest.Node, Cluster: latest.Cluster}
	for _, c := range checks {
		result := c.judge(advice, unheard)
		if result.Status == statusFailed && slices.Contains(ignored, c.name) {
			result.Status = statusIgnored
		}
		if c.name == checkCertificates && result.Status == statusOK && !latest.facts.firstExpiry.IsZero() {
			result.Summary = "the first expires at " + latest.facts.firstExpiry.UTC().Format(time.RFC3339)
		}
		d.OK = d.OK && result.Status != statusFailed
		d.Checks = append(d.Checks, result)
	}
	respond(w, http.StatusOK, d)
}

// judge returns the result of a check. unheard are the living members that have not reported everything.
func (c check) judge(all []Advice, unheard []string) checkResult {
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
		failed = failed || c.strict || a.Level != atEase
	}
	switch {
	case failed:
		result.Status = statusFailed
	case len(unheard) > 0 && !c.byGossip:
		result.Status = statusUnknown
	case len(result.Findings) > 0:
		result.Status = statusNote
	default:
		result.Status, result.Summary = statusOK, c.claim
	}
	if result.Status == statusUnknown && len(result.Findings) == 0 {
		result.Summary = "not known for " + input.Cut(strings.Join(unheard, ", "), 200)
	}
	return result
}

// readIgnored returns the names of the checks that a request excuses.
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
