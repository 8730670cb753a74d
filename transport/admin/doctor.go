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
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/optional"
)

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

// doctor serves GET /v1/doctor: it runs all health checks of the cluster, and responds with their results.
func (o *reportCollector) doctor(w http.ResponseWriter, r *http.Request) {
	ignored, beforeStop, err := readDoctorQuery(r)
	if err != nil {
		respondError(w, err)
		return
	}
	var ahead time.Duration // how far this node's clock is ahead of the caller's
	if sent, err := http.ParseTime(r.Header.Get("Date")); err == nil {
		ahead = time.Since(sent)
	}
	var gaps []usage.OpenGap
	var wg sync.WaitGroup
	wg.Go(func() { gaps = o.openGaps(r.Context(), true) })
	setups := o.fetchSetups(r.Context()) // also makes each node update its statistics, so it must come before refresh
	latest := o.refresh()                // a cached overview could show a node as healthy that has stopped since
	wg.Wait()

	reports, nodes := reportsOf(latest.reports), membersOf(latest.Nodes)
	ofChecklist, unreported := checkup.OfChecklist(reports, nodes, setups, latest.Redis)
	found := slices.Concat(o.findings(&latest.Overview, latest.reports, gaps), ofChecklist,
		checkup.OfOperatorClock(latest.Node, ahead, len(setups) > 1 || latest.Redis))
	firstExpiry := checkup.FirstExpiry(reports)
	checks := checkup.Checks
	if beforeStop {
		checks, found, unreported = checkup.BeforeStop, checkup.OfStop(reports, nodes, setups, gaps, latest.Redis), nil
	}
	d := diagnosis{OK: true, Node: latest.Node, Cluster: latest.Cluster}
	for _, c := range checks {
		result := evaluate(c, found, unreported)
		if result.Status == statusFailed && slices.Contains(ignored, c.Name) {
			result.Status = statusIgnored
		}
		if c.Name == checkup.Certificates && result.Status == statusOK && !firstExpiry.IsZero() {
			result.Summary = "the first expires at " + firstExpiry.UTC().Format(time.RFC3339)
		}
		d.OK = d.OK && result.Status != statusFailed
		d.Checks = append(d.Checks, result)
	}
	respond(w, http.StatusOK, d)
}

// evaluate returns the result of the health check, given all problems found in the cluster. The list unreported has the
// live members whose status reports are missing or incomplete.
func evaluate(c checkup.Check, all checkup.Findings, unreported []string) checkResult {
	found, failed := c.Select(all)
	result := checkResult{Name: c.Name, Findings: adviceOf(found)}
	switch {
	case failed:
		result.Status = statusFailed
	case len(unreported) > 0 && !c.NeedsNoReports:
		result.Status = statusUnknown
	case len(result.Findings) > 0:
		result.Status = statusNote
	default:
		result.Status, result.Summary = statusOK, c.OKSummary
	}
	if result.Status == statusUnknown && len(result.Findings) == 0 {
		result.Summary = "not known for " + input.Cut(strings.Join(unreported, ", "), 200)
	}
	return result
}

// readDoctorQuery returns the health checks that the query parameter ignore lists. Their failure does not fail the
// diagnosis.
func readDoctorQuery(r *http.Request) (ignored []string, beforeStop bool, err error) {
	query, err := readQuery(r, "ignore", "before_stop")
	if err != nil {
		return nil, false, err
	}
	value := query.Get("before_stop")
	if query.Has("before_stop") && value != "true" && value != "false" {
		return nil, false, fmt.Errorf("before_stop: %.40q is not a boolean: expected true or false", value)
	}
	var names []string
	for _, c := range checkup.Checks {
		names = append(names, c.Name)
	}
	for name := range strings.SplitSeq(query.Get("ignore"), ",") {
		name = strings.TrimSpace(name)
		if name != "" && !slices.Contains(names, name) {
			return nil, false, fmt.Errorf("ignore: %.40q is not a check: expected some of %s", name, strings.Join(names, ", "))
		}
		ignored = append(ignored, name)
	}
	return ignored, value == "true", nil
}

func (o *reportCollector) fetchSetups(ctx context.Context) checkup.Setups {
	if cluster, ok := o.config.Reports.(optional.SetupSurveyor); ok {
		return cluster.Setups(ctx).Replies
	}
	return nil
}
